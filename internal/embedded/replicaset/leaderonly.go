package replicaset

import (
	"context"
	"time"

	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/backend"
	"github.com/boursemq/bourse/internal/diskhealth"
	"github.com/boursemq/bourse/internal/embedded/replica"
	"github.com/boursemq/bourse/internal/logapi"
	"github.com/boursemq/bourse/internal/machine"
	"github.com/boursemq/bourse/internal/model"
	"github.com/boursemq/bourse/internal/topology"
)

// leaderOnly is the mode in which only a queue's leader takes calls for it, and consumers end when the leader changes. On its own it serves
// only the engines of tests. The other modes embed it for its defaults.
type leaderOnly struct {
	env *replica.Env
	set *Set
	id  model.SessionID
}

func (*leaderOnly) Alone() bool                                { return false }
func (*leaderOnly) KnowsTime(uint64) bool                      { return true }
func (*leaderOnly) AnyNode() bool                              { return false }
func (*leaderOnly) SyncsFirst() bool                           { return false }
func (*leaderOnly) start()                                     {}
func (*leaderOnly) stop()                                      {}
func (*leaderOnly) HandOver()                                  {}
func (*leaderOnly) AwaitReadyUnlessFull(context.Context) error { return nil }
func (*leaderOnly) AwaitReady(context.Context) error           { return nil }
func (*leaderOnly) Joining() bool                              { return false }
func (*leaderOnly) mayBeStale() bool                           { return false }

func (*leaderOnly) BeforeLead(uint64, *machine.Machine) func() bool     { return nil }
func (*leaderOnly) Lease(uint64, *machine.Machine) time.Duration        { return 0 }
func (*leaderOnly) Applied(*machine.Machine, []logapi.Entry, bool) bool { return false }
func (*leaderOnly) IsNew(cmd []byte) bool                               { return cmd == nil }
func (*leaderOnly) Leave(r *replica.Replica)                            { r.Leader.EndSession() }

func (m *leaderOnly) Session() model.SessionID                        { return m.id }
func (*leaderOnly) NewConsumer(r *replica.Replica) model.ConsumerID   { return r.Leader.NextConsumerID() }
func (*leaderOnly) OutageEnded() model.Instant                        { return 0 }
func (*leaderOnly) NodeSession() uint32                               { return 0 }
func (*leaderOnly) SessionContext(model.ConsumerID) context.Context   { return context.Background() }
func (*leaderOnly) OwnsDelivery(model.ConsumerID, model.Instant) bool { return true }

func (*leaderOnly) Grouping() topology.Grouping                              { return topology.Grouping{} }
func (*leaderOnly) LookUpCurrent(_ context.Context, look func() error) error { return look() }
func (*leaderOnly) confirmRoutes(uint64)                                     {}
func (*leaderOnly) AwaitRoutes(context.Context, uint64) error                { return nil }

func (*leaderOnly) LowOnSpace() bool             { return false }
func (*leaderOnly) DiskFullErr() error           { return nil }
func (*leaderOnly) ExpectCheckpointGrowth(int64) {}

func (*leaderOnly) AddStats(*backend.Stats, model.Instant)              {}
func (*leaderOnly) AddQueueStats(*replica.Replica, *backend.QueueStats) {}
func (*leaderOnly) Traits() backend.Traits                              { return backend.Traits{} }

func (*leaderOnly) unconfirmedErr() error                  { return nil }
func (*leaderOnly) LimitClose(context.Context) func() bool { return func() bool { return false } }

func (m *leaderOnly) WallCorrection() model.Instant { return m.env.Clock.Correction() }

func (m *leaderOnly) Health() backend.Health {
	var r logapi.Report
	if m.set.Node != nil {
		r = m.set.Node.Report()
	}
	disk := m.env.Disk.Status().State
	if disk.Unusable() && r.Members == nil { // the report of a node names the node
		r.NotReady = "the disk " + disk.Summary()
	}
	return backend.Health{
		Live: disk != diskhealth.Hung, Ready: r.NotReady == "", SafeToStop: r.NotSafeToStop == "",
		WhyNotReady: r.NotReady, WhyNotSafe: r.NotSafeToStop,
	}
}

func (*leaderOnly) UnlessDiskFull(ctx context.Context, wait func(context.Context) error) error {
	return wait(ctx)
}

// awaitServing returns only the error of ctx, since this node may become the leader later or never.
func (*leaderOnly) awaitServing(ctx context.Context, r *replica.Replica) error {
	if err := r.Leader.AwaitServing(ctx); err != nil && ctx.Err() != nil {
		return err
	}
	return nil
}

func (*leaderOnly) SetRules(r *replica.Replica) {
	if r.State.Rules() < machine.RulesBaseline {
		r.Leader.SetRules(machine.RulesBaseline)
	}
}

func (*leaderOnly) Need(_ context.Context, f engine.Feature, field string) error {
	return cannotStart(f, field)
}

func cannotStart(f engine.Feature, field string) error {
	return engine.Invalid(field, "needs the feature %s, which this Engine cannot start; use Options.Dir, or a newer module replicate", f)
}
