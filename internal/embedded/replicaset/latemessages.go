package replicaset

import (
	"context"
	"errors"
	"slices"
	"sync/atomic"

	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/embedded/replica"
	"github.com/boursemq/bourse/internal/invariant"
	"github.com/boursemq/bourse/internal/machine"
	"github.com/boursemq/bourse/internal/model"
	"github.com/boursemq/bourse/internal/topology"
)

// Latecomers keeps queues from expiring ahead of messages from other replicas that were due before, see internal/machine/downtime.go.
// Whichever comes first restarts the lifetime of such a queue: the sender of the message, before it sends, or the expirer, which looks for
// senders before it deletes. Both raise the queue's revision, which defeats a deletion that is under way. All times are the broker's.
type Latecomers struct {
	p      *Placement
	opened model.Instant // on the node's own clock

	surveyed atomic.Pointer[survey] // the latest; nil: none

	mu       invariant.Mutex // guards below; a leaf
	expected map[model.QueueID]expectation
}

// survey has the queues that late messages may reach.
type survey struct {
	begun    model.Instant
	awaiting map[model.QueueID]model.Instant // when the earliest message for each queue was due
}

// expectation says that Expect has just prepared a queue for messages that were due from a time on.
type expectation struct{ at, due model.Instant }

// mostExpected limits Latecomers.expected.
const mostExpected = 4096

// Started returns when this node started.
func (l *Latecomers) Started() model.Instant { return l.opened + l.p.env.Clock.Skew() }

// LateBefore returns the time before which a message must have been due to be late.
func (l *Latecomers) LateBefore() model.Instant {
	return max(l.Started(), l.p.env.Now()-machine.LateThreshold)
}

// Expect must be called before a message that was due at a time goes to targets. If the message is late, Expect restarts the lifetimes
// of the queues on its way.
func (l *Latecomers) Expect(ctx context.Context, t *topology.Topology, targets []model.QueueID, due model.Instant) error {
	if !l.p.Separate || due >= l.LateBefore() {
		return nil
	}
	for _, id := range targets {
		now := l.p.env.Now()
		l.mu.Lock()
		last, ok := l.expected[id]
		l.mu.Unlock()
		if ok && last.due <= due && now-last.at < machine.LateThreshold {
			continue
		}
		for _, o := range t.Awaiting([]model.Overdue{{Queue: id, Due: due, Kind: model.OverdueInbound}}) {
			life, err := l.currentLife(ctx, o.Queue)
			if err == nil && due <= life.Until && life.Used < l.LateBefore() {
				_, err = l.restart(ctx, o.Queue, life)
			}
			if err != nil && (o.Queue == id || !errors.Is(err, engine.ErrNoQuorum)) { // a stopped queue further on must not stop this one
				return err
			}
		}
		l.mu.Lock()
		if l.expected == nil || len(l.expected) >= mostExpected {
			l.expected = make(map[model.QueueID]expectation)
		}
		l.expected[id] = expectation{at: now, due: due}
		l.mu.Unlock()
	}
	return nil
}

// Expired reports whether the lifetime of a queue is over, so that it would be deleted with a message that arrives now. It completes the
// deletion if that is under way.
func (l *Latecomers) Expired(ctx context.Context, id model.QueueID) (bool, error) {
	over := func(life replica.Lifetime) bool { return life.Until != 0 && life.Until <= l.p.env.Now() }
	life, err := lifetimeIn(ctx, l.p.Of(id), id)
	if err == nil && over(life) && l.p.Separate {
		life, err = l.currentLife(ctx, id)
	}
	if err != nil || !over(life) {
		return false, err
	}
	if !life.Owes {
		_ = l.p.Expirer.retire(ctx, id) // after an error the expirer tries again
	}
	return true, nil
}

// currentLife is Replica.Life with all that was committed before the call.
func (l *Latecomers) currentLife(ctx context.Context, id model.QueueID) (replica.Lifetime, error) {
	r := l.p.Of(id)
	if r != nil {
		if err := r.Log.CatchUp(ctx); err != nil {
			return replica.Lifetime{}, err
		}
	}
	return lifetimeIn(ctx, r, id)
}

// lifetimeIn returns the Lifetime of a queue in r. If r is nil, because the queue is not known here, the result is zero.
func lifetimeIn(ctx context.Context, r *replica.Replica, id model.QueueID) (replica.Lifetime, error) {
	if r == nil {
		return replica.Lifetime{}, nil
	}
	return r.Queues.Lifetime(ctx, id)
}

// restart restarts the lifetime of a queue, and reports whether the rules of the cluster have the command for that.
func (l *Latecomers) restart(ctx context.Context, id model.QueueID, life replica.Lifetime) (bool, error) {
	if l.p.First.State.Rules() < machine.RulesSeals {
		return false, nil
	}
	return true, l.p.Unseal(ctx, []topology.Seal{{Queue: id, Revision: life.Revision}})
}

// keep restarts the lifetime of a queue that has expired, if a late message that was due before may still reach it. A message that is
// stuck for good does so once for each start.
func (l *Latecomers) keep(ctx context.Context, id model.QueueID, life replica.Lifetime) (kept bool, _ error) {
	if !l.p.Separate || life.Until == 0 || life.Until >= l.LateBefore() && life.Used >= l.Started() {
		return false, nil
	}
	s := l.surveyed.Load()
	if s == nil || s.begun <= life.Until || l.p.env.Now()-s.begun > machine.LateThreshold {
		s = l.survey(ctx)
		if err := ctx.Err(); err != nil {
			return false, err
		}
		l.surveyed.Store(s)
	}
	if due, ok := s.awaiting[id]; !ok || due > life.Until {
		return false, nil
	}
	return l.restart(ctx, id, life)
}

// survey finds the queues that late messages may reach. Those of a stopped Raft group are left out, and are parked if their queue is gone.
func (l *Latecomers) survey(ctx context.Context) *survey {
	s := &survey{begun: l.p.env.Now(), awaiting: make(map[model.QueueID]model.Instant)}
	var overdue []model.Overdue
	for _, r := range append(l.p.DeadLetterSources(), l.p.First) {
		_ = r.Log.CatchUp(ctx) // then what this node knows has to do
		overdue = append(overdue, r.Queues.Overdue(l.LateBefore())...)
	}
	for _, o := range l.p.env.Routes.Load().Awaiting(overdue) {
		s.awaiting[o.Queue] = o.Due
	}
	return s
}

// DeadLetterSources returns the replicas on disk whose queues have a dead-letter exchange or key.
func (p *Placement) DeadLetterSources() (sources []*replica.Replica) {
	for def := range p.env.Routes.Load().Queues {
		if r := p.Of(def.ID); def.DeadLetter.HasTarget() && r != nil && !r.Log.InMemory() && !slices.Contains(sources, r) {
			sources = append(sources, r)
		}
	}
	return sources
}
