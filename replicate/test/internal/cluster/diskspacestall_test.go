package cluster

import (
	"context"
	"errors"
	"strconv"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/internal/chans"
)

// Goal: no call waits for ever because disks are full, and the node works again when it has space. Method: a broker
// on a disk that is too small.

func TestCallsAtADegradedNodeEnd(t *testing.T) { simulate(t, testCallsAtADegradedNodeEnd) }

func testCallsAtADegradedNodeEnd(t *testing.T) {
	s := startOnDisks(t, largeDisk, largeDisk, smallDisk)
	b := s.at(2)
	s.ok(b.Declare(s.ctx, bourse.Queue{Name: "jobs"}, bourse.Queue{Name: "work"}, bourse.Queue{Name: "idle"}))
	idle, err := b.Subscribe(s.ctx, "idle", bourse.SubscribeOptions{Exclusive: true}) // it ends with the lease
	s.ok(err)
	var handled atomic.Bool
	handle := func(context.Context, *bourse.Delivery) error {
		handled.Store(true)
		return nil
	}
	worker, err := b.StartWork(s.ctx, "work", handle, bourse.WorkOptions{})
	s.ok(err)
	s.degrade(2, "jobs")
	until(t, "the session is lost", func() bool { return chans.IsClosed(idle.Done()) })
	var calls sync.WaitGroup
	var left atomic.Int64
	for name, call := range map[string]func() error{
		"Declare":   func() error { return b.Declare(s.ctx, bourse.Queue{Name: "new"}) },
		"Get":       func() error { _, err := b.Get(s.ctx, "jobs"); return err },
		"Purge":     func() error { _, err := b.Purge(s.ctx, "jobs"); return err },
		"Subscribe": func() error { _, err := b.Subscribe(s.ctx, "jobs", bourse.SubscribeOptions{}); return err },
		"Work":      func() error { return b.Work(s.ctx, "jobs", handle, bourse.WorkOptions{}) },
	} {
		left.Add(1)
		calls.Go(func() {
			defer left.Add(-1)
			if err := call(); !errors.Is(err, bourse.ErrDiskFull) || s.ctx.Err() != nil {
				t.Errorf("%s: %v", name, err)
			}
		})
	}
	until(t, "the calls have ended", func() bool { return left.Load() == 0 })
	calls.Wait()

	s.disks[2].capacity.Store(largeDisk)
	s.ok(s.at(0).Publish(s.ctx, bourse.Message{RoutingKey: "work"}))
	until(t, "the worker has begun again", func() bool { return handled.Load() || chans.IsClosed(worker.Done()) })
	if !handled.Load() {
		t.Fatal("the worker has ended:", worker.Err())
	}
}

// degrade publishes on the first node until another one stores nothing.
func (s *smallDisks) degrade(node int, queue string) {
	for !partsOf(s.nodes[node]).space.State().Dropping {
		s.ok(s.publish(0, queue))
	}
	for range smallDisk / len(s.body) / 4 { // so that it stays degraded
		s.ok(s.publish(0, queue))
	}
}

// The node does not hear how the queues are declared. It gets space again after its first lookup of their shards has failed.
func TestWorkDoesNotGuessShards(t *testing.T) { simulate(t, testWorkDoesNotGuessShards) }

func testWorkDoesNotGuessShards(t *testing.T) {
	const missing = -1
	shards := map[string]struct{ before, after int }{
		"new": {missing, 2}, "split": {0, 2}, "more": {2, 4}, "fewer": {4, 2}, "merged": {2, 0},
	}
	s := startOnDisks(t, largeDisk, largeDisk, smallDisk)
	b := s.at(2)
	s.ok(b.Declare(s.ctx, bourse.Queue{Name: "jobs"}))
	for name, n := range shards {
		if n.before != missing {
			s.ok(b.Declare(s.ctx, bourse.Queue{Name: name, Shards: n.before}))
		}
	}
	idle, err := b.Subscribe(s.ctx, "split", bourse.SubscribeOptions{Exclusive: true}) // it ends with the lease
	s.ok(err)
	s.degrade(2, "jobs")
	until(t, "the session is lost", func() bool { return chans.IsClosed(idle.Done()) })
	const jobs = 20
	for name, n := range shards {
		if n.before != missing {
			s.ok(s.at(0).Delete(s.ctx, bourse.Queue{Name: name}))
		}
		s.ok(s.at(0).Declare(s.ctx, bourse.Queue{Name: name, Shards: n.after}))
		for i := range jobs {
			s.ok(s.at(0).Publish(s.ctx, bourse.Message{RoutingKey: name, ID: strconv.Itoa(i)}))
		}
	}
	var calls sync.WaitGroup
	for name := range shards {
		calls.Go(func() {
			ctx, cancel := context.WithCancel(s.ctx)
			defer cancel()
			var handled atomic.Int64
			handle := func(context.Context, *bourse.Delivery) error {
				if handled.Add(1) == jobs {
					cancel()
				}
				return nil
			}
			err := bourse.ErrDiskFull
			for errors.Is(err, bourse.ErrDiskFull) {
				err = b.Work(ctx, name, handle, bourse.WorkOptions{})
			}
			if err != nil || handled.Load() != jobs {
				t.Errorf("%s: %d of %d jobs are handled: %v", name, handled.Load(), jobs, err)
			}
		})
	}
	passes(s.nodes[2].Lease() * 5 / 4)
	s.disks[2].capacity.Store(largeDisk)
	calls.Wait()
}
