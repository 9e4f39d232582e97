package consumer

import (
	"context"
	"log/slog"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/backend"
	"github.com/boursemq/bourse/internal/clock"
	"github.com/boursemq/bourse/internal/embedded/brokerenv"
	"github.com/boursemq/bourse/internal/embedded/commandlog"
	"github.com/boursemq/bourse/internal/embedded/replicastate"
	"github.com/boursemq/bourse/internal/localengine"
	"github.com/boursemq/bourse/internal/logapi"
	"github.com/boursemq/bourse/internal/machine"
	"github.com/boursemq/bourse/internal/model"
	"github.com/boursemq/bourse/internal/payload"
)

// The tests of this package run consumers on a real machine with one queue. Its log is in memory, so a command is applied before its
// proposal returns.

var testQueue = model.QueueDef{ID: 7, Settings: model.Settings{Name: "q", AckDeadline: time.Minute}.WithDefaults()}

// testSession is the first session that a machine opens.
const testSession = 1

// testReplica is the least that a Set needs of a replica and of a cluster.
type testReplica struct {
	Replica
	logapi.Machine
	env    *brokerenv.Env
	log    *commandlog.Log
	state  *replicastate.State
	set    *Set
	feeds  *Feeds
	lastID model.ConsumerID
}

// newTestReplica returns a replica whose log is not open yet.
func newTestReplica() *testReplica {
	r := &testReplica{env: &brokerenv.Env{Clock: clock.New(nil, nil), Log: slog.New(slog.DiscardHandler)}, lastID: testSession << 32}
	r.env.Bodies.Init(1 << 20)
	r.log = commandlog.New(r.env, nil, 2, commandlog.Transient)
	r.state = replicastate.New(r.env, machine.NewQueueMachine(testQueue, 1))
	r.set = NewSet(Config{Env: r.env, Cluster: r, Log: r.log, State: r.state, Replica: r})
	r.feeds = NewFeeds(r.env, r.log, r.state)
	return r
}

// openTestReplica returns a replica with an open session and with these messages in its queue.
func openTestReplica(t *testing.T, bodies ...string) *testReplica {
	r := newTestReplica()
	r.log.Open(localengine.NewMemoryLog(r, nil))
	require.NoError(t, r.log.Post(func(dst []byte, at model.Instant) []byte {
		return machine.AppendOpenWithClock(dst, at, false, machine.Clock{}, machine.Clock{})
	}))
	r.publish(t, bodies...)
	return r
}

func (r *testReplica) Apply(bodies logapi.Bodies, entries []logapi.Entry) {
	r.state.Lock()
	defer r.state.Unlock()
	for i := range entries {
		res, effects := r.state.MachineLocked().Apply(entries[i].Ref, entries[i].Cmd, nil)
		entries[i].Answer = res.Answer
		if res.Kept > 0 {
			bodies.Keep(entries[i].Ref, res.Kept)
		}
		for j := range effects {
			if e := &effects[j]; e.Kind.ForConsumer() && !r.set.DispatchLocked(e) {
				r.feeds.AddLocked(e)
			}
		}
	}
	r.set.FlushLocked()
	r.set.NotifyDrainedLocked()
}

func (r *testReplica) NewConsumerID() model.ConsumerID {
	r.lastID++
	return r.lastID
}

func (r *testReplica) InboxHas(_ context.Context, queue model.QueueID, _ string) (bool, error) {
	if !r.state.InQueue(queue, func(*machine.Queue) {}) {
		return false, engine.ErrQueueGone
	}
	return false, nil
}

func (*testReplica) AwaitServing(context.Context) error                { return nil }
func (*testReplica) PaceFor(context.Context, int32)                    {}
func (*testReplica) FinishSteps(context.Context, model.QueueID)        {}
func (*testReplica) ResetTimerLocked()                                 {}
func (*testReplica) SessionContext(model.ConsumerID) context.Context   { return context.Background() }
func (*testReplica) OwnsDelivery(model.ConsumerID, model.Instant) bool { return true }

func (*testReplica) UnlessDiskFull(ctx context.Context, wait func(context.Context) error) error {
	return wait(ctx)
}

func (r *testReplica) publish(t *testing.T, bodies ...string) {
	for _, body := range bodies {
		require.NoError(t, r.log.Post(func(dst []byte, at model.Instant) []byte {
			dst = model.AppendTargets(model.AppendHeader(dst, model.CmdEnqueue, at), []model.QueueID{testQueue.ID})
			return model.AppendMessage(dst, &model.Message{Body: []byte(body)}, model.MessageID{}, nil)
		}))
	}
}

func (r *testReplica) attach(t *testing.T, prefetch int32) *Consumer {
	c, err := r.set.Attach(t.Context(), testQueue, backend.AttachOptions{Prefetch: prefetch}, backend.Signal(nil))
	require.NoError(t, err)
	return c
}

// counts returns how many messages of the queue are ready, and how many are unacked.
func (r *testReplica) counts() (counts [2]int) {
	r.state.InQueue(testQueue.ID, func(q *machine.Queue) { counts = [2]int{q.Stats().Ready, q.Stats().Unacked} })
	return counts
}

// take takes and reads up to limit deliveries, and returns them with their bodies joined.
func take(t *testing.T, c *Consumer, limit int) (ds []backend.Delivery, bodies string) {
	ds, err := c.Take(nil, limit)
	require.NoError(t, err)
	for i := range ds {
		var m model.Message
		_, err := c.Read(&ds[i], new(payload.Slab), &m)
		require.NoError(t, err)
		bodies += string(m.Body)
	}
	return ds, bodies
}
