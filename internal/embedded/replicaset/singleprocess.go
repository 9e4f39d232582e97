package replicaset

import (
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

// single is the mode of one process on the local engine. It leads everything from the start until its log fails.
type single struct {
	leaderOnly
	engine *localengine.Engine
}

func (*single) Alone() bool { return true }

// awaitServing waits, or a publish could come before the command that sets the time.
func (*single) awaitServing(ctx context.Context, r *replica.Replica) error {
	return r.Leader.AwaitServing(ctx)
}

func (*single) SetRules(r *replica.Replica) { r.Leader.SetRules(machine.RulesLatest) }

// Leave returns to the first rules, so that an earlier release can open a directory after a clean shutdown. It does not while
// those rules would delete dead letters.
func (*single) Leave(r *replica.Replica) {
	r.Leader.EndSession()
	owes := false
	r.State.Look(func(state *machine.Machine) { owes = state.KeptForDeadLetters() })
	if !owes {
		r.Leader.SetRules(machine.RulesFirst)
	}
}

func (*single) Need(context.Context, engine.Feature, string) error { return nil }

func (m *single) ExpectCheckpointGrowth(bytes int64) { m.engine.Store().Foresee(bytes) }

func (m *single) Backup(ctx context.Context, w io.Writer) error { return m.engine.Backup(ctx, w) }

func (m *single) Compact(ctx context.Context) error {
	if err := ctx.Err(); err != nil {
		return err
	}
	return m.engine.Compact(ctx)
}

func (m *single) Report(stats *backend.Stats, _ model.Instant) {
	if log := m.engine.Logger(); log != m.env.Log {
		stats.LogDropped = logging.Dropped(log)
	}
	store := m.engine.Store().Stats()
	stats.Storage = m.engine.Stats()
	stats.Memory.Cached = store.Cached
	stats.Memory.ReadAhead = store.Ahead
}

func (m *single) Health() backend.Health {
	if !m.p.First.Leader.Elected() {
		return backend.Health{SafeToStop: true, WhyNotReady: "the log has failed: check the disk, then restart the process"}
	}
	return m.leaderOnly.Health()
}
