package bourse

import (
	"context"
	"slices"
	"time"

	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/backend"
	"github.com/boursemq/bourse/internal/local"
	"github.com/boursemq/bourse/internal/machine"
)

// leaderOnly is the mode in which a queue takes calls only where it is led, and its consumers end when the leader changes. It exists for
// third-party engines, and for the data of clusters from before engine.FeatureAnyNode until they are upgraded. The other modes embed it
// for what they do in the same way.
type leaderOnly struct {
	b  *env
	p  *placement
	id machine.SessionID
}

func (*leaderOnly) alone() bool                 { return false }
func (*leaderOnly) anyNode() bool               { return false }
func (*leaderOnly) syncsFirst() bool            { return false }
func (*leaderOnly) start()                      {}
func (*leaderOnly) stop()                       {}
func (*leaderOnly) handOver()                   {}
func (*leaderOnly) enter(context.Context) error { return nil }
func (*leaderOnly) waits() bool                 { return false }
func (*leaderOnly) unsure() bool                { return false }

func (*leaderOnly) beforeLead(uint64, *machine.Machine) func() bool { return nil }
func (*leaderOnly) lease(uint64, *machine.Machine) time.Duration    { return 0 }
func (*leaderOnly) applied(*machine.Machine, []Entry, bool) bool    { return false }
func (*leaderOnly) isNew(cmd []byte) bool                           { return cmd == nil }
func (*leaderOnly) leave(s *shard)                                  { s.endSession() }

func (m *leaderOnly) session() machine.SessionID                { return m.id }
func (*leaderOnly) newConsumer(s *shard) machine.ConsumerID     { return s.nextConsumer() }
func (*leaderOnly) lifetime(machine.ConsumerID) context.Context { return context.Background() }
func (*leaderOnly) holds(machine.ConsumerID, instant) bool      { return true }

func (*leaderOnly) grouping() machine.Grouping                { return machine.Grouping{} }
func (*leaderOnly) ascertain(look func() error) error         { return look() }
func (*leaderOnly) confirmRoutes(uint64)                      {}
func (*leaderOnly) awaitRoutes(context.Context, uint64) error { return nil }

func (*leaderOnly) scarce() bool    { return false }
func (*leaderOnly) degraded() error { return nil }
func (*leaderOnly) foresee(int64)   {}

func (*leaderOnly) report(*backend.Stats, instant)        {}
func (*leaderOnly) groupOf(*shard) (leader, group uint64) { return 0, 0 }
func (*leaderOnly) traits() backend.Traits                { return backend.Traits{} }
func (*leaderOnly) files() *local.Engine                  { return nil }

func (m *leaderOnly) health() backend.Health {
	var r engine.Report
	if monitor, ok := m.p.engine.(engine.Monitor); ok {
		r = monitor.Report()
	}
	return backend.Health{
		Live: true, Ready: r.NotReady == "", SafeToStop: r.NotSafeToStop == "", WhyNotReady: r.NotReady, WhyNotSafe: r.NotSafeToStop,
	}
}

// awaitServing fails only with ctx, since this node may lead later or never.
func (*leaderOnly) awaitServing(ctx context.Context, s *shard) error {
	if err := s.serves(ctx); err != nil && ctx.Err() != nil {
		return err
	}
	return nil
}

// setRules follows the first replica, and never raises the rules of that: a replica of an earlier release would stop at the command.
func (m *leaderOnly) setRules(s *shard) {
	if want := m.p.first.rules(); s != m.p.first && want > s.rules() {
		s.setRules(want)
	}
}

func (m *leaderOnly) need(_ context.Context, f engine.Feature, field string) error {
	if f == engine.FeatureAnyNode || slices.Contains(m.p.first.Features(), f) {
		return nil
	}
	return cannotStart(f, field)
}

func cannotStart(f engine.Feature, field string) error {
	return engine.Invalid(field, "needs the feature %s, which this Engine cannot start; use a newer module replicate", f)
}
