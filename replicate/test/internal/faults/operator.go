//go:build linux

package faults

// The faults that operators and schedulers cause: lost and old data, new names and addresses, and wrong settings.

import (
	"bytes"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/boursemq/bourse/replicate"
	"github.com/boursemq/bourse/replicate/internal/seam"
	"github.com/boursemq/bourse/replicate/test/internal/faults/app"
	"github.com/boursemq/bourse/replicate/test/internal/faults/world"
)

// destroy calls f with members whose data the cluster can do without. No replica moves meanwhile, since a move could change that. If no
// draw finds such members, the last ones are only restarted.
func (r *run) destroy(draw func() []*member, f func(victims []*member)) {
	r.withoutChurn(func() {
		r.pauseMoves(1)
		r.awaitNoMoves()
		groups := r.status(r.brokers()[0]).Inside.Groups
		needed := func(victims []*member) bool {
			return slices.ContainsFunc(groups, func(g seam.Group) bool { return !r.keepsMajority(g, victims) })
		}
		victims := draw()
		for tries := 0; needed(victims) && tries < 8; tries++ {
			victims = draw()
		}
		r.current.victims = victims
		if needed(victims) {
			r.sayf("the cluster needs the data of %v", victims)
			r.bounce(r.kill, victims...)
		} else {
			f(victims)
		}
		r.pauseMoves(0)
	})
}

func (r *run) pauseMoves(paused int) {
	if r.has(placed) {
		r.until("moves are paused or resumed", settleLimit, func() bool {
			order := app.Order{Verb: app.PauseMoves, Count: paused, Timeout: r.limit(lease)}
			return r.call(pick(r, filter(r.brokers(), func(m *member) bool { return !m.down })...), order).Err == ""
		})
	}
}

// destroyOne is destroy for one member. It ends by showing that this member counts towards the majorities again.
func (r *run) destroyOne(f func(*member)) {
	r.destroy(func() []*member { return []*member{r.anyBroker()} }, func(victims []*member) { f(victims[0]) })
	r.disturb()
	r.proveNeeded(r.current.victims[0])
}

// proveNeeded shows that a cluster of three works without one of the other nodes.
func (r *run) proveNeeded(m *member) {
	if !r.has(fixed) {
		return
	}
	r.awaitSettled()
	other := pick(r, without(r.brokers(), m)...)
	r.kill(other)
	r.awaitService(without(r.brokers(), other), time.Now())
	r.start(other)
}

func (r *run) empty(m *member) {
	r.sayf("empty the directory of %v", m)
	must(os.RemoveAll(m.volume.Dir()))
}

func (r *run) wipeAll(victims []*member) {
	r.kill(victims...)
	for _, m := range victims {
		r.empty(m)
	}
	r.last(r.drawDuration())
	r.startShuffled(victims)
}

func (r *run) wipe()     { r.destroyOne(func(m *member) { r.wipeAll([]*member{m}) }) }
func (r *run) loseZone() { r.destroy(r.anyZone, r.wipeAll) }

// replaceData is the manual way back from a lost volume: Replace, and then Start.
func (r *run) replaceData() {
	r.destroyOne(func(m *member) {
		r.kill(m)
		r.empty(m)
		m.args.Replace = true
		r.start(m)
		m.args.Replace = false
		r.untilEach([]*member{m}, "it is replaced", settleLimit, func(s *app.Status) bool { return s.Node != 0 })
	})
}

// wipeWitness wipes one of the two nodes that have the latest messages, and lets it meet the node that has missed them first. If it voted,
// those two would be a majority without the messages.
func (r *run) wipeWitness() {
	all := r.some(3, r.brokers())
	witness, behind, keeper := all[0], all[1], all[2]
	r.current.victims = []*member{witness}
	r.kill(behind)
	r.awaitService([]*member{witness, keeper}, time.Now())
	r.kill(witness, keeper)
	r.empty(witness)
	r.start(behind)
	r.start(witness)
	r.last(4*time.Second + r.draw(lease)) // several elections
	if r.status(witness).Ready || r.status(behind).Ready {
		r.failf("a majority that includes an empty node is ready")
	}
	r.awaitProblem("rejoining", witness)
	r.start(keeper)
}

// copyOf is like a snapshot of the volume of a member, which may be running.
func (r *run) copyOf(m *member) world.Volume {
	v := r.world.NewVolume()
	if !m.down && r.has(real) {
		defer r.freeze(m)()
	}
	r.sayf("copy the directory of %v", m)
	m.volume.CopyTo(v)
	return v
}

func (r *run) restoreStopped() {
	r.destroyOne(func(m *member) {
		r.stop(m)
		old := r.copyOf(m)
		r.start(m)
		r.restore(m, old)
	})
}

func (r *run) restoreRunning() { r.destroyOne(func(m *member) { r.restore(m, r.copyOf(m)) }) }

// restore lets a node acknowledge more messages, and then makes it forget them.
func (r *run) restore(m *member, old world.Volume) {
	r.awaitService(r.brokers(), time.Now())
	if r.current.trouble != noTrouble { // the members cannot tell a copy of the last seconds from the original, so they bear no more faults
		r.wait(4 * time.Second)
	}
	r.last(r.draw(2 * time.Second))
	r.kill(m)
	r.sayf("restore the directory of %v", m)
	old.CopyTo(m.volume)
	must(os.RemoveAll(old.Dir()))
	r.startOnBadData(m)
}

// startOnBadData starts a node that may fail once, so that its program ends.
func (r *run) startOnBadData(m *member) {
	m.mayEnd = true
	m.args.NoOnFailure = !r.has(loops) || r.oneIn(3)
	r.start(m)
	m.args.NoOnFailure = false
}

// rollBackAll restores all nodes from copies, which no cluster can bear. It shows that the run notices a loss.
func (r *run) rollBackAll() {
	r.drawPlan()
	r.begin()
	r.stopAll()
	copies := map[*member]world.Volume{}
	for _, m := range r.brokers() {
		copies[m] = r.copyOf(m)
	}
	r.startShuffled(r.members)
	r.heal()
	r.kill(r.members...)
	for m, old := range copies {
		old.CopyTo(m.volume)
	}
	r.startShuffled(r.members)
	r.heal()
	r.finish()
}

// corrupt inverts a byte in one file of a node: in every other case the largest, which is a part of the log. The byte is in the first half
// of what was written, since a corrupt last write cannot be told from one that a crash has cut off.
func (r *run) corrupt() {
	r.destroyOne(func(m *member) {
		r.kill(m)
		written := writtenBytes(m.volume.Dir())
		files := slices.Sorted(maps.Keys(written))
		file := files[int(r.random.Float64()*float64(len(files)))]
		if r.oneIn(2) {
			file = slices.MaxFunc(files, func(a, b string) int { return written[a] - written[b] })
		}
		at := int(r.random.Float64() * float64(written[file]/2))
		r.sayf("invert byte %d of %d in %s", at, written[file], strings.TrimPrefix(file, m.volume.Dir()))
		f, err := os.OpenFile(file, os.O_RDWR, 0)
		must(err)
		b := []byte{0}
		_, readErr := f.ReadAt(b, int64(at))
		_, err = f.WriteAt([]byte{^b[0]}, int64(at))
		must(readErr, err, f.Sync(), f.Close())
		r.startOnBadData(m)
		// A node reads all of its log in the background after a start, and a placed one acts on corruption once it has caught up. The next
		// fault must not come before that.
		r.within(serveLimit, func() bool { return !r.has(placed) || r.status(m).Ready })
		r.wait(2 * time.Second)
	})
}

// writtenBytes returns the sizes of the files that a node uses, without the zeros at their ends.
func writtenBytes(dir string) map[string]int {
	written := map[string]int{}
	must(filepath.WalkDir(dir, func(path string, e fs.DirEntry, err error) error {
		if err != nil || !e.Type().IsRegular() || strings.Contains(path, "replaced+") {
			return err
		}
		data, err := os.ReadFile(path)
		if size := len(bytes.TrimRight(data, "\x00")); size > 0 {
			written[path] = size
		}
		return err
	}))
	return written
}

func (r *run) newHostName() {
	m := r.anyBroker()
	m.args.HostName = fmt.Sprintf("pod-%08x", r.random.Uint32())
	r.bounce(r.kill, m)
}

// rename changes the RaftAddress of one node. The settings of the other nodes stay as they are.
func rename(c *replicate.Config, host string) {
	c.RaftAddress = raftAddress(host)
	c.Members = maps.Clone(c.Members)
	c.Members[c.NodeID] = c.RaftAddress
}

func (r *run) newIP() { r.move(r.anyBroker()) }

func (r *run) newAddress() {
	m := r.anyBroker()
	names := nodeNames(m.args.Config.NodeID)
	rename(&m.args.Config, names[1-slices.Index(names, m.hostName())])
	r.move(m)
}

// move lets the machine of a node vanish without closing its connections, and starts the node on a new one.
func (r *run) move(m *member) {
	r.current.victims = []*member{m}
	r.cutOff(r.current.victims, r.members) // for good
	r.kill(m)
	m.args.IP = r.world.NewMachine()
	if r.has(joined) {
		m.args.Config.Listen = raftAddress(m.args.IP.String())
	}
	r.publishNames()
	r.last(r.drawDuration())
	r.start(m)
	r.disturb()
	r.proveNeeded(m)
}

// strangerLike returns a process with the settings, the machine and the volume of a member. The cluster must never confirm its publishes.
// It gets the present addresses of the members: with an empty directory and the addresses from before they moved, it would meet nobody.
func (r *run) strangerLike(m *member) *member {
	r.numbering.member++
	s := &member{args: m.args, volume: m.volume, slot: app.NoSlot}
	s.args.Member = r.numbering.member
	s.args.Stranger = true
	s.args.Config.Members = map[uint64]string{}
	for _, other := range r.brokers() {
		s.args.Config.Members[other.args.Config.NodeID] = other.args.Config.RaftAddress
	}
	return s
}

// misconfigure runs a node with a wrong setting, first on its own directory and then on an empty one, and then corrects the setting. The
// node may refuse its own directory with an error that has the word refusal. Otherwise all nodes must name the problem.
func (r *run) misconfigure(problem, refusal string, change func(*replicate.Config)) {
	m := r.anyBroker()
	others := without(r.brokers(), m)
	r.kill(m)
	for _, volume := range []world.Volume{m.volume, r.world.NewVolume()} {
		s := r.strangerLike(m)
		s.volume = volume
		change(&s.args.Config)
		r.start(s)
		r.until("the misconfigured node starts", settleLimit, func() bool { return !s.alive() || r.status(s).Live })
		if !s.alive() {
			exit := r.ended(s)
			if exit.Reason != app.Refused || volume != m.volume || refusal == "" || !strings.Contains(strings.ToLower(exit.Text), refusal) {
				r.failf("the misconfigured node has ended: %+v", exit)
			}
			continue
		}
		r.awaitProblem(problem, append(others, s)...)
		r.disturb()
		r.awaitService(others, time.Now())
		r.kill(s)
	}
	r.start(m)
}

func (r *run) wrongCluster() {
	r.misconfigure("other_cluster", "cluster", func(c *replicate.Config) { c.Cluster = "staging" })
}

func (r *run) wrongMembers() {
	r.misconfigure("other_members", "members", func(c *replicate.Config) { c.Members[4] = raftAddress(nodeNames(4)[0]) })
}

func (r *run) wrongCertificate() {
	r.misconfigure("certificate", "", func(c *replicate.Config) {
		c.Secret = ""
		newAuthority().certify(c, r.Data)
	})
}

func (r *run) wrongSecret() {
	r.misconfigure("certificate", "", func(c *replicate.Config) {
		c.Secret = "another secret, which is just as long as the right one"
		c.CAFile = ""
		c.CertFile = ""
		c.KeyFile = ""
	})
}

func (r *run) duplicateID() { r.double(r.anyBroker(), r.world.NewVolume()) }

func (r *run) clone() {
	m := r.anyBroker()
	r.double(m, r.copyOf(m))
}

// double runs a second process with the NodeID of a live member on another machine, with the member's RaftAddress or with its own.
func (r *run) double(m *member, volume world.Volume) {
	s := r.strangerLike(m)
	s.volume = volume
	s.args.IP = r.world.NewMachine()
	s.args.HostName = "double"
	s.args.Config.Listen = raftAddress(s.args.IP.String())
	if r.oneIn(2) {
		rename(&s.args.Config, nodeNames(m.args.Config.NodeID)[2])
		r.world.SetName(s.hostName(), s.args.IP)
	}
	r.start(s)
	others := without(r.brokers(), m)
	r.awaitProblem("duplicate_node", append(others, s)...)
	if r.oneIn(2) { // not the member itself: while it is down, the second process may rightly take its place
		other := pick(r, others...)
		r.kill(other)
		r.start(other)
	}
	r.last(r.draw(3 * time.Second))
	r.awaitService(r.brokers(), time.Now())
	r.kill(s)
	must(os.RemoveAll(volume.Dir()))
}
