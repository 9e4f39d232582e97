package replicaset

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"sync/atomic"
	"time"

	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/embedded/commandlog"
	"github.com/boursemq/bourse/internal/embedded/replica"
	"github.com/boursemq/bourse/internal/invariant"
	"github.com/boursemq/bourse/internal/machine"
	"github.com/boursemq/bourse/internal/model"
	"github.com/boursemq/bourse/internal/topology"
)

// LateMessages keeps a queue from expiring before it has got the messages that were due earlier. After downtime, dead letters and runs of
// schedules from other replicas arrive late, while the queue's Expires may have passed meanwhile. internal/machine/downtime.go has the
// rules.
//
// The lifetime of such a queue is restarted by whichever comes first: the sender, before it sends the message, or the expirer, which looks
// for senders before it deletes the queue. Both raise the queue's revision, which defeats a deletion that is under way. All times are on
// the broker's clock.
type LateMessages struct {
	set    *Set
	opened model.Instant // on the node's own clock

	lastScan atomic.Pointer[lateScan] // the latest; nil: none

	mu       invariant.Mutex // guards below; a leaf
	expected map[model.QueueID]expectation
}

// lateScan has the queues that late messages may reach.
type lateScan struct {
	begun    model.Instant
	awaiting map[model.QueueID]model.Instant // when the earliest message for each queue was due
}

// expectation records that Expect has prepared a queue, at the time at, for the messages that were due from due on.
type expectation struct{ at, due model.Instant }

// maxExpected limits LateMessages.expected.
const maxExpected = 4096

// Started returns when this node started.
func (l *LateMessages) Started() model.Instant { return l.opened + l.set.env.Clock.Skew() }

// LateBefore returns the time before which a message must have been due to be late.
func (l *LateMessages) LateBefore() model.Instant {
	return max(l.Started(), l.set.env.Now()-machine.LateThreshold)
}

// Expect must be called before a message that was due at a time goes to targets. If the message is late, Expect restarts the lifetimes
// of the queues on its way.
func (l *LateMessages) Expect(ctx context.Context, t *topology.Topology, targets []model.QueueID, due model.Instant) error {
	if !l.set.SeparateLogs || due >= l.LateBefore() {
		return nil
	}
	for _, id := range targets {
		now := l.set.env.Now()
		l.mu.Lock()
		last, ok := l.expected[id]
		l.mu.Unlock()
		if ok && last.due <= due && now-last.at < machine.LateThreshold {
			continue
		}
		for _, o := range t.Awaiting([]model.Overdue{{Queue: id, Due: due, Kind: model.OverdueInbound}}) {
			life, err := l.currentLifetime(ctx, o.Queue)
			if err == nil && due <= life.Until && life.Used < l.LateBefore() {
				err = l.restartUnlessStalled(ctx, o.Queue, life)
			}
			if err != nil && (o.Queue == id || !errors.Is(err, engine.ErrNoQuorum)) { // a stalled queue further on must not block this one
				return err
			}
		}
		l.mu.Lock()
		if l.expected == nil || len(l.expected) >= maxExpected {
			l.expected = make(map[model.QueueID]expectation)
		}
		l.expected[id] = expectation{at: now, due: due}
		l.mu.Unlock()
	}
	return nil
}

// Expired reports whether the lifetime of a queue is over, so that it would be deleted with a message that arrives now. It completes the
// deletion if that is under way.
func (l *LateMessages) Expired(ctx context.Context, id model.QueueID) (bool, error) {
	over := func(life replica.Lifetime) bool { return life.Until != 0 && life.Until <= l.set.env.Now() }
	life, err := l.set.lifetimeIn(ctx, l.set.Of(id), id)
	if err == nil && over(life) && l.set.SeparateLogs {
		life, err = l.currentLifetime(ctx, id)
	}
	if err != nil || !over(life) {
		return false, err
	}
	if !life.Owes {
		_ = l.set.Expirer.deleteUnlessStalled(ctx, id) // after an error the expirer tries again
	}
	return true, nil
}

// currentLifetime returns the Lifetime of a queue, after its replica has applied all that was committed before the call.
func (l *LateMessages) currentLifetime(ctx context.Context, id model.QueueID) (replica.Lifetime, error) {
	r := l.set.Of(id)
	if r != nil {
		if err := r.Log.CatchUp(ctx); err != nil {
			return replica.Lifetime{}, err
		}
	}
	return l.set.lifetimeIn(ctx, r, id)
}

// lifetimeTimeout limits the wait for a host in lifetimeIn, whose callers serve all queues on one goroutine.
const lifetimeTimeout = 5 * time.Second

// lifetimeIn returns the Lifetime of a queue in r. If r is nil, because the queue is not known here, the result is zero.
func (rs *Set) lifetimeIn(ctx context.Context, r *replica.Replica, id model.QueueID) (replica.Lifetime, error) {
	if r == nil {
		return replica.Lifetime{}, nil
	}
	if r.State.IsProxy() {
		if r.Log.Stalled() && !r.Log.Hosts.Reachable() {
			return replica.Lifetime{}, commandlog.ErrStalled
		}
		var cancel context.CancelFunc
		ctx, cancel = context.WithCancel(ctx)
		defer cancel()
		defer rs.env.Clock.AfterFunc(lifetimeTimeout, cancel)()
	}
	return r.Queues.Lifetime(ctx, id)
}

// restart restarts the lifetime of a queue.
func (l *LateMessages) restart(ctx context.Context, id model.QueueID, life replica.Lifetime) error {
	return l.set.Unseal(ctx, []topology.Seal{{Queue: id, Revision: life.Revision}})
}

// restartUnlessStalled is restart for callers that serve all queues. It does not wait for the Raft group of the queue if that stalls.
func (l *LateMessages) restartUnlessStalled(ctx context.Context, id model.QueueID, life replica.Lifetime) error {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	if r := l.set.Of(id); r != nil {
		r.Log.CancelWhenStalled(ctx, cancel)
	}
	if err := l.restart(ctx, id, life); err != nil {
		return cmp.Or(context.Cause(ctx), err)
	}
	return nil
}

// keep restarts the lifetime of an expired queue if a late message that was due before its expiry may still reach it. A message that is
// stuck forever has that effect once for each start of the node.
func (l *LateMessages) keep(ctx context.Context, id model.QueueID, life replica.Lifetime) (kept bool, _ error) {
	if !l.set.SeparateLogs || life.Until == 0 || life.Until >= l.LateBefore() && life.Used >= l.Started() {
		return false, nil
	}
	s := l.lastScan.Load()
	if s == nil || s.begun <= life.Until || l.set.env.Now()-s.begun > machine.LateThreshold {
		s = l.scan(ctx)
		if err := ctx.Err(); err != nil {
			return false, err
		}
		l.lastScan.Store(s)
	}
	if due, ok := s.awaiting[id]; !ok || due > life.Until {
		return false, nil
	}
	return true, l.restart(ctx, id, life)
}

// scan finds the queues that late messages may reach. It leaves out the messages of a stalled Raft group, which are parked later if their
// queue is gone by then.
func (l *LateMessages) scan(ctx context.Context) *lateScan {
	s := &lateScan{begun: l.set.env.Now(), awaiting: make(map[model.QueueID]model.Instant)}
	var overdue []model.Overdue
	for _, r := range append(l.set.DeadLetterSources(), l.set.First) {
		_ = r.Log.CatchUp(ctx) // after an error, what this node knows has to suffice
		overdue = append(overdue, r.Queues.Overdue(l.LateBefore())...)
	}
	for _, o := range l.set.env.Routes.Load().Awaiting(overdue) {
		s.awaiting[o.Queue] = o.Due
	}
	return s
}

// DeadLetterSources returns the replicas on disk whose queues have a dead-letter exchange or key.
func (rs *Set) DeadLetterSources() (sources []*replica.Replica) {
	for def := range rs.env.Routes.Load().Queues {
		if r := rs.Of(def.ID); def.DeadLetter.HasTarget() && r != nil && !r.Log.InMemory() && !slices.Contains(sources, r) {
			sources = append(sources, r)
		}
	}
	return sources
}
