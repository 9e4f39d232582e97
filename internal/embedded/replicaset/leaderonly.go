package replicaset

import (
	"context"
	"time"

	"github.com/boursemq/bourse/internal/backend"
	"github.com/boursemq/bourse/internal/embedded/replica"
	"github.com/boursemq/bourse/internal/logapi"
	"github.com/boursemq/bourse/internal/machine"
	"github.com/boursemq/bourse/internal/model"
	"github.com/boursemq/bourse/internal/topology"
)

// leaderOnly has the answers of a single process to the questions that only matter in a cluster.
type leaderOnly struct{ modeBase }

func (*leaderOnly) KnowsTime(uint64) bool                      { return true }
func (*leaderOnly) AnyNode() bool                              { return false }
func (*leaderOnly) SyncsFirst() bool                           { return false }
func (*leaderOnly) AwaitReadyUnlessFull(context.Context) error { return nil }
func (*leaderOnly) AwaitReady(context.Context) error           { return nil }
func (*leaderOnly) Joining() bool                              { return false }
func (*leaderOnly) mayBeStale() bool                           { return false }
func (*leaderOnly) Stalled(uint64) (is, can bool)              { return false, false }
func (*leaderOnly) LowOnSpace() bool                           { return false }
func (*leaderOnly) DiskFullErr() error                         { return nil }
func (*leaderOnly) unconfirmedErr() error                      { return nil }
func (*leaderOnly) LimitClose(context.Context) func() bool     { return func() bool { return false } }

func (*leaderOnly) BeforeLead(uint64, *machine.Machine) func() bool     { return nil }
func (*leaderOnly) Lease(uint64, *machine.Machine) time.Duration        { return 0 }
func (*leaderOnly) Applied(*machine.Machine, []logapi.Entry, bool) bool { return false }
func (*leaderOnly) IsNew(cmd []byte) bool                               { return cmd == nil }
func (m *leaderOnly) WallCorrection() model.Instant                     { return m.env.Clock.Correction() }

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
func (*leaderOnly) AddQueueStats(*replica.Replica, *backend.QueueStats)      {}

func (*leaderOnly) UnlessDiskFull(ctx context.Context, wait func(context.Context) error) error {
	return wait(ctx)
}

func (m *leaderOnly) Health() backend.Health { return m.health(logapi.Report{}, "") }
