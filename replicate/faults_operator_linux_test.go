package replicate

// The faults that operators and schedulers cause: lost and old data, new names and addresses, and wrong settings.

import (
	"bytes"
	"cmp"
	"fmt"
	"io/fs"
	"maps"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"time"
)

// replaced is the manual way back from a lost volume: Replace, and then Start.
func (l *faultLoop) replaced(n *faultNode) {
	l.kill(n)
	l.must(os.RemoveAll(n.args.Config.Dir))
	before := l.count("replaced")
	n.args.Anew = true
	l.start(n)
	n.args.Anew = false
	l.until("the node is replaced", func() bool { return l.count("replaced") > before })
}

func (l *faultLoop) wiped(n *faultNode) {
	l.kill(n)
	l.must(os.RemoveAll(n.args.Config.Dir))
	l.lasts(time.Second)
	l.start(n)
}

// wipedWitness wipes one of the two nodes that have the latest messages, and lets it meet the node that has missed them first. If it voted,
// those two would be a majority without the messages.
func (l *faultLoop) wipedWitness(n *faultNode) {
	others, i := l.others(n), l.rnd.IntN(2)
	behind, keeper := others[i], others[1-i]
	l.kill(behind)
	l.working(n, keeper)
	l.kill(n, keeper)
	l.must(os.RemoveAll(n.args.Config.Dir))
	l.start(behind)
	l.start(n)
	l.wait(cmp.Or(l.step.given, 4*time.Second)) // several elections
	for _, n := range []*faultNode{n, behind} {
		if r := l.reportOf(n); r.Ready || !r.confirmed.IsZero() {
			l.fail("node %d works with a majority that includes an empty node", n.args.Config.NodeID)
		}
	}
	l.naming(problemRejoining, n)
	l.start(keeper)
}

// copyOf copies the directory of a node that is stopped or frozen.
func (l *faultLoop) copyOf(n *faultNode) string {
	dir := filepath.Join(l.t.TempDir(), "copy")
	l.must(faultRun("cp", "-a", n.args.Config.Dir, dir))
	return dir
}

// frozenCopy is like a snapshot of the volume of a running node.
func (l *faultLoop) frozenCopy(n *faultNode) string {
	l.freeze(n)
	dir := l.copyOf(n)
	l.must(n.signal(syscall.SIGCONT))
	return dir
}

func (l *faultLoop) restoredStopped(n *faultNode) {
	l.shutDown(n)
	old := l.copyOf(n)
	l.start(n)
	l.restore(n, old)
}

func (l *faultLoop) restoredFrozen(n *faultNode) { l.restore(n, l.frozenCopy(n)) }

// restore lets a node acknowledge more messages, and then makes it forget them.
func (l *faultLoop) restore(n *faultNode, old string) {
	l.working(l.nodes...)
	if l.step.kills != "none" { // the members cannot tell a copy of the last second from the original, so they bear no kill on top of it
		l.wait(2 * time.Second)
	}
	l.lasts(2 * time.Second)
	l.kill(n)
	l.must(os.RemoveAll(n.args.Config.Dir))
	l.must(faultRun("cp", "-a", old, n.args.Config.Dir), os.RemoveAll(old))
	n.mayEnd = true
	l.start(n)
}

// corrupt inverts a byte in one file of a node: in every other case the largest, which is a part of the log. The byte is in the first half
// of what was written, since a corrupt last write cannot be told from one that a crash has cut off.
func (l *faultLoop) corrupt(n *faultNode) {
	l.kill(n)
	dir, written := n.args.Config.Dir, map[string]int{}
	l.must(filepath.WalkDir(dir, func(path string, e fs.DirEntry, err error) error {
		if err != nil || !e.Type().IsRegular() || strings.Contains(path, replacedFolder) {
			return err
		}
		data, err := os.ReadFile(path)
		if size := len(bytes.TrimRight(data, "\x00")); size > 0 && strings.HasSuffix(path, l.step.file) {
			written[path] = size
		}
		return err
	}))
	files := slices.Sorted(maps.Keys(written))
	if len(files) == 0 {
		l.fail("the node has no file %q", l.step.file)
	}
	file := files[int(l.rnd.Float64()*float64(len(files)))]
	if l.rnd.IntN(2) == 0 {
		file = slices.MaxFunc(files, func(a, b string) int { return written[a] - written[b] })
	}
	at, b := int64(l.rnd.Float64()*float64(written[file]/2)), []byte{0}
	l.t.Logf("byte %d of %d in %s", at, written[file], strings.TrimPrefix(file, dir))
	f, err := os.OpenFile(file, os.O_RDWR, 0)
	l.must(err)
	_, readErr := f.ReadAt(b, at)
	_, err = f.WriteAt([]byte{^b[0]}, at)
	l.must(readErr, err, f.Close())
	n.mayEnd = true
	l.start(n)
}

func (l *faultLoop) newHostName(n *faultNode) {
	l.kill(n)
	n.args.Host = fmt.Sprintf("pod-%08x", l.rnd.Uint32())
	l.start(n)
}

func (n *faultNode) name() string {
	host, _, _ := net.SplitHostPort(n.args.Config.RaftAddress)
	return host
}

// rename changes the RaftAddress of one node. The settings of the other nodes stay as they are.
func (n *faultNode) rename(name string) {
	c := &n.args.Config
	c.RaftAddress, c.Members = name+":7000", maps.Clone(c.Members)
	c.Members[c.NodeID] = c.RaftAddress
}

func (l *faultLoop) newIP(n *faultNode) { l.move(n, n.name()) }

func (l *faultLoop) newAddress(n *faultNode) {
	names := faultNames(n.args.Config.NodeID)
	l.move(n, names[1-slices.Index(names, n.name())])
}

// move lets the machine of a node vanish without closing its connections, and starts the node on a new machine with the given name.
func (l *faultLoop) move(n *faultNode, name string) {
	l.between(n, l.drop) // for good
	l.kill(n)
	n.machine = l.newMachine()
	n.rename(name)
	l.resolve(name, n.machine)
	resolved := time.Now().Add(hostsCache)
	l.wait(cmp.Or(l.step.given, []time.Duration{l.draw(time.Second), hostsCache, hostsCache}[l.rnd.IntN(3)]))
	l.start(n)
	l.timeBack(n, max(0, time.Until(resolved)))
}

// stranger returns a process that has the settings and the machine of a node. The cluster must never confirm its publishes.
// It gets the present addresses of the members: with an empty directory and the addresses from before they moved, it would meet nobody.
func (l *faultLoop) stranger(n *faultNode) *faultNode {
	s := &faultNode{args: n.args, machine: n.machine, log: filepath.Join(l.logs, fmt.Sprint("stranger", len(l.strangers)+1, ".log"))}
	s.args.Stranger, s.args.Probes, s.args.Config.Members = true, false, map[uint64]string{}
	for _, m := range l.nodes {
		s.args.Config.Members[m.args.Config.NodeID] = m.args.Config.RaftAddress
	}
	l.strangers = append(l.strangers, s)
	return s
}

// dismiss ends a stranger, which must have run until now.
func (l *faultLoop) dismiss(s *faultNode) {
	if !s.alive() {
		l.fail("the misconfigured %s", s.end())
	}
	l.kill(s)
}

// misconfigure runs a node with a wrong setting, first on its own directory and then on an empty one, and then corrects the setting.
// The node may refuse its directory with an error that has the word refusal. Otherwise all nodes must name the problem.
func (l *faultLoop) misconfigure(n *faultNode, kind problemKind, refusal string, change func(*Config)) {
	l.kill(n)
	for _, dir := range []string{n.args.Config.Dir, l.t.TempDir()} {
		s := l.stranger(n)
		s.args.Config.Dir = dir
		change(&s.args.Config)
		l.start(s)
		l.until("the misconfigured node starts", func() bool { return !s.alive() || !l.reportOf(s).at.IsZero() })
		if !s.alive() {
			s.down = true
			if s.process.ProcessState.ExitCode() != exitRefused || dir != n.args.Config.Dir || refusal == "" ||
				!strings.Contains(strings.ToLower(s.lastWords()), refusal) {
				l.fail("the misconfigured %s", s.end())
			}
			continue
		}
		l.naming(kind, append(l.others(n), s)...)
		l.crash()
		l.lasts(time.Second)
		l.working(l.others(n)...)
		l.dismiss(s)
	}
	l.start(n)
}

func (l *faultLoop) wrongCluster(n *faultNode) {
	l.misconfigure(n, problemOtherCluster, "cluster", func(c *Config) { c.Cluster = "staging" })
}

func (l *faultLoop) wrongMembers(n *faultNode) {
	l.misconfigure(n, problemOtherMembers, "members", func(c *Config) {
		c.Members = maps.Clone(c.Members)
		c.Members[4] = faultNames(4)[0] + ":7000"
	})
}

func (l *faultLoop) wrongCertificate(n *faultNode) {
	l.misconfigure(n, problemCertificate, "", func(c *Config) { c.Secret = ""; l.certify(c, newCA(l.t)) })
}

func (l *faultLoop) wrongSecret(n *faultNode) {
	l.misconfigure(n, problemCertificate, "", func(c *Config) { c.Secret, c.CAFile, c.CertFile, c.KeyFile = randomSecret(), "", "", "" })
}

func (l *faultLoop) duplicateID(n *faultNode) { l.double(n, l.t.TempDir()) }
func (l *faultLoop) clone(n *faultNode)       { l.double(n, l.frozenCopy(n)) }

// double runs a second process with the NodeID of a live member on another machine, with the member's RaftAddress or with its own.
func (l *faultLoop) double(n *faultNode, dir string) {
	s := l.stranger(n)
	s.machine, s.args.Host, s.args.Config.Dir, s.args.Config.Listen = l.newMachine(), "double", dir, ":7000"
	if spare := faultNames(n.args.Config.NodeID)[2]; l.rnd.IntN(2) == 0 {
		s.rename(spare)
		l.resolve(spare, s.machine)
	}
	l.t.Logf("the second process has the address %s", s.args.Config.RaftAddress)
	l.start(s)
	l.naming(problemDuplicateNode, append(l.others(n), s)...)
	if l.step.kills == "other" { // while the member itself is down, the second process may rightly take its place
		l.crash()
	}
	l.lasts(3 * time.Second)
	l.working(l.nodes...)
	l.dismiss(s)
	l.must(os.RemoveAll(dir))
}
