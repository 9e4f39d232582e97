package replicaset

import (
	"cmp"
	"context"
	"io"

	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/backend"
	"github.com/boursemq/bourse/internal/embedded/replica"
	"github.com/boursemq/bourse/internal/localengine"
	"github.com/boursemq/bourse/internal/logging"
	"github.com/boursemq/bourse/internal/machine"
	"github.com/boursemq/bourse/internal/model"
)

// singleProcess is the mode of one process on the local engine. It leads every replica from the start until its log fails.
type singleProcess struct {
	leaderOnly
	engine   *localengine.Engine
	handover bucketHandover
}

func (*singleProcess) Alone() bool { return true }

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
	h := m.leaderOnly.Health()
	h.WhyNotReady = cmp.Or(h.WhyNotReady, why)
	h.Ready = h.WhyNotReady == ""
	return h
}
