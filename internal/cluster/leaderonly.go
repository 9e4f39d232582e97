package cluster

import (
	"context"
	"slices"
	"time"

	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/backend"
	"github.com/boursemq/bourse/internal/local"
	"github.com/boursemq/bourse/internal/machine"
	"github.com/boursemq/bourse/internal/replica"
)

// leaderOnly is the mode in which a queue takes calls only where it is led, and its consumers end when the leader changes. It exists for
// third-party engines, and for the data of clusters from before engine.FeatureAnyNode until they are upgraded. The other modes embed it
// for what they do in the same way.
type leaderOnly struct {
	env *replica.Env
	p   *Placement
	id  machine.SessionID
}

func (*leaderOnly) Alone() bool                      { return false }
func (*leaderOnly) AnyNode() bool                    { return false }
func (*leaderOnly) SyncsFirst() bool                 { return false }
func (*leaderOnly) start()                           {}
func (*leaderOnly) stop()                            {}
func (*leaderOnly) HandOver()                        {}
func (*leaderOnly) Enter(context.Context) error      { return nil }
func (*leaderOnly) AwaitEntry(context.Context) error { return nil }
func (*leaderOnly) Waits() bool                      { return false }
func (*leaderOnly) unsure() bool                     { return false }

func (*leaderOnly) BeforeLead(uint64, *machine.Machine) func() bool     { return nil }
func (*leaderOnly) Lease(uint64, *machine.Machine) time.Duration        { return 0 }
func (*leaderOnly) Applied(*machine.Machine, []engine.Entry, bool) bool { return false }
func (*leaderOnly) IsNew(cmd []byte) bool                               { return cmd == nil }
func (*leaderOnly) Leave(s *replica.Replica)                            { s.EndSession() }

func (m *leaderOnly) Session() machine.SessionID                      { return m.id }
func (*leaderOnly) NewConsumer(s *replica.Replica) machine.ConsumerID { return s.NextConsumer() }
func (*leaderOnly) Lifetime(machine.ConsumerID) context.Context       { return context.Background() }
func (*leaderOnly) Holds(machine.ConsumerID, machine.Instant) bool    { return true }

func (*leaderOnly) Grouping() machine.Grouping                { return machine.Grouping{} }
func (*leaderOnly) Ascertain(look func() error) error         { return look() }
func (*leaderOnly) confirmRoutes(uint64)                      {}
func (*leaderOnly) AwaitRoutes(context.Context, uint64) error { return nil }

func (*leaderOnly) Scarce() bool    { return false }
func (*leaderOnly) Degraded() error { return nil }
func (*leaderOnly) Foresee(int64)   {}

func (*leaderOnly) Report(*backend.Stats, machine.Instant)          {}
func (*leaderOnly) GroupOf(*replica.Replica) (leader, group uint64) { return 0, 0 }
func (*leaderOnly) Traits() backend.Traits                          { return backend.Traits{} }
func (*leaderOnly) Files() *local.Engine                            { return nil }

func (m *leaderOnly) Health() backend.Health {
	var r engine.Report
	if monitor, ok := m.p.engine.(engine.Monitor); ok {
		r = monitor.Report()
	}
	return backend.Health{
		Live: true, Ready: r.NotReady == "", SafeToStop: r.NotSafeToStop == "", WhyNotReady: r.NotReady, WhyNotSafe: r.NotSafeToStop,
	}
}

func (*leaderOnly) UnlessDegraded(ctx context.Context, wait func(context.Context) error) error {
	return wait(ctx)
}

// awaitServing fails only with ctx, since this node may lead later or never.
func (*leaderOnly) awaitServing(ctx context.Context, s *replica.Replica) error {
	if err := s.Serves(ctx); err != nil && ctx.Err() != nil {
		return err
	}
	return nil
}

// SetRules follows the first replica, and never raises the rules of that: a replica of an earlier release would stop at the command.
func (m *leaderOnly) SetRules(s *replica.Replica) {
	if want := m.p.First.Rules(); s != m.p.First && want > s.Rules() {
		s.SetRules(want)
	}
}

func (m *leaderOnly) Need(_ context.Context, f engine.Feature, field string) error {
	if f == engine.FeatureAnyNode || slices.Contains(m.p.First.Features(), f) {
		return nil
	}
	return cannotStart(f, field)
}

func cannotStart(f engine.Feature, field string) error {
	return engine.Invalid(field, "needs the feature %s, which this Engine cannot start; use a newer module replicate", f)
}
