package replicate

import (
	"context"
	"errors"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/boursemq/bourse"
)

// Goal: no call waits for ever because disks are full, and the node works again when it has space. Method: a log that is stepped by hand,
// and a broker on a disk that is too small.

func TestStalledProposalsEnd(t *testing.T) {
	degraded := map[uint64]spaceReport{2: {Degraded: true}}
	for name, c := range map[string]struct {
		state spaceState
		ends  bool
	}{
		"degraded":             {spaceState{spaceReport: spaceReport{Degraded: true}}, true},
		"degraded beside dead": {spaceState{peers: degraded, degraded: degraded}, true},
		"another is degraded":  {spaceState{peers: map[uint64]spaceReport{2: degraded[2], 3: {}}, degraded: degraded}, false},
		"alone":                {spaceState{}, false},
	} {
		t.Run(name, func(t *testing.T) {
			p, s := shared(t), newStream(t)
			p.node.cfg.Members = map[uint64]string{1: "a:1", 2: "b:1", 3: "c:1"}
			sent, inSent := p.put(s, 1)
			p.node.leader = func(uint64) (uint64, uint64, bool, error) { return 0, 0, false, nil }
			unsent := &try{of: s, id: 2, number: 2, extra: waitingBytes}
			s.open++
			benchMust(p.Propose(unsent))
			ctx, cancel := context.WithTimeout(t.Context(), patience)
			defer cancel()
			blocked := make(chan error, 1)
			go func() { blocked <- p.Propose(sizedProposal{1, ctx}) }() // ends with ctx

			p.node.space.state.Store(&c.state)
			p.look()
			if sent.dones+unsent.dones > 0 {
				t.Fatal("a proposal has ended before the lease")
			}
			p.now = p.now.Add(leastLease)
			p.look()
			var outcome, refusal error = nil, context.Canceled
			if c.ends {
				p.now = p.now.Add(leastLease) // the next pass finds the proposals that have ended
				p.look()
				outcome = bourse.ErrUnknownOutcome
				refusal = bourse.ErrDiskFull
				sent.ended(t, bourse.ErrDiskFull)
				unsent.ended(t, bourse.ErrDiskFull)
			} else {
				cancel()
			}
			if err := <-blocked; !errors.Is(err, refusal) {
				t.Fatalf("the proposal that waited for room got %v", err)
			}

			p.node.space.state.Store(nil)
			p.follow(6)
			p.commit(append([][]byte{inSent}, p.look()...)...)
			sent.ended(t, outcome)
			unsent.ended(t, outcome)
			next, inNext := p.put(s, 3)
			p.commit(inNext)
			next.ended(t, nil)
		})
	}
}

func TestCallsAtADegradedNodeEnd(t *testing.T) { simulate(t, testCallsAtADegradedNodeEnd) }

func testCallsAtADegradedNodeEnd(t *testing.T) {
	s := startOnDisks(t, largeDisk, largeDisk, smallDisk)
	b := s.at(2)
	s.ok(b.Declare(s.ctx, bourse.Queue{Name: "jobs"}, bourse.Queue{Name: "work"}, bourse.Queue{Name: "idle"}))
	idle, err := b.Subscribe(s.ctx, "idle", bourse.SubscribeOptions{})
	s.ok(err)
	var handled atomic.Bool
	worker, err := b.StartWork(s.ctx, "work", func(context.Context, *bourse.Delivery) error {
		handled.Store(true)
		return nil
	}, bourse.WorkOptions{})
	s.ok(err)
	for !s.nodes[2].space.now().dropping {
		s.ok(s.publish(0, "jobs"))
	}
	for range smallDisk / len(s.body) / 4 { // so that it stays degraded
		s.ok(s.publish(0, "jobs"))
	}
	until(t, "the session is lost", func() bool { return stopped(idle.Done()) })
	var calls sync.WaitGroup
	var left atomic.Int64
	for name, call := range map[string]func() error{
		"Declare":   func() error { return b.Declare(s.ctx, bourse.Queue{Name: "new"}) },
		"Get":       func() error { _, err := b.Get(s.ctx, "jobs"); return err },
		"Purge":     func() error { _, err := b.Purge(s.ctx, "jobs"); return err },
		"Subscribe": func() error { _, err := b.Subscribe(s.ctx, "jobs", bourse.SubscribeOptions{}); return err },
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
	until(t, "the worker has begun again", func() bool { return handled.Load() || stopped(worker.Done()) })
	if !handled.Load() {
		t.Fatal("the worker has ended:", worker.Err())
	}
}
