package bourse

import (
	"context"

	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/backend"
	"github.com/boursemq/bourse/internal/local"
	"github.com/boursemq/bourse/internal/logging"
	"github.com/boursemq/bourse/internal/machine"
)

// single is the mode of one process on the local engine. It is the leader of everything, from the start and until its log fails.
type single struct {
	leaderOnly
	engine *local.Engine
}

func (*single) alone() bool { return true }

// awaitServing waits, or a publish could come before the command that sets the time.
func (*single) awaitServing(ctx context.Context, s *shard) error { return s.serves(ctx) }

func (*single) setRules(s *shard) { s.setRules(machine.RulesLatest) }

// leave returns to the first rules, so that an earlier release can open a directory that was closed in good order.
func (*single) leave(s *shard) {
	s.endSession()
	s.setRules(machine.RulesFirst)
}

func (*single) need(context.Context, engine.Feature, string) error { return nil }

func (m *single) foresee(bytes int64) { m.engine.Store().Foresee(bytes) }

func (m *single) files() *local.Engine { return m.engine }

func (m *single) report(stats *backend.Stats, _ instant) {
	if log := m.engine.Logger(); log != m.b.log {
		stats.LogDropped = logging.Dropped(log)
	}
	store := m.engine.Store().Stats()
	stats.Storage, stats.Memory.Cached, stats.Memory.ReadAhead = m.engine.Stats(), store.Cached, store.Ahead
}

func (m *single) health() backend.Health {
	if !m.p.first.isLeader() {
		return backend.Health{SafeToStop: true, WhyNotReady: "the log has failed: check the disk, then restart the process"}
	}
	return m.leaderOnly.health()
}
