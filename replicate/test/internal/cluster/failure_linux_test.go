package cluster

import (
	"bufio"
	"context"
	"crypto/rand"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/lni/dragonboat/v4/config"
	"github.com/lni/vfs"
	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/test/inspect"
	"github.com/boursemq/bourse/internal/test/testenv"
	"github.com/boursemq/bourse/replicate"
	"github.com/boursemq/bourse/replicate/internal/datadir"
)

// Goal: a node never takes its host's process with it for a shortage, nor for a failure. Method: three processes,
// of which the first suffers from real faults.

const hostTest = "TestHostOutlivesItsNode"

// host is the program of a child.
type host struct {
	cfg      replicate.Config
	node     *replicate.Node
	broker   *bourse.Broker
	failures chan error
	hoard    []int      // the descriptors that it has taken
	pending  chan error // the results of "begin"
}

// hostChild serves orders like volumeChild; see obey. It has OnFailure unless its zone is "plain".
func hostChild(text string) {
	h := &host{failures: make(chan error, 2), pending: make(chan error, 2)}
	benchMust(json.Unmarshal([]byte(text), &h.cfg))
	h.cfg.Logger = slog.New(slog.NewTextHandler(os.Stderr, &slog.HandlerOptions{Level: slog.LevelWarn}))
	seamsIn(&h.cfg).Log = smallLog
	if h.cfg.Zone != "plain" {
		h.cfg.OnFailure = func(err error) { h.failures <- err }
	}
	h.cfg.Zone = ""
	benchMust(h.start())
	for in := bufio.NewScanner(os.Stdin); in.Scan(); {
		var order string
		var n int
		_, _ = fmt.Sscan(in.Text(), &order, &n)
		if count, err := h.obey(context.Background(), order, n); err != nil {
			fmt.Printf("%q\n", err)
		} else {
			fmt.Println(count)
		}
	}
	os.Exit(0)
}

func (h *host) start() (err error) {
	h.node, err = replicate.Start(h.cfg)
	if err != nil {
		return err
	}
	h.broker, err = bourse.NewBroker(context.Background(), bourse.Options{Engine: h.node})
	return err
}

func (h *host) obey(ctx context.Context, order string, n int) (int, error) {
	switch order {
	case "start":
		return 0, h.start()
	case "close":
		return 0, h.broker.Close()
	case "declare":
		return 0, h.broker.Declare(ctx, bourse.Queue{Name: "q"})
	case "publish":
		return 0, h.publish(ctx, n)
	case "drain": // it returns the number of messages that it has read
		return h.drain(ctx)
	case "compact":
		return 0, h.broker.Compact(ctx)
	case "begin": // a declaration, and enough messages for a snapshot and for new segments
		go func() { h.pending <- h.broker.Declare(ctx, bourse.Queue{Name: "new"}) }() // "finish" waits for both
		go func() { h.pending <- h.publish(ctx, n) }()
		return 0, nil
	case "finish":
		return 0, errors.Join(<-h.pending, <-h.pending, h.broker.Publish(ctx, bourse.Message{RoutingKey: "new", Mandatory: true}))
	case "hoard": // all descriptors but n
		return 0, h.takeDescriptors(n)
	case "free":
		h.freeDescriptors()
		return 0, nil
	case "squeeze": // a start with n descriptors for a while, and without a limit if that fails
		return 0, h.startWith(n)
	case "short": // the number of nodes that are out of files
		all := inspect.Stats(inspect.OrPanic, h.broker).Cluster.Problems
		return len(slices.DeleteFunc(all, func(p engine.Problem) bool { return p.Kind != "out_of_files" })), nil
	case "limit": // every write beyond so many bytes of a file fails
		return 0, syscall.Setrlimit(syscall.RLIMIT_FSIZE, &syscall.Rlimit{Cur: uint64(n), Max: uint64(n)})
	case "failures":
		return len(h.failures), nil
	case "work": // as a program without OnFailure does
		err := h.broker.Work(ctx, "q", func(context.Context, *bourse.Delivery) error { return nil }, bourse.WorkOptions{})
		if !errors.Is(err, bourse.ErrStorage) {
			return 0, fmt.Errorf("Work has returned %w", err)
		}
		h.failures <- h.node.Close()
		return 0, nil
	case "failed":
		return 0, h.checkFailed(ctx)
	}
	return 0, errors.New("no such order")
}

func (h *host) publish(ctx context.Context, n int) error {
	for range n {
		m := bourse.Message{RoutingKey: "q", Body: make([]byte, 100<<10)}
		_, _ = rand.Read(m.Body)
		copy(m.Body, markedBody("a"))
		// After a pause the node may catch up by a snapshot.
		if err := h.broker.Publish(ctx, m); err != nil && (!errors.Is(err, bourse.ErrUnknownOutcome) || errors.Is(err, bourse.ErrStorage)) {
			return err
		}
	}
	return nil
}

func (h *host) drain(ctx context.Context) (count int, err error) {
	for ; err == nil; count++ {
		var d *bourse.Delivery
		if d, err = h.broker.Get(ctx, "q"); errors.Is(err, bourse.ErrEmpty) {
			return count, nil
		} else if err == nil {
			err = d.AckSync(ctx)
		}
	}
	return count, err
}

func (h *host) takeDescriptors(spare int) error {
	if err := syscall.Setrlimit(syscall.RLIMIT_NOFILE, &syscall.Rlimit{Cur: 256, Max: 256}); err != nil {
		return err
	}
	for fd, err := syscall.Dup(0); err == nil; fd, err = syscall.Dup(0) {
		h.hoard = append(h.hoard, fd)
	}
	for ; spare > 0; spare-- {
		benchMust(syscall.Close(h.hoard[0]))
		h.hoard = h.hoard[1:]
	}
	return nil
}

func (h *host) freeDescriptors() {
	for _, fd := range h.hoard {
		benchMust(syscall.Close(fd))
	}
	h.hoard = nil
}

func (h *host) startWith(descriptors int) error {
	benchMust(h.takeDescriptors(descriptors))
	freed := make(chan struct{})
	time.AfterFunc(300*time.Millisecond, func() {
		h.freeDescriptors()
		close(freed)
	})
	err := h.start()
	<-freed
	if err != nil && !errors.Is(err, replicate.ErrDamaged) && strings.Contains(err.Error(), syscall.EMFILE.Error()) {
		return h.start()
	}
	return err
}

// checkFailed waits for OnFailure, and returns its error if the broker then behaves as it should.
func (h *host) checkFailed(ctx context.Context) error {
	failure := <-h.failures
	for _, err := range []error{h.publish(ctx, 1), errorOf(h.broker.Get(ctx, "q")), h.broker.Shutdown(ctx), h.node.Close()} {
		if !errors.Is(err, failure) || !errors.Is(err, bourse.ErrStorage) {
			return fmt.Errorf("a call has returned %w", err)
		}
	}
	if h.broker.Health().Live || len(h.failures) > 0 {
		return errors.New("it is live, or has failed twice")
	}
	return fmt.Errorf("as it should: %w", failure)
}

// startHosts starts three children, and declares the queue "q". prepare may change the first.
func startHosts(t *testing.T, prepare func(*volumeNode)) (first, second *volumeNode) {
	t.Parallel()
	c := newJoinCluster(t, 3, 3)
	var nodes []*volumeNode
	for i, address := range c.base.Join {
		n := &volumeNode{t: t, test: hostTest, cfg: c.config(address), log: filepath.Join(t.TempDir(), "log")}
		n.cfg.Replicas = 3
		n.cfg.SnapshotBytes = 1 << 20
		n.volume = n.cfg.Dir
		n.cfg.Dir = filepath.Join(n.volume, "data")
		if i == 0 && prepare != nil {
			prepare(n)
		}
		t.Cleanup(func() {
			n.kill()
			if text, _ := os.ReadFile(n.log); t.Failed() {
				t.Logf("node %d:\n%s", i+1, text[max(len(text)-6000, 0):])
			}
		})
		n.start()
		nodes = append(nodes, n)
	}
	nodes[0].ask("declare")
	nodes[0].ask("publish", 5)
	return nodes[0], nodes[1]
}

// mounted returns a function for startHosts that gives the node a tmpfs.
func mounted(options string) func(*volumeNode) {
	return func(n *volumeNode) {
		if err := syscall.Mount("tmpfs", n.volume, "tmpfs", 0, options); err != nil {
			n.t.Skip("no volume can be mounted:", err)
		}
		n.t.Cleanup(func() { benchMust(syscall.Unmount(n.volume, syscall.MNT_DETACH)) })
	}
}

// outlasts gives a node work that needs files, calls take for five seconds, and then free.
func (n *volumeNode) outlasts(cause error, take, free func()) {
	take()
	n.ask("begin", 40)
	for range 100 {
		take()
		time.Sleep(50 * time.Millisecond)
	}
	until(n.t, "the node reports the shortage", func() bool { take(); return n.ask("short") == 1 && n.said(cause.Error()) })
	free()
	n.ask("finish")
	until(n.t, "the problem is over", func() bool { return n.ask("short") == 0 })
	require.GreaterOrEqual(n.t, n.ask("drain"), 44)
	n.ask("compact")
	require.Zero(n.t, n.ask("failures"))
	n.ask("close")
	require.False(n.t, datadir.Exists(n.cfg.Dir, datadir.DamagedFile))
}

// takeInodes creates files on the volume until it cannot.
func (n *volumeNode) takeInodes() {
	for err := os.MkdirAll(filepath.Join(n.volume, "other"), 0o700); err == nil; {
		err = os.WriteFile(filepath.Join(n.volume, "other", rand.Text()), nil, 0o600)
	}
}

// fails waits until the node has failed for a cause, and checks that its process and the cluster go on.
func (n *volumeNode) fails(cause string, other *volumeNode) {
	n.t.Helper()
	_, err := n.try("failed")
	require.ErrorContains(n.t, err, "as it should")
	require.ErrorContains(n.t, err, cause)
	other.ask("publish", 1)
	require.Zero(n.t, n.ask("failures"))
}

func TestHostOutlivesItsNode(t *testing.T) {
	testenv.NotQuick(t)
	if text := os.Getenv(volumeEnv); text != "" {
		hostChild(text)
	}
	t.Parallel()
	t.Run("NoDescriptors", func(t *testing.T) {
		n, _ := startHosts(t, nil)
		n.outlasts(syscall.EMFILE, func() { n.ask("hoard") }, func() { n.ask("free") })
	})
	t.Run("NoInodes", func(t *testing.T) {
		n, _ := startHosts(t, mounted("size=1g,nr_inodes=300"))
		n.outlasts(syscall.ENOSPC, n.takeInodes, func() { benchMust(os.RemoveAll(filepath.Join(n.volume, "other"))) })
	})
	t.Run("CloseWithoutDescriptors", func(t *testing.T) {
		n, _ := startHosts(t, nil)
		n.ask("hoard")
		n.ask("begin", 40)
		until(t, "the node reports the shortage", func() bool { return n.ask("hoard")+n.ask("short") == 1 })
		_, _ = n.try("close") // it may give up, or get by with the descriptors that it frees
		n.ask("free")
		until(t, "the directory is free", func() bool { return errorOf(n.try("start")) == nil })
		require.GreaterOrEqual(t, n.ask("drain"), 5)
		require.Zero(t, n.ask("failures"))
	})
	t.Run("StartWithFewDescriptors", func(t *testing.T) {
		n, _ := startHosts(t, nil)
		n.ask("publish", 30)
		for descriptors := 0; descriptors < 16; descriptors += sized(4, 1) {
			n.ask("close")
			n.ask("squeeze", descriptors)
			n.ask("publish", 1)
		}
		require.Zero(t, n.ask("failures"))
		require.False(t, datadir.Exists(n.cfg.Dir, datadir.RejoinFolder))
	})
	t.Run("AcceptWithoutDescriptors", func(t *testing.T) {
		n, other := startHosts(t, nil)
		n.ask("hoard")
		other.kill()
		other.start()
		until(t, "the node reports the shortage", func() bool { return n.ask("hoard")+n.ask("short") == 1 })
		n.ask("free")
		other.ask("publish", 1)
		require.Equal(t, 6, n.ask("drain"))
		require.Zero(t, n.ask("failures"))
	})
	t.Run("VolumeOfSizeZero", func(t *testing.T) {
		n, _ := startHosts(t, mounted("size=0"))
		require.Equal(t, 5, n.ask("drain"))
	})
	t.Run("FailedWrite", func(t *testing.T) {
		n, other := startHosts(t, nil)
		n.ask("limit", 100<<10)
		other.ask("publish", 2)
		n.fails(syscall.EFBIG.Error(), other)
	})
	t.Run("DeletedDirectory", func(t *testing.T) {
		n, other := startHosts(t, nil)
		n.ask("begin", 1000)
		until(t, "the directory is gone", func() bool { return os.RemoveAll(n.cfg.Dir) == nil })
		n.fails("the node has failed", other) // a write or the watch may be the first to notice
	})
	t.Run("WrongByte", func(t *testing.T) {
		n, other := startHosts(t, nil)
		n.ask("publish", 100) // the first message is then in a part of the log that only the scrub reads
		n.ask("close")
		flipBit(t, n.cfg.Dir, markedBody("a"))
		n.ask("start")
		n.fails("corrupt", other)
	})
	t.Run("FailedSnapshotBesideOtherNodes", testFailedSnapshot)
	t.Run("WithoutOnFailure", func(t *testing.T) {
		n, other := startHosts(t, func(n *volumeNode) { n.cfg.Zone = "plain" })
		until(t, "the directory is gone", func() bool { return os.RemoveAll(n.cfg.Dir) == nil })
		n.ask("work")
		n.fails("the node has failed", other)
	})
}

// failingSnapshots is a file system for Dragonboat on which a call fails while it is broken.
type failingSnapshots struct {
	vfs.FS
	broken *atomic.Bool
}

// Rename is called under a lock that all nodes of the process share.
func (f failingSnapshots) Rename(from, to string) error {
	if f.broken.Load() {
		return syscall.EIO
	}
	return f.FS.Rename(from, to)
}

// testFailedSnapshot runs three nodes in one child, since the one that fails leaves goroutines behind.
func testFailedSnapshot(t *testing.T) {
	const inChild = "BOURSE_FAILED_SNAPSHOT"
	t.Parallel()
	if os.Getenv(inChild) == "" {
		cmd := exec.Command(os.Args[0], "-test.run=^"+t.Name()+"$", "-test.timeout="+hangTimeout.String())
		cmd.Env = append(os.Environ(), inChild+"=1")
		out, err := cmd.CombinedOutput()
		require.NoError(t, err, "%s", out)
		return
	}
	c, broken, failures := newCluster(t), new(atomic.Bool), make(chan error, 1)
	c.prepare = func(cfg *replicate.Config) {
		if cfg.NodeID == 1 {
			cfg.OnFailure = func(err error) { failures <- err }
			seamsIn(cfg).HostConfig = func(hc *config.NodeHostConfig) { hc.Expert.FS = failingSnapshots{datadir.DragonboatFS, broken} }
		}
	}
	l := newBacklog(t, c)
	l.add(0, 5)
	broken.Store(true)
	require.ErrorIs(t, l.b.at(0).Compact(l.ctx), syscall.EIO)
	require.ErrorIs(t, <-failures, syscall.EIO)
	require.ErrorIs(t, l.b.at(0).Close(), syscall.EIO)
	l.b.all[0] = nil // so that the end of the test does not close it
	l.add(1, 5)
	l.ok(l.b.at(1).Compact(l.ctx))
	l.verifyAt(2)
}
