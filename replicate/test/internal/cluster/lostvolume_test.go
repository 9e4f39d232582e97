package cluster

import (
	"context"
	"errors"
	"log/slog"
	"maps"
	"os"
	"strings"
	"sync"
	"testing"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/replicate"
	"github.com/boursemq/bourse/replicate/internal/datadir"
)

// Goal: what schedulers and operators do to one volume or one node id loses no confirmed message, and needs no call. Method: three
// brokers, of which the tests use only the exported API and the log.

// logText collects the log of a node.
type logText struct {
	mu   sync.Mutex
	text strings.Builder
}

func (w *logText) Write(b []byte) (int, error) {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.text.Write(b)
}

func (w *logText) has(part string) bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	return strings.Contains(w.text.String(), part)
}

func logOf(cfg *replicate.Config) *logText {
	w := new(logText)
	cfg.Logger = slog.New(slog.NewTextHandler(w, nil))
	return w
}

// startOnly starts the given nodes and their brokers, and no others.
func (l *backlog) startOnly(nodes ...int) {
	l.Helper()
	for _, i := range nodes {
		l.ok(l.b.startNode(i))
		var err error
		l.b.all[i], err = bourse.NewBroker(ctxOf(l.T), bourse.Options{Engine: l.b.nodes[i]})
		l.ok(err)
	}
}

// kill stops nodes without a handover.
func (l *backlog) kill(nodes ...int) {
	together(len(nodes), func(i int) { l.b.drop(nodes[i])() })
	for _, i := range nodes {
		l.b.nodes[i] = nil
	}
}

// copyOf copies the directory of a node that is down.
func (l *backlog) copyOf(i int) string {
	dir := dataDir(l.T)
	l.ok(os.CopyFS(dir, os.DirFS(l.b.cfgs[i].Dir)))
	return dir
}

func (l *backlog) allWhole() {
	l.Helper()
	for i := range l.b.all {
		l.verifyAt(i)
	}
}

func TestLostVolume(t *testing.T) { simulate(t, testLostVolume) }

func testLostVolume(t *testing.T) {
	c := newCluster(t)
	l := newBacklog(t, c)
	l.add(0, 1)
	l.verifyAt(2)
	l.stop(2)
	l.add(0, 5)
	l.kill(0, 1)
	l.ok(os.RemoveAll(c.cfgs[1].Dir))
	log := logOf(&c.cfgs[1])
	l.startOnly(2, 1)
	until(t, "the empty node says why it waits, or there is a leader", func() bool {
		return log.has("its directory is empty") || c.nodes[1].Leader(1) != 0
	})
	l.equal("0 0", c.nodes[1].Leader(1), c.nodes[2].Leader(1))
	l.startOnly(0)
	l.allWhole()
	l.kill(0) // the others are a majority again
	l.add(1, 1)
	l.verifyAt(2)
}

func TestRestoredVolume(t *testing.T) { simulate(t, testRestoredVolume) }

func testRestoredVolume(t *testing.T) {
	c := newCluster(t)
	l := newBacklog(t, c)
	c.moveLeadersTo(1, 3)
	for range 2 {
		l.stop(2)
		old := l.copyOf(2)
		l.startOnly(2)
		l.add(2, 20)
		l.verifyAt(2)
		l.stop(2)
		c.cfgs[2].Dir = old
		l.startOnly(2)
		l.verifyAt(2)
		entries, err := os.ReadDir(old)
		l.ok(err)
		aside := 0
		for _, e := range entries {
			if strings.HasPrefix(e.Name(), datadir.ReplacedFolder) {
				aside++
			}
		}
		l.equal("1", aside)
	}
}

// elsewhereAs returns the Config of a process with an empty directory and the node id of a member, at another address.
func elsewhereAs(t *testing.T, cfg replicate.Config) replicate.Config {
	cfg.Dir = dataDir(t)
	cfg.RaftAddress = freeAddress(t)
	cfg.Members = maps.Clone(cfg.Members)
	cfg.Members[cfg.NodeID] = cfg.RaftAddress
	return cfg
}

func TestReplaceAtAnotherAddress(t *testing.T) { simulate(t, testReplaceAtAnotherAddress) }

func testReplaceAtAnotherAddress(t *testing.T) {
	c := newCluster(t)
	l := newBacklog(t, c)
	l.add(2, 5)
	staging := elsewhereAs(t, c.cfgs[2])
	log, result := logOf(&staging), make(chan error, 1)
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	go func() { result <- replicate.Replace(ctx, staging) }()
	until(t, "it is refused, or returns", func() bool { return log.has("two processes run as node 3") || len(result) > 0 })
	cancel()
	if err := <-result; !errors.Is(err, bourse.ErrNoQuorum) || !strings.Contains(err.Error(), "another process") {
		t.Fatalf("Replace of a live member: %v", err)
	}
	l.add(2, 5)

	l.stop(2)
	c.cfgs[2] = staging
	l.ok(replicate.Replace(ctxOf(t), staging))
	l.startOnly(2)
	l.add(2, 5)
	l.allWhole()
}
