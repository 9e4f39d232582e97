package cluster

import (
	"bufio"
	"encoding/json"
	"flag"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"testing"

	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/replicate"
	"github.com/boursemq/bourse/replicate/internal/test/testkit"
)

// Goal: a cluster of an earlier release upgrades node by node under load, can go back until the last node is upgraded, and loses nothing.
// Method: testdata/upgrade is built with both releases. Three such processes publish and work, with mutual TLS, while they are killed or
// stopped and started from the other binary. Each confirmed message must reach a handler, and no process may end by itself.

var upgradeFrom = flag.String("upgrade", "", "run TestClusterUpgrade from this commit, or from the checkout in this directory")

// upgrading is the cluster of TestClusterUpgrade.
type upgrading struct {
	*testing.T
	cfgs   []replicate.Config
	nodes  []*upgradeNode
	starts int

	mu        sync.Mutex // guards below, and the counts and lines of the nodes
	confirmed map[string]bool
	done      map[string]bool
}

// upgradeNode is one process.
type upgradeNode struct {
	cmd      *exec.Cmd
	requests io.WriteCloser
	ended    chan struct{}
	leaves   bool // its end is expected

	confirmed, done int
	answers, lines  []string
}

func runTool(t *testing.T, dir string, args ...string) {
	t.Helper()
	cmd := exec.CommandContext(t.Context(), args[0], args[1:]...)
	cmd.Dir = dir
	if out, err := cmd.CombinedOutput(); err != nil {
		t.Fatalf("%s: %v\n%s", strings.Join(args, " "), err, out)
	}
}

// buildReleases returns the two binaries, and the features that the upgrade starts. Both binaries get this module's dependencies, which the
// build cache has already.
func buildReleases(t *testing.T) (before, now string, added []engine.Feature) {
	dir, tree := t.TempDir(), *upgradeFrom
	if !filepath.IsAbs(tree) {
		if err := exec.CommandContext(t.Context(), "git", "cat-file", "-e", tree+"^{commit}").Run(); err != nil {
			t.Skipf("the commit %s is not in this clone (%v): git fetch --unshallow", tree, err)
		}
		runTool(t, repositoryRoot, "git", "archive", "-o", filepath.Join(dir, "tree.tar"), tree)
		runTool(t, dir, "tar", "xf", "tree.tar")
		tree = dir
	}
	t.Setenv("GOWORK", "off") // a tagged release has a go.work, with which go refuses -modfile
	modules := t.TempDir()
	runTool(t, moduleRoot, "cp", "go.mod", "go.sum", modules)
	runTool(t, ".", "cp", "testdata/upgrade/main.go", "testdata/upgrade/recorded.go", modules)
	added = featuresAfter(t, tree)
	sources := []string{filepath.Join(modules, "main.go"), filepath.Join(modules, "recorded.go")}
	before = filepath.Join(modules, "before")
	now = filepath.Join(modules, "now")
	for binary, from := range map[string]string{before: filepath.Join(tree, "replicate"), now: moduleRoot} {
		build := []string{"go", "build", "-modfile", filepath.Join(modules, "go.mod"), "-ldflags=-s -w", "-o", binary}
		runTool(t, from, slices.Concat(build, sources)...)
	}
	return before, now, added
}

// featuresAfter returns the features that the release in tree does not know, oldest first. Right after a release there are none.
func featuresAfter(t *testing.T, tree string) []engine.Feature {
	source, err := os.ReadFile(filepath.Join(tree, "engine", "features.go"))
	if err != nil {
		t.Fatal(err)
	}
	added := slices.DeleteFunc(engine.Features(), func(f engine.Feature) bool {
		return strings.Contains(string(source), strconv.Quote(string(f)))
	})
	t.Logf("the upgrade starts the features %v", added)
	return added
}

func (u *upgrading) ok(err error) {
	u.Helper()
	if err != nil {
		u.Fatal(err)
	}
}

func (u *upgrading) start(node int, binary string) *upgradeNode {
	cfg, err := json.Marshal(u.cfgs[node-1])
	u.ok(err)
	u.starts++
	n := &upgradeNode{cmd: exec.CommandContext(u.Context(), binary, string(cfg), fmt.Sprint(u.starts)), ended: make(chan struct{})}
	n.cmd.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
	n.requests, err = n.cmd.StdinPipe()
	u.ok(err)
	out, err := n.cmd.StdoutPipe()
	u.ok(err)
	n.cmd.Stderr = n.cmd.Stdout
	u.ok(n.cmd.Start())
	if u.nodes == nil {
		u.nodes = make([]*upgradeNode, len(u.cfgs))
	}
	u.nodes[node-1] = n
	go func() { // ends with the process; the cleanup waits for it
		defer close(n.ended)
		for lines := bufio.NewScanner(out); lines.Scan(); {
			u.note(n, lines.Text())
		}
		_ = n.cmd.Wait() // ProcessState has the result
	}()
	u.Cleanup(func() {
		<-n.ended
		if u.Failed() {
			u.Logf("node %d (%s) said last:\n%s", node, filepath.Base(binary), strings.Join(n.lines[max(len(n.lines)-40, 0):], "\n"))
		}
	})
	return n
}

func (u *upgrading) note(n *upgradeNode, line string) {
	u.mu.Lock()
	defer u.mu.Unlock()
	switch event, rest, _ := strings.Cut(line, " "); event {
	case "confirmed":
		u.confirmed[rest] = true
		n.confirmed++
	case "done":
		u.done[rest] = true
		n.done++
	case "answer":
		n.answers = append(n.answers, rest)
	default:
		n.lines = append(n.lines, line)
	}
}

// until waits for a condition, which it checks under mu. It fails if a process ends that should not.
func (u *upgrading) until(what string, ok func() bool) {
	u.Helper()
	until(u, what, func() bool {
		for i, n := range u.nodes {
			if n.hasEnded() && !n.leaves {
				u.Fatalf("before %s, the process of node %d has ended: %v", what, i+1, n.cmd.ProcessState)
			}
		}
		u.mu.Lock()
		defer u.mu.Unlock()
		return ok()
	})
}

func (n *upgradeNode) hasEnded() bool {
	select {
	case <-n.ended:
		return true
	default:
		return false
	}
}

func (n *upgradeNode) said(text string) bool {
	return slices.ContainsFunc(n.lines, func(line string) bool { return strings.Contains(line, text) })
}

// serve waits until each of the nodes has confirmed and handled more messages.
func (u *upgrading) serve(nodes ...int) {
	u.Helper()
	confirmed := make([]int, len(u.nodes))
	done := make([]int, len(u.nodes))
	u.mu.Lock()
	for i, n := range u.nodes {
		confirmed[i] = n.confirmed + 100
		done[i] = n.done + 20
	}
	u.mu.Unlock()
	for _, node := range nodes {
		n := u.nodes[node-1]
		u.until(fmt.Sprintf("node %d serves", node), func() bool { return n.confirmed >= confirmed[node-1] && n.done >= done[node-1] })
	}
}

func (u *upgrading) kill(node int) {
	n := u.nodes[node-1]
	n.leaves = true
	u.ok(n.cmd.Process.Kill())
	<-n.ended
}

func (u *upgrading) stop(node int) {
	u.Helper()
	n := u.nodes[node-1]
	n.leaves = true
	u.ok(n.requests.Close())
	u.until(fmt.Sprintf("node %d has stopped", node), n.hasEnded)
	if !n.cmd.ProcessState.Success() {
		u.Fatalf("node %d has stopped with %v", node, n.cmd.ProcessState)
	}
}

func (u *upgrading) ask(node int, request string) (answer string) {
	u.Helper()
	n := u.nodes[node-1]
	_, err := fmt.Fprintln(n.requests, request)
	u.ok(err)
	u.until(fmt.Sprintf("node %d answers %s", node, request), func() bool {
		if len(n.answers) > 0 {
			answer = n.answers[0]
			n.answers = nil
		}
		return answer != ""
	})
	return answer
}

// answers repeats a request until the answer ends in want. A node may not have heard yet that another one is back.
func (u *upgrading) answers(node int, request, want string) {
	u.Helper()
	got := ""
	if !poll(func() bool { got = u.ask(node, request); return strings.HasSuffix(got, want) }) {
		u.Fatalf("node %d answers %s with %q, want %q", node, request, got, want)
	}
}

// heldBack checks at a node that the members keep the cluster from starting the added features.
func (u *upgrading) heldBack(node int, added []engine.Feature, members ...int) {
	u.Helper()
	all := engine.Features()
	for _, feature := range added {
		u.answers(node, "lacking "+string(feature), fmt.Sprint(members))
	}
	u.answers(node, "features", fmt.Sprint(all[:len(all)-len(added)]))
}

// upgraded checks at a node that the cluster has started all features, and that the backlog and the history can be read.
func (u *upgrading) upgraded(node int) {
	u.Helper()
	u.answers(node, "features", fmt.Sprint(engine.Features()))
	u.answers(node, "read", "<nil>")
}

func TestClusterUpgrade(t *testing.T) {
	if *upgradeFrom == "" {
		t.Skip("needs -upgrade COMMIT, as in .ci/check compatible")
	}
	before, now, added := buildReleases(t)
	u := &upgrading{T: t, cfgs: newCluster(t).cfgs, confirmed: map[string]bool{}, done: map[string]bool{}}
	authority := testkit.NewCA(t)
	for i := range u.cfgs {
		cfg := &u.cfgs[i]
		cfg.InsecureLoopback = false
		cfg.KeepLeaders = false
		cfg.SnapshotBytes = 1 << 20
		cfg.CAFile, cfg.CertFile, cfg.KeyFile = authority.Issue(t)
		u.start(i+1, before)
	}
	u.serve(1, 2, 3)
	swap := func(node int, end func(int), binary string) {
		t.Helper()
		end(node)
		u.serve(node%3+1, (node+1)%3+1)
		u.start(node, binary)
		u.serve(1, 2, 3)
		t.Logf("node %d runs the release %q", node, filepath.Base(binary))
	}
	swap(1, u.kill, now)
	u.heldBack(1, added, 2, 3)
	swap(2, u.stop, now)
	u.heldBack(2, added, 3)
	if len(added) > 0 {
		u.until("node 2 reports node 3", func() bool { return u.nodes[1].said("node 3 runs an earlier release") })
	}

	swap(1, u.stop, before) // a rollback in time
	swap(3, u.stop, now)
	u.heldBack(3, added, 1)
	swap(2, u.kill, before) // also after a crash
	swap(2, u.kill, now)

	u.kill(1)
	dir := u.cfgs[0].Dir
	runTool(t, ".", "cp", "-a", dir, dir+".before")
	u.start(1, now)
	u.serve(1, 2, 3)
	for node := 1; node <= 3; node++ {
		u.upgraded(node)
	}

	if len(added) > 0 {
		u.rollBackTooLate(before, now)
	}

	for node := 1; node <= 3; node++ {
		u.answers(node, "drain", "<nil>")
	}
	u.until("all confirmed messages are handled", func() bool {
		for id := range u.confirmed {
			if !u.done[id] {
				return false
			}
		}
		t.Logf("%d messages were confirmed, and none is lost", len(u.confirmed))
		return true
	})
}

// rollBackTooLate starts node 1 with the earlier release after the new features have started. It needs the copy of the node's directory.
func (u *upgrading) rollBackTooLate(before, now string) {
	dir := u.cfgs[0].Dir

	// The earlier release cannot read the directory, and does it no harm.
	u.stop(1)
	old := u.start(1, before)
	old.leaves = true
	u.until("the earlier release gives up", old.hasEnded)
	u.Logf("the earlier release ends with: %q", slices.DeleteFunc(slices.Clone(old.lines), func(line string) bool {
		return !strings.HasPrefix(line, "panic") && !strings.HasPrefix(line, "fatal")
	}))

	// With the directory of that time it starts. It must get no command, also from a node that has just started.
	u.ok(os.Rename(dir, dir+".now"))
	u.ok(os.Rename(dir+".before", dir))
	old = u.start(1, before)
	u.kill(2)
	u.start(2, now)
	for _, n := range u.nodes[1:] {
		u.until("node 1 is refused by name", func() bool { return n.said("node 1 is refused") })
	}
	u.serve(2, 3)
	u.answers(2, "read", "<nil>")
	u.kill(1)
	if old.confirmed+old.done > 0 {
		u.Errorf("the refused node has confirmed %d messages, and handled %d", old.confirmed, old.done)
	}
	u.ok(os.RemoveAll(dir))
	u.ok(os.Rename(dir+".now", dir))
	u.start(1, now)
	u.serve(1, 2, 3)
}
