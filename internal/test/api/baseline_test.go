package api_test

// Goal: no broker takes a call under rules below machine.RulesBaseline, and only later features have a gate. Method: a node in a synctest
// bubble whose members agree to no feature, as if one of them were dead. Its log can lose the command that raises the rules.

import (
	"context"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/direct"
	"github.com/boursemq/bourse/internal/logapi"
	"github.com/boursemq/bourse/internal/machine"
	"github.com/boursemq/bourse/internal/model"
	"github.com/boursemq/bourse/internal/test/brokertest"
	"github.com/boursemq/bourse/internal/test/enginetest"
	"github.com/boursemq/bourse/internal/test/inspect"
	"github.com/boursemq/bourse/internal/test/tagged"
	"github.com/boursemq/bourse/storage"
)

// disagreeingNode is a node whose fellow member 2 agrees to no feature.
type disagreeingNode struct {
	*enginetest.Member
	losesRules atomic.Bool
	replicas   []direct.Replica
}

func newDisagreeingNode(t *testing.T) *disagreeingNode {
	return &disagreeingNode{Member: enginetest.NewMember(brokertest.OnFS(t, new(storage.MemFS)))}
}

func (*disagreeingNode) Agree() []engine.Feature         { return nil }
func (*disagreeingNode) Lacking(engine.Feature) []uint64 { return []uint64{2} }

func (n *disagreeingNode) Open(ctx context.Context, group uint64, m logapi.Machine) (logapi.Log, error) {
	n.replicas = append(n.replicas, direct.ReplicaOf(m))
	return n.Member.Open(ctx, group, losingRules{m, &n.losesRules})
}

// losingRules skips each CmdRules while loses is true.
type losingRules struct {
	logapi.Machine
	loses *atomic.Bool
}

func (m losingRules) Apply(bodies logapi.Bodies, entries []logapi.Entry) {
	for i := range entries {
		if !m.loses.Load() || model.CommandKind(entries[i].Cmd[0]) != model.CmdRules {
			m.Machine.Apply(bodies, entries[i:i+1])
		}
	}
}

func TestNoCallIsTakenBelowTheBaseline(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		node := newDisagreeingNode(t)
		node.losesRules.Store(true)
		b, err := bourse.NewBroker(t.Context(), brokertest.Defaults(bourse.Options{Engine: node})) // brokertest.Open would wait
		require.NoError(t, err)
		defer b.Close()
		m := bourse.Message{RoutingKey: bourse.ParkingQueue}
		calls := []struct {
			name string
			call func(context.Context) error
		}{
			{"Declare", func(ctx context.Context) error { return b.Declare(ctx, bourse.Queue{Name: "q"}) }},
			{"Publish", func(ctx context.Context) error { return b.Publish(ctx, m) }},
			{"PublishAtomic", func(ctx context.Context) error { return b.PublishAtomic(ctx, []bourse.Message{m}) }},
			{"Get", func(ctx context.Context) error {
				_, err := b.Get(ctx, bourse.ParkingQueue)
				return err
			}},
			{"Jobs", func(ctx context.Context) error {
				_, err := b.Jobs(ctx, bourse.JobQuery{})
				return err
			}},
			{"Pause", func(ctx context.Context) error { return b.Pause(ctx, "q") }},
			{"Declare a schedule", func(ctx context.Context) error {
				return b.Declare(ctx, bourse.Schedule{Name: "s", Every: time.Hour, Message: m})
			}},
			{"PauseSchedule", func(ctx context.Context) error { return b.PauseSchedule(ctx, "s") }},
		}
		for _, c := range calls {
			ctx, cancel := context.WithTimeout(t.Context(), 3*time.Second)
			assert.ErrorIs(t, c.call(ctx), bourse.ErrNoQuorum, c.name)
			cancel()
		}

		node.losesRules.Store(false)
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		for _, c := range calls {
			assert.NoError(t, c.call(ctx), c.name)
		}
		require.Equal(t, engine.Features()[:machine.RulesBaseline+1], node.replicas[0].Features())
	})
}

// separateLogs gives each queue of a node a Raft group.
type separateLogs struct{ *disagreeingNode }

func (separateLogs) Placement() logapi.Placement { return logapi.ShardPerQueue }

func TestASettingAboveTheBaselineHasAGate(t *testing.T) {
	tagged.Concurrency(t)
	synctest.Test(t, func(t *testing.T) {
		node := newDisagreeingNode(t)
		b := brokertest.Open(t, bourse.Options{Engine: separateLogs{node}}, bourse.JobQueue("q"))
		q, _ := inspect.Queue(t, b, "q")
		require.Zero(t, q.Concurrency, "JobQueue goes without it")
		require.NotZero(t, q.History.Window)
		require.ErrorIs(t, b.Declare(t.Context(), bourse.Queue{Name: "other", Concurrency: 9}), bourse.ErrOldMember)

		brokertest.Elapse(time.Second)
		require.Greater(t, len(node.replicas), 1)
		for _, r := range node.replicas {
			require.Equal(t, engine.Features()[:machine.RulesBaseline+1], r.Features())
		}
	})
}
