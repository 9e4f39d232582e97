package cluster

import (
	"context"
	"errors"
	"io"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/replicate"
	"github.com/boursemq/bourse/replicate/internal/seam"
	"github.com/boursemq/bourse/storage"
)

// Goal: a node fails without its process, with or without Config.OnFailure.
// Method: one of three nodes in a bubble fails while calls wait on it. The bubble
// shows that no goroutine is left. failure_linux_test.go has the real causes.

// failingNode is an instance whose writes can be made to fail.
type failingNode struct {
	*instance
	broken   atomic.Bool
	failures chan error
	then     func() // what OnFailure does; set before the failure
}

// startFailingNode forms a cluster with the queues "q" and "idle", and restarts one instance. prepare may change its Config.
func startFailingNode(t *testing.T, replicas int, prepare ...func(*replicate.Config)) (c *cluster, f *failingNode, others []*instance) {
	c = newJoinCluster(t, 3, 3)
	c.base.Replicas = replicas
	all := c.form()
	c.ok(all[0].broker.Declare(ctxOf(t), bourse.JobQueue("q"), bourse.Queue{Name: "idle"}, bourse.Queue{Name: "busy"}))
	all[2].stop()
	f = &failingNode{failures: make(chan error, 2), then: func() {}}
	c.prepare = func(cfg *replicate.Config) {
		cfg.OnFailure = func(err error) {
			defer func() { f.failures <- err }()
			f.then()
		}
		seamsIn(cfg).Log.Storage.FS = &storage.FaultFS{FS: storage.OS, Rule: func(op, _ string, _ int) error {
			if op == "write" && f.broken.Load() {
				return syscall.EIO
			}
			return nil
		}}
		for _, change := range prepare {
			change(cfg)
		}
	}
	f.instance = c.run(all[2].cfg)
	c.prepare = nil
	c.await(3, all[0], all[1], f.instance)
	return c, f, all[:2]
}

// callsOf returns calls that wait on a broker whose cluster has no majority. It needs one itself.
func callsOf(c *cluster, b *bourse.Broker) map[string]func() error {
	ctx, m := context.Background(), bourse.Message{RoutingKey: "q"}
	var id string
	deliveries := make(chan *bourse.Delivery, 2) // each call is made twice
	for range cap(deliveries) {
		c.ok(errorOf(b.Enqueue(ctx, "q", m)))
		d, err := b.Get(ctx, "q")
		c.ok(err)
		id = d.ID
		deliveries <- d
	}
	s, err := b.Subscribe(ctx, "idle", bourse.SubscribeOptions{})
	c.ok(err)
	handle := func(context.Context, *bourse.Delivery) error { return nil }
	return map[string]func() error{
		"Publish":      func() error { return b.Publish(ctx, m) },
		"PublishAsync": func() error { return b.PublishAsync(ctx, m).Wait(ctx) },
		"AckSync":      func() error { return (<-deliveries).AckSync(ctx) },
		"Next":         func() error { return errorOf(s.Next(ctx)) },
		"Work":         func() error { return b.Work(ctx, "idle", handle, bourse.WorkOptions{}) },
		"WorkQueues": func() error {
			return b.WorkQueues(ctx, map[string]int{"idle": 1, "busy": 1}, handle, bourse.WorkOptions{})
		},
		"Subscribe":    func() error { return errorOf(b.Subscribe(ctx, "busy", bourse.SubscribeOptions{})) },
		"Get":          func() error { return errorOf(b.Get(ctx, "q")) },
		"Wait":         func() error { return errorOf(b.Wait(ctx, "q", id)) },
		"Status":       func() error { return errorOf(b.Status(ctx, "q", id)) },
		"CurrentStats": func() error { return errorOf(b.CurrentStats(ctx, "q")) },
		"Purge":        func() error { return errorOf(b.Purge(ctx, "q")) },
		"Declare":      func() error { return b.Declare(ctx, bourse.Queue{Name: "new"}) },
		"Delete":       func() error { return b.Delete(ctx, bourse.Queue{Name: "busy"}) },
		"Backup":       func() error { return b.Backup(ctx, io.Discard) },
		"SetVoters":    func() error { return b.SetVoters(ctx, 5) },
		"PauseMoves":   func() error { return b.PauseMoves(ctx, true) },
	}
}

// closeFailed closes the broker of a node that has failed.
func (l *backlog) closeFailed(i int) {
	l.Helper()
	l.is(l.b.at(i).Close(), bourse.ErrStorage)
	l.b.mu.Lock()
	defer l.b.mu.Unlock()
	l.b.all[i] = nil
	l.b.nodes[i] = nil
}

func errorOf[T any](_ T, err error) error { return err }

func TestFailureEndsEveryCall(t *testing.T) {
	for name, tc := range map[string]struct {
		replicas int
		outage   time.Duration
		calls    int // of OnFailure; 0 means that there is none
	}{
		"on every node":              {replicate.EveryNode, time.Second, 1},
		"placed":                     {3, time.Second, 1},
		"after the lease has lapsed": {3, 6 * time.Second, 1},
		"without OnFailure":          {3, time.Second, 0},
	} {
		simulateSample(t, 2, name, func(t *testing.T) {
			c, f, others := startFailingNode(t, tc.replicas, func(cfg *replicate.Config) {
				if tc.calls == 0 {
					cfg.OnFailure = nil
				}
			})
			calls, cause := callsOf(c, f.broker), errors.New("a test")
			together(2, func(i int) { others[i].stop() })
			passes(2 * time.Second) // until no read is answered from a leader's lease
			results := map[string]chan error{}
			for name, call := range calls {
				result := make(chan error, 1)
				results[name] = result
				go func() { result <- call() }() // it ends with the failure
			}
			passes(tc.outage)
			seam.Fail(f.node, cause)
			seam.Fail(f.node, errors.New("another"))
			passes(100 * time.Millisecond)
			for name, call := range calls {
				require.Len(t, results[name], 1, "%s still waits", name)
				for _, err := range []error{<-results[name], call()} {
					if !errors.Is(err, bourse.ErrStorage) || !errors.Is(err, cause) {
						t.Errorf("%s: %v", name, err)
					}
				}
			}
			require.False(t, f.broker.Health().Live)
			require.ErrorIs(t, f.broker.Shutdown(context.Background()), cause)
			require.ErrorIs(t, f.node.Close(), cause)
			require.Len(t, f.failures, tc.calls)
			for range tc.calls {
				require.ErrorIs(t, <-f.failures, cause)
			}
		})
	}
}

func TestFailedWriteCostsOnlyItsNode(t *testing.T) {
	for name, then := range map[string]func(*bourse.Broker){
		"OnFailure panics":     func(*bourse.Broker) { panic("a test") },
		"OnFailure closes":     func(b *bourse.Broker) { _ = b.Close() },
		"OnFailure shuts down": func(b *bourse.Broker) { _ = b.Shutdown(context.Background()) },
	} {
		simulateCase(t, name, func(t *testing.T) {
			c, f, others := startFailingNode(t, 3)
			f.then = func() { then(f.broker) }
			c.put(f.instance, "kept", 5)
			f.broken.Store(true)
			var err error
			for err == nil { // the other two are a majority
				err = f.broker.Publish(ctxOf(t), bourse.Message{RoutingKey: "busy"})
			}
			require.ErrorIs(t, err, bourse.ErrStorage)
			require.ErrorIs(t, <-f.failures, syscall.EIO)
			c.put(others[0], "later", 5)
			require.ErrorIs(t, f.broker.Close(), syscall.EIO)

			again := c.run(f.cfg)
			c.take(again, "kept", 5)
			c.take(again, "later", 5)
			require.Zero(t, recordOf(again.node).Generation)
		})
	}
}
