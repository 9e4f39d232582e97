package api_test

import (
	"context"
	"fmt"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/internal/embedded/commandlog"
	"github.com/boursemq/bourse/internal/logapi"
	"github.com/boursemq/bourse/internal/machine"
	"github.com/boursemq/bourse/internal/model"
	"github.com/boursemq/bourse/internal/test/brokertest"
	"github.com/boursemq/bourse/internal/test/inspect"
	"github.com/boursemq/bourse/internal/test/testenv"
	"github.com/boursemq/bourse/internal/topology"
	"github.com/boursemq/bourse/storage"
)

// Goal: a broker behaves the same with a log for each queue as with one log for all. Method: the local engine, which can hold many logs,
// is wrapped to report the placement ShardPerQueue.

type perQueue struct{ bourse.Engine }

func (perQueue) Placement() logapi.Placement { return logapi.ShardPerQueue }

func TestShardPerQueue(t *testing.T) {
	ctx := context.Background()
	fs := &storage.MemFS{}
	open := func() *bourse.Broker {
		e, err := bourse.NewLocalEngine("data", bourse.LocalOptions{FS: fs, SegmentBytes: 64 << 10, CheckpointBytes: 64 << 10})
		require.NoError(t, err)
		b, err := bourse.NewBroker(ctx, bourse.Options{Engine: perQueue{e}})
		require.NoError(t, err)
		return b
	}
	b := open()
	require.NoError(t, b.Declare(ctx,
		bourse.Exchange{Name: "all", Kind: bourse.Fanout}, bourse.Exchange{Name: "dead", Kind: bourse.Fanout},
		bourse.Queue{Name: "a", DeadLetter: bourse.DeadLetter{Exchange: "dead"}}, bourse.Queue{Name: "b"}, bourse.Queue{Name: "dlq"},
		bourse.Binding{Exchange: "all", Queue: "a"}, bourse.Binding{Exchange: "all", Queue: "b"},
		bourse.Binding{Exchange: "dead", Queue: "dlq"}))
	require.NoError(t, b.CheckContext(ctx, bourse.Exchange{Name: "all", Kind: bourse.Fanout}, bourse.Queue{Name: "b"},
		bourse.Binding{Exchange: "all", Queue: "b"}))
	require.ErrorIs(t, b.CheckContext(ctx, bourse.Queue{Name: "c"}), bourse.ErrNotFound)
	require.ErrorIs(t, b.CheckContext(ctx, bourse.Exchange{Name: "c"}), bourse.ErrNoExchange)
	require.ErrorIs(t, b.CheckContext(ctx, bourse.Queue{Name: "b", Priorities: 2}), bourse.ErrPrecondition)
	require.ErrorIs(t, b.CheckContext(ctx, bourse.Binding{Exchange: "all", Queue: "dlq"}), bourse.ErrNotFound)
	const n = 200
	for i := range n {
		require.NoError(t, b.Publish(ctx, bourse.Message{Exchange: "all", Body: fmt.Appendf(nil, "m%d", i)}))
	}
	for _, q := range []string{"a", "b"} {
		s, err := b.Subscribe(ctx, q, bourse.SubscribeOptions{Prefetch: 7})
		require.NoError(t, err)
		for i := range n / 2 {
			d, err := s.Next(ctx)
			require.NoError(t, err)
			require.Equal(t, fmt.Sprintf("m%d", i), string(d.Body))
			if q == "a" && i == 0 {
				require.NoError(t, d.Reject("bad"))
			} else {
				require.NoError(t, d.AckSync(ctx))
			}
		}
		require.NoError(t, s.Close())
	}
	dlq, err := b.Subscribe(ctx, "dlq", bourse.SubscribeOptions{})
	require.NoError(t, err)
	d, err := dlq.Next(ctx)
	require.NoError(t, err)
	require.Equal(t, "m0", string(d.Body))
	require.Equal(t, "a", d.Deaths[0].Queue)
	require.NoError(t, d.AckSync(ctx))
	require.NoError(t, b.Delete(ctx, bourse.Queue{Name: "b"}))
	require.ErrorIs(t, b.DeleteIf(ctx, bourse.DeleteOnly{IfEmpty: true}, bourse.Queue{Name: "a"}), bourse.ErrNotEmpty)
	require.NoError(t, b.Close())

	b = open()
	_, ok := inspect.QueueStats(t, b, "b")
	require.False(t, ok)
	s, err := b.Subscribe(ctx, "a", bourse.SubscribeOptions{})
	require.NoError(t, err)
	for i := n / 2; i < n; i++ {
		d, err := s.Next(ctx)
		require.NoError(t, err)
		require.Equal(t, fmt.Sprintf("m%d", i), string(d.Body))
		require.Equal(t, 0, d.Failures)
		require.NoError(t, d.Ack())
	}
	require.NoError(t, b.Close())
}

// With a log for each queue, Replay copies a dead letter and then removes the original.
func TestShardPerQueueReplay(t *testing.T) { synctest.Test(t, testShardPerQueueReplay) }

func testShardPerQueueReplay(t *testing.T) {
	ctx := context.Background()
	e, err := bourse.NewLocalEngine("data", bourse.LocalOptions{FS: &storage.MemFS{}})
	require.NoError(t, err)
	b, err := bourse.NewBroker(ctx, bourse.Options{Engine: perQueue{e}})
	require.NoError(t, err)
	require.NoError(t, b.Declare(ctx, bourse.Queue{Name: "q"}, bourse.Queue{Name: "gone"}))
	parked, err := b.Subscribe(ctx, bourse.ParkingQueue, bourse.SubscribeOptions{})
	require.NoError(t, err)
	for _, q := range []string{"q", "gone", "q"} {
		require.NoError(t, b.Publish(ctx, bourse.Message{RoutingKey: q, Body: []byte(q)}))
		d, err := b.Get(ctx, q)
		require.NoError(t, err)
		require.NoError(t, d.Reject("no"))
		_, err = parked.Next(ctx)
		require.NoError(t, err)
		testenv.Until(t, func() bool { s, _ := inspect.QueueStats(t, b, q); return s.Dying == 0 },
			"the original is removed after its copy is parked")
	}
	require.NoError(t, parked.Close())
	require.NoError(t, b.Delete(ctx, bourse.Queue{Name: "gone"}))
	done, err := b.Replay(ctx, bourse.ParkingQueue, bourse.ReplayOptions{})
	require.NoError(t, err)
	require.Equal(t, []int{2, 0, 1}, []int{done.Moved, done.Skipped, done.Failed})
	require.ErrorIs(t, done.Failures[0].Err, bourse.ErrQueueGone)
	for queue, want := range map[string]int{"q": 2, bourse.ParkingQueue: 1} {
		n := 0
		for m, err := range b.Browse(ctx, queue, bourse.BrowseOptions{}) {
			require.NoError(t, err)
			require.Equal(t, []any{bourse.StateReady, 0, bourse.ReasonRejected}, []any{m.State, m.Failures, m.Deaths[0].Reason})
			n++
		}
		require.Equal(t, want, n, queue)
		s, _ := inspect.QueueStats(t, b, queue)
		require.Equal(t, want, s.Ready)
	}
	require.NoError(t, b.Close())
}

// elsewhere is an engine in which another node leads the logs numbered refused and above.
type elsewhere struct {
	perQueue
	refused uint64
}

func (e elsewhere) Open(ctx context.Context, logNumber uint64, m logapi.Machine) (logapi.Log, error) {
	log, err := e.perQueue.Open(ctx, logNumber, m)
	if logNumber >= e.refused {
		log = notLed{log}
	}
	return log, err
}

type notLed struct{ logapi.Log }

func (notLed) Propose(logapi.Proposal) error { return bourse.ErrNotLeader }

// If one queue has stored a message and another has not, the outcome is unknown.
func TestPublishToSomeOfItsQueues(t *testing.T) {
	ctx := context.Background()
	e, err := bourse.NewLocalEngine("data", bourse.LocalOptions{FS: new(storage.MemFS), SegmentBytes: 1 << 20})
	require.NoError(t, err)
	b, err := bourse.NewBroker(ctx, bourse.Options{Engine: elsewhere{perQueue{e}, topology.OwnLog(model.ParkingID + 2)}})
	require.NoError(t, err)
	require.NoError(t, b.Declare(ctx, bourse.Exchange{Name: "all", Kind: bourse.Fanout}, bourse.Queue{Name: "a"}, bourse.Queue{Name: "b"},
		bourse.Binding{Exchange: "all", Queue: "a"}, bourse.Binding{Exchange: "all", Queue: "b"}))
	err = b.Publish(ctx, bourse.Message{Exchange: "all"})
	require.ErrorIs(t, err, bourse.ErrUnknownOutcome)
	require.ErrorIs(t, err, bourse.ErrNotLeader)
	require.ErrorContains(t, err, `stored in 1 of 2 queues: queue "b"`)
	err = b.Publish(ctx, bourse.Message{RoutingKey: "b"})
	require.ErrorIs(t, err, bourse.ErrNotLeader)
	require.NotErrorIs(t, err, bourse.ErrUnknownOutcome)
	q, _ := inspect.QueueStats(t, b, "a")
	require.Equal(t, 1, q.Ready)
	require.NoError(t, b.Close())
}

// Length limits work with a log for each queue too.
func TestShardPerQueueLimits(t *testing.T) { synctest.Test(t, testShardPerQueueLimits) }

func testShardPerQueueLimits(t *testing.T) {
	ctx := context.Background()
	clock := &standingClock{make(chan func(), 10)}
	e, err := bourse.NewLocalEngine("data", bourse.LocalOptions{FS: new(storage.MemFS)})
	require.NoError(t, err)
	b, err := bourse.NewBroker(ctx, brokertest.Defaults(bourse.Options{Engine: perQueue{e}, Clock: clock}))
	require.NoError(t, err)
	defer func() { require.NoError(t, b.Close()) }()
	require.NoError(t, b.Declare(ctx,
		bourse.Exchange{Name: "all", Kind: bourse.Fanout}, bourse.Exchange{Name: "dead", Kind: bourse.Fanout}, bourse.Queue{Name: "free"},
		bourse.Queue{Name: "full", MaxMessages: 1}, bourse.Queue{Name: "wait", MaxMessages: 1, Overflow: bourse.Block},
		bourse.Queue{Name: "q", DeadLetter: bourse.DeadLetter{Exchange: "dead"}},
		bourse.Binding{Exchange: "all", Queue: "free"}, bourse.Binding{Exchange: "all", Queue: "full"},
		bourse.Binding{Exchange: "all", Queue: "wait"},
		bourse.Binding{Exchange: "dead", Queue: "free"}, bourse.Binding{Exchange: "dead", Queue: "full"}))
	ready := func(queue string) int {
		s, ok := inspect.QueueStats(t, b, queue)
		require.True(t, ok)
		return s.Ready
	}
	take := func(queue string) *bourse.Delivery {
		d, err := b.Get(ctx, queue)
		require.NoError(t, err)
		return d
	}

	// A publish is stored in the queues that have room, waits for one, and names the queue that refused it.
	require.NoError(t, b.Publish(ctx, bourse.Message{Exchange: "all"}))
	confirm := b.PublishAsync(ctx, bourse.Message{Exchange: "all"})
	for s, _ := inspect.QueueStats(t, b, "wait"); s.Waiting == 0; s, _ = inspect.QueueStats(t, b, "wait") {
	}
	require.NoError(t, take("wait").Ack())
	err = confirm.Wait(ctx)
	var rejected *bourse.RejectedError
	require.ErrorAs(t, err, &rejected)
	require.Equal(t, &bourse.RejectedError{Refusals: []bourse.Refusal{{Queue: "full", Err: bourse.ErrQueueFull}}, Stored: 2}, rejected)
	require.Equal(t, []int{2, 1, 1}, []int{ready("free"), ready("full"), ready("wait")})

	// A dead letter stays until all its targets have it, and reaches none of them twice.
	require.NoError(t, b.Publish(ctx, bourse.Message{RoutingKey: "q"}))
	require.NoError(t, take("q").Reject("no"))
	for range 3 {
		again := clock.wait()
		testenv.Until(t, func() bool { return ready("free") == 3 })
		s, _ := inspect.QueueStats(t, b, "q")
		require.Equal(t, 1, s.Dying)
		again()
	}
	again := clock.wait()
	require.NoError(t, take("full").Ack())
	again()
	for s, _ := inspect.QueueStats(t, b, "q"); s.Dying > 0; s, _ = inspect.QueueStats(t, b, "q") {
	}
	require.Equal(t, []int{3, 1}, []int{ready("free"), ready("full")})

	// Close ends a wait.
	confirm = b.PublishAsync(ctx, bourse.Message{RoutingKey: "wait"})
	for s, _ := inspect.QueueStats(t, b, "wait"); s.Waiting == 0; s, _ = inspect.QueueStats(t, b, "wait") {
	}
	require.NoError(t, b.Close())
	require.ErrorIs(t, confirm.Wait(ctx), bourse.ErrClosed)
}

// standingClock does not move. The test fires the forwarder's timers itself.
type standingClock struct{ timers chan func() }

func (c *standingClock) Now() time.Time { return time.Unix(1_700_000_000, 0) }

func (c *standingClock) AfterFunc(d time.Duration, f func()) (stop func() bool) {
	if d <= 32*time.Second {
		c.timers <- f
	}
	return func() bool { return true }
}

// wait returns when the forwarder has backed off. Calling the result makes it retry.
func (c *standingClock) wait() func() { return <-c.timers }

// Goal: an Update reaches the log of its queue. Method: with a log for each queue, the broker is interrupted between the metadata group and
// the queue's log, and then reopened.

// deaf is an engine whose queue logs refuse proposals while refuse is set, as if they had failed or another node led them.
type deaf struct {
	perQueue
	refuse *atomic.Value // of deafness
}

type deafness struct{ error }

func (e deaf) Open(ctx context.Context, logNumber uint64, m logapi.Machine) (logapi.Log, error) {
	log, err := e.perQueue.Open(ctx, logNumber, m)
	if logNumber > topology.OwnLog(model.ParkingID) {
		log = deafLog{log, e.refuse}
	}
	return log, err
}

type deafLog struct {
	logapi.Log
	refuse *atomic.Value
}

func (l deafLog) Propose(p logapi.Proposal) error {
	if r, _ := l.refuse.Load().(deafness); r.error != nil { // also from a goroutine of the broker
		return r.error
	}
	return l.Log.Propose(p)
}

func TestUpdateShardPerQueue(t *testing.T) { synctest.Test(t, testUpdateShardPerQueue) }

func testUpdateShardPerQueue(t *testing.T) {
	ctx := context.Background()
	fs := &storage.MemFS{}
	var refuse atomic.Value
	open := func() *bourse.Broker {
		e, err := bourse.NewLocalEngine("data", bourse.LocalOptions{FS: fs, SegmentBytes: 64 << 10, CheckpointBytes: 64 << 10})
		require.NoError(t, err)
		b, err := bourse.NewBroker(ctx, bourse.Options{Engine: deaf{perQueue{e}, &refuse}})
		require.NoError(t, err)
		return b
	}
	inForce := func(b *bourse.Broker) model.Settings {
		def, ok := nodeOf(b).Routes.Load().Queue("q")
		require.True(t, ok)
		s := nodeOf(b).Replicas.Of(def.ID)
		var settings model.Settings
		s.State.Look(func(m *machine.Machine) { settings = m.Queues[def.ID].Def.Settings })
		return settings
	}
	follows := func(b *bourse.Broker, want bourse.Queue) {
		t.Helper()
		testenv.Until(t, func() bool { return inForce(b).Equal(settingsOf(t, want).WithDefaults()) })
	}
	b := open()
	q := bourse.Queue{Name: "q"}
	require.NoError(t, b.Declare(ctx, q))
	require.NoError(t, b.Publish(ctx, bourse.Message{RoutingKey: "q", Priority: 2}))
	level := func(b *bourse.Broker) (l uint8) {
		def, _ := nodeOf(b).Routes.Load().Queue("q")
		s := nodeOf(b).Replicas.Of(def.ID)
		s.State.Look(func(m *machine.Machine) {
			e, _ := m.Queues[def.ID].Head(0)
			l = e.Level
		})
		return l
	}

	q.Priorities = 3
	require.NoError(t, b.Update(ctx, q))
	require.True(t, inForce(b).Equal(settingsOf(t, q).WithDefaults()), "Update waits for a queue that is led here")

	// Another node leads the queue, and applies the change when it learns of it. This node applies it when it becomes the leader.
	declared := q
	refuse.Store(deafness{bourse.ErrNotLeader})
	q.AckDeadline = time.Minute
	require.NoError(t, b.Update(ctx, q))
	require.NoError(t, b.CheckContext(ctx, q), "the metadata group has the change")
	require.True(t, inForce(b).Equal(settingsOf(t, declared).WithDefaults()))
	refuse.Store(deafness{})
	led, _ := nodeOf(b).Routes.Load().Queue("q")
	nodeOf(b).Replicas.Of(led.ID).Lead(false)
	nodeOf(b).Replicas.Of(led.ID).Lead(true)
	follows(b, q)

	// The queue could not be reached, and then the process died.
	refuse.Store(deafness{bourse.ErrStorage})
	q.MaxRetries = 5
	require.ErrorIs(t, b.Update(ctx, q), bourse.ErrStorage)
	require.NoError(t, b.CheckContext(ctx, q))
	require.Equal(t, 20, inForce(b).MaxRetries)
	image := fs.Crash(storage.CrashModes[0], func(int) int { return 0 })
	refuse.Store(deafness{})
	require.NoError(t, b.Close())
	fs = image
	b = open()
	follows(b, q)
	require.NoError(t, b.CheckContext(ctx, q))
	require.Zero(t, level(b), "it came when the queue had one level, and the log is replayed from there")

	// A replica whose metadata lags must not revert the settings.
	def, _ := nodeOf(b).Routes.Load().Queue("q")
	s := nodeOf(b).Replicas.Of(def.ID)
	a, err := s.Log.Call(ctx, commandlog.Durably, func(dst []byte, at model.Instant) []byte {
		return machine.AppendQueueUpdate(dst, at, model.QueueDef{ID: def.ID, Settings: settingsOf(t, declared)}, 1)
	})
	require.NoError(t, err)
	require.EqualValues(t, machine.AnswerStale, a.Code)
	require.True(t, inForce(b).Equal(settingsOf(t, q).WithDefaults()))

	// Each start replays the queue's log, beginning with the queue as it was declared.
	require.EqualValues(t, 3, nodeOf(b).Routes.Load().Revision(def.ID))
	require.True(t, nodeOf(b).Routes.Load().Declared(def).Equal(model.Settings{Name: "q"}.WithDefaults()))
	require.NoError(t, b.Close())
	b = open()
	follows(b, q)
	require.Equal(t, 1, mustStats(t, b, "q").Ready)
	require.NoError(t, b.Delete(ctx, q))
	require.NoError(t, b.Declare(ctx, declared))
	follows(b, declared)
	require.Zero(t, mustStats(t, b, "q").Ready)
	require.NoError(t, b.Close())
}

func mustStats(t *testing.T, b *bourse.Broker, queue string) bourse.QueueStats {
	s, ok := inspect.QueueStats(t, b, queue)
	require.True(t, ok)
	return s
}

// Goal: with a log for each queue, a transaction is either atomic or refused. Method: the local engine is wrapped to report the placement
// ShardPerQueue.

func TestAtomicShardPerQueue(t *testing.T) {
	ctx := context.Background()
	e, err := bourse.NewLocalEngine("data", bourse.LocalOptions{FS: new(storage.MemFS), SegmentBytes: 1 << 20})
	require.NoError(t, err)
	b, err := bourse.NewBroker(ctx, bourse.Options{Engine: perQueue{e}})
	require.NoError(t, err)
	require.NoError(t, b.Declare(ctx, bourse.Queue{Name: "a"}, bourse.Queue{Name: "b"}))
	toA, toB := bourse.Message{RoutingKey: "a"}, bourse.Message{RoutingKey: "b"}
	err = b.PublishAtomic(ctx, []bourse.Message{toA, toA, toB})
	require.ErrorIs(t, err, bourse.ErrNotAtomic)
	require.ErrorContains(t, err, "message 2")
	require.Zero(t, mustStats(t, b, "a").Ready)
	require.NoError(t, b.PublishAtomic(ctx, []bourse.Message{toA, toA}))
	require.Equal(t, 2, mustStats(t, b, "a").Ready)
	d, err := b.Get(ctx, "a")
	require.NoError(t, err)
	require.ErrorIs(t, d.AckAndPublish(ctx, toB), bourse.ErrNotAtomic)
	require.NoError(t, d.AckAndPublish(ctx, toA, toA), "to its own queue")
	require.Equal(t, 3, mustStats(t, b, "a").Ready)
	require.Zero(t, mustStats(t, b, "a").Unacked)
	require.Zero(t, mustStats(t, b, "b").Ready)
	require.NoError(t, b.Close())
}
