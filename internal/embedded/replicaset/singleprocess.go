package replicaset

import (
	"cmp"
	"context"
	"io"
	"time"

	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/backend"
	"github.com/boursemq/bourse/internal/embedded/replica"
	"github.com/boursemq/bourse/internal/localengine"
	"github.com/boursemq/bourse/internal/logapi"
	"github.com/boursemq/bourse/internal/logging"
	"github.com/boursemq/bourse/internal/machine"
	"github.com/boursemq/bourse/internal/model"
	"github.com/boursemq/bourse/internal/topology"
)

// singleProcess is the mode of one process on the local engine. It leads every replica from the start until its log fails.
type singleProcess struct {
	modeBase
	engine   *localengine.Engine
	handover bucketHandover
}

func (*singleProcess) Alone() bool                                { return true }
func (*singleProcess) KnowsTime(uint64) bool                      { return true }
func (*singleProcess) AnyNode() bool                              { return false }
func (*singleProcess) SyncsFirst() bool                           { return false }
func (*singleProcess) AwaitReadyUnlessFull(context.Context) error { return nil }
func (*singleProcess) AwaitReady(context.Context) error           { return nil }
func (*singleProcess) Joining() bool                              { return false }
func (*singleProcess) mayBeStale() bool                           { return false }
func (*singleProcess) Stalled(uint64) (is, can bool)              { return false, false }
func (*singleProcess) LowOnSpace() bool                           { return false }
func (*singleProcess) DiskFullErr() error                         { return nil }
func (*singleProcess) unconfirmedErr() error                      { return nil }
func (*singleProcess) LimitClose(context.Context) func() bool     { return func() bool { return false } }

func (*singleProcess) BeforeLead(uint64, *machine.Machine) func() bool     { return nil }
func (*singleProcess) Lease(uint64, *machine.Machine) time.Duration        { return 0 }
func (*singleProcess) Applied(*machine.Machine, []logapi.Entry, bool) bool { return false }
func (*singleProcess) IsNew(cmd []byte) bool                               { return cmd == nil }
func (m *singleProcess) WallCorrection() model.Instant                     { return m.env.Clock.Correction() }

func (m *singleProcess) Session() model.SessionID { return m.id }
func (*singleProcess) NewConsumer(r *replica.Replica) model.ConsumerID {
	return r.Leader.NextConsumerID()
}
func (*singleProcess) OutageEnded() model.Instant                        { return 0 }
func (*singleProcess) NodeSession() uint32                               { return 0 }
func (*singleProcess) SessionContext(model.ConsumerID) context.Context   { return context.Background() }
func (*singleProcess) OwnsDelivery(model.ConsumerID, model.Instant) bool { return true }

func (*singleProcess) Grouping() topology.Grouping                              { return topology.Grouping{} }
func (*singleProcess) LookUpCurrent(_ context.Context, look func() error) error { return look() }
func (*singleProcess) confirmRoutes(uint64)                                     {}
func (*singleProcess) AwaitRoutes(context.Context, uint64) error                { return nil }
func (*singleProcess) AddQueueStats(*replica.Replica, *backend.QueueStats)      {}

func (*singleProcess) UnlessDiskFull(ctx context.Context, wait func(context.Context) error) error {
	return wait(ctx)
}

func (m *singleProcess) start() {
	m.logEmptyStart()
	if m.engine.TakeWaiver() {
		m.env.Suspects.Probation.Waive()
	}
	if m.env.Ownership != nil {
		m.handover.offer(m.set, m.engine)
	}
}

func (m *singleProcess) stop() { m.handover.withdraw() }

// awaitServing waits, because otherwise a publish could come before the command that sets the machine's clock.
func (*singleProcess) awaitServing(ctx context.Context, r *replica.Replica) error {
	return r.Leader.AwaitServing(ctx)
}

func (m *singleProcess) SetRules(r *replica.Replica) {
	m.skipLostNumbers(r)
	r.Leader.SetRules(machine.RulesLatest)
}

func (m *singleProcess) Leave(r *replica.Replica) {
	r.Leader.EndSession()
	if r == m.set.First && m.set.needsWaiver() {
		m.engine.LeaveWaiver()
	}
}

func (*singleProcess) Need(context.Context, engine.Feature, string) error { return nil }

func (m *singleProcess) ExpectCheckpointGrowth(bytes int64) { m.engine.Store().Foresee(bytes) }

func (m *singleProcess) Backup(ctx context.Context, w io.Writer) error {
	return m.engine.Backup(ctx, w)
}

func (m *singleProcess) Compact(ctx context.Context) error {
	if err := ctx.Err(); err != nil {
		return err
	}
	return m.engine.Compact(ctx)
}

func (m *singleProcess) AddStats(stats *backend.Stats, _ model.Instant) {
	if log := m.engine.Logger(); log != m.env.Log {
		stats.LogDropped = logging.Dropped(log)
	}
	store := m.engine.Store().Stats()
	stats.Storage = m.engine.Stats()
	if uploader := m.engine.Offsite(); uploader != nil {
		stats.Offsite = uploader.Stats()
	}
	stats.Memory.Cached += store.Cached
	stats.Memory.ReadAhead = store.Ahead
}

// Traits says that calls may wait for the network if confirms wait for a bucket.
func (m *singleProcess) Traits() backend.Traits {
	uploader, o := m.engine.Offsite(), m.env.Ownership
	return backend.Traits{Waits: uploader != nil && uploader.Waits(), Replaceable: o != nil, Standby: o.Replaced()}
}

// HandOver bounds the time for which a shutdown waits for a bucket.
func (m *singleProcess) HandOver() {
	if uploader := m.engine.Offsite(); uploader != nil {
		uploader.Hurry()
	}
}

func (m *singleProcess) Health() backend.Health {
	failed := !m.set.First.Leader.Elected() || m.engine.Failed() // first, because a broker is replaced before its log fails for that
	var why string
	var replaced, live bool
	if uploader := m.engine.Offsite(); uploader != nil {
		why, replaced, live = uploader.Health()
	}
	if replaced || failed {
		why = cmp.Or(why, "the log has failed: check the disk, then restart the process")
		return backend.Health{Live: replaced && live, SafeToStop: true, WhyNotReady: why}
	}
	return m.health(logapi.Report{}, why)
}
