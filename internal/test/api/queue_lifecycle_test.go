package api_test

import (
	"context"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/internal/embedded/commandlog"
	"github.com/boursemq/bourse/internal/embedded/replica"
	"github.com/boursemq/bourse/internal/logapi"
	"github.com/boursemq/bourse/internal/machine"
	"github.com/boursemq/bourse/internal/model"
	"github.com/boursemq/bourse/internal/test/inspect"
	"github.com/boursemq/bourse/internal/topology"
	"github.com/boursemq/bourse/storage"
)

// Goal: an exclusive queue belongs to the session that declared it. Method: the test proposes the commands of a second broker, as a shared
// log would bring them, and tries each call that takes a queue.

func TestSemanticsExclusive(t *testing.T) {
	ctx := context.Background()
	fs := &storage.MemFS{}
	start := func() *bourse.Broker {
		e, err := bourse.NewLocalEngine("data", bourse.LocalOptions{FS: fs})
		require.NoError(t, err)
		b, err := bourse.NewBroker(ctx, bourse.Options{Engine: e})
		require.NoError(t, err)
		require.NoError(t, b.Declare(ctx, bourse.Exchange{Name: "e", Kind: bourse.Fanout}, bourse.Queue{Name: "open", Transient: true}))
		return b
	}
	b := start()
	// stranger proposes what another broker would.
	stranger := func(encode func(dst []byte, at model.Instant, session model.SessionID) []byte) error {
		a, err := nodeOf(b).Replicas.First.Log.Call(ctx, commandlog.Durably, func(dst []byte, at model.Instant) []byte {
			return encode(dst, at, nodeOf(b).Mode.Session()+2)
		})
		require.NoError(t, err)
		if a.Code == machine.AnswerError {
			return machine.DecodeError(a.Data)
		}
		require.Equal(t, machine.AnswerOK, a.Code)
		return nil
	}
	declares := func(declarations ...bourse.Declaration) error {
		ds := converted(t, declarations...)
		return stranger(func(dst []byte, at model.Instant, session model.SessionID) []byte {
			return machine.AppendDeclare(dst, at, session, topology.Limits{}, ds)
		})
	}
	mine := bourse.Queue{Name: "mine", Transient: true, Exclusive: true}
	theirs := bourse.Queue{Name: "theirs", Transient: true, Exclusive: true, Inbox: bourse.InboxMemory{Window: time.Hour}}
	require.NoError(t, b.Declare(ctx, mine, bourse.Binding{Exchange: "e", Queue: "mine"}))
	require.NoError(t, declares(theirs, bourse.Binding{Exchange: "e", Queue: "theirs"}))

	// The owner sees no difference, and declares it again.
	require.NoError(t, b.Declare(ctx, mine, bourse.Binding{Exchange: "e", Queue: "mine"}))
	require.NoError(t, declares(theirs))
	require.NoError(t, b.CheckContext(ctx, mine))
	require.NoError(t, b.Publish(ctx, bourse.Message{Exchange: "e"}))
	require.NoError(t, b.Publish(ctx, bourse.Message{RoutingKey: "theirs", Mandatory: true}))
	d, err := b.Get(ctx, "mine")
	require.NoError(t, err)
	require.NoError(t, d.Ack())
	shared := mine
	shared.TTL = time.Hour
	require.NoError(t, b.Update(ctx, shared))
	require.NoError(t, b.Update(ctx, mine))
	_, err = b.Purge(ctx, "mine")
	require.NoError(t, err)

	var differs *bourse.PreconditionError
	require.ErrorAs(t, b.Declare(ctx, bourse.Queue{Name: "mine", Transient: true}), &differs)
	require.Equal(t, []bourse.FieldDiff{{Field: "Exclusive", Have: "true", Want: "false"}}, differs.Fields)

	// Others are locked out, whatever they want.
	for name, f := range map[string]func() error{
		"declare":            func() error { return b.Declare(ctx, theirs) },
		"declare, different": func() error { return b.Declare(ctx, bourse.Queue{Name: "theirs"}) },
		"check":              func() error { return b.CheckContext(ctx, theirs) },
		"bind":               func() error { return b.Declare(ctx, bourse.Binding{Exchange: "e", Queue: "theirs", Key: "k"}) },
		"unbind":             func() error { return b.Delete(ctx, bourse.Binding{Exchange: "e", Queue: "theirs"}) },
		"update":             func() error { return b.Update(ctx, bourse.Queue{Name: "theirs", Transient: true, Exclusive: true}) },
		"delete":             func() error { return b.Delete(ctx, bourse.Queue{Name: "open"}, theirs) },
		"purge":              func() error { _, err := b.Purge(ctx, "theirs"); return err },
		"pause":              func() error { return b.Pause(ctx, "theirs") },
		"resume":             func() error { return b.Resume(ctx, "theirs") },
		"pause a group":      func() error { return b.PauseGroup(ctx, "theirs", "g") },
		"configured groups":  func() error { _, err := b.ConfiguredGroups(ctx, "theirs", "", 1); return err },
		"subscribe":          func() error { _, err := b.Subscribe(ctx, "theirs", bourse.SubscribeOptions{}); return err },
		"get":                func() error { _, err := b.Get(ctx, "theirs"); return err },
		"inbox":              func() error { _, err := b.InboxContext(ctx, "theirs"); return err },
		"job":                func() error { _, err := b.Job(ctx, "theirs", "id"); return err },
		"browse": func() error {
			for _, err := range b.Browse(ctx, "theirs", bourse.BrowseOptions{}) {
				return err
			}
			return nil
		},
		"work": func() error {
			return b.Work(ctx, "theirs", func(context.Context, *bourse.Delivery) error { return nil }, bourse.WorkOptions{})
		},
		"another's declare": func() error { return declares(mine) },
		"another's bind":    func() error { return declares(bourse.Binding{Exchange: "e", Queue: "mine", Key: "k"}) },
		"another's update": func() error {
			return stranger(func(dst []byte, at model.Instant, session model.SessionID) []byte {
				return machine.AppendUpdate(dst, at, session, settingsOf(t, shared))
			})
		},
		"another's delete": func() error {
			return stranger(func(dst []byte, at model.Instant, session model.SessionID) []byte {
				return machine.AppendRemove(dst, at, session, 0, converted(t, bourse.Queue{Name: "open"}, mine))
			})
		},
	} {
		require.ErrorIs(t, f(), bourse.ErrLocked, name)
	}
	require.ErrorContains(t, b.Declare(ctx, theirs), `queue "theirs": locked`)
	require.NoError(t, b.CheckContext(ctx, mine, bourse.Queue{Name: "open", Transient: true}), "what was refused changed nothing")
	s, _ := inspect.QueueStats(t, b, "theirs")
	require.Equal(t, 2, s.Ready)

	// The lock ends with the queue: a new queue of that name can have another owner.
	require.NoError(t, b.Delete(ctx, mine))
	require.NoError(t, declares(mine))
	require.ErrorIs(t, b.Declare(ctx, mine), bourse.ErrLocked)

	// The owners survive a checkpoint, and their queues are deleted with the session.
	var state []byte
	nodeOf(b).Replicas.First.State.Look(func(m *machine.Machine) { state = m.AppendTo(nil) })
	m, err := machine.DecodeMachine(state, func(logapi.Ref) {})
	require.NoError(t, err)
	def, _ := m.Topology.Queue("theirs")
	require.Equal(t, nodeOf(b).Mode.Session()+2, m.Topology.Owner(def.ID))
	owned := 0
	for def := range m.Topology.Queues {
		if m.Topology.Owner(def.ID) != 0 {
			owned++
		}
	}
	require.Equal(t, 2, owned)
	require.NoError(t, b.Close())
	b = start()
	for _, q := range []bourse.Queue{mine, theirs} {
		require.ErrorIs(t, b.CheckContext(ctx, q), bourse.ErrNotFound)
		require.NoError(t, b.Declare(ctx, q))
	}
	require.NoError(t, b.Close())
}

// Goal: a queue that ends is gone for all its users, whichever nodes lead the metadata group and the queue's log. Method: an engine with a
// log for each queue, which loses the leadership of one of the two.

// deposed is an engine with a log for each queue. While away is set, another node leads its metadata group.
type deposed struct {
	perQueue
	away atomic.Bool
}

func (e *deposed) Open(ctx context.Context, logNumber uint64, m logapi.Machine) (logapi.Log, error) {
	log, err := e.perQueue.Open(ctx, logNumber, m)
	if logNumber == 1 {
		log = deposedLog{log, &e.away}
	}
	return log, err
}

type deposedLog struct {
	logapi.Log
	away *atomic.Bool
}

func (l deposedLog) Propose(p logapi.Proposal) error {
	if l.away.Load() {
		return bourse.ErrNotLeader
	}
	return l.Log.Propose(p)
}

// If another node leads the metadata group, that node deletes an expired queue. Until then this node refuses consumers. It catches up on a
// failed deletion when it becomes the leader.
func TestExpiryWhereMetadataIsLedElsewhere(t *testing.T) {
	ctx := context.Background()
	e, err := bourse.NewLocalEngine("data", bourse.LocalOptions{FS: &storage.MemFS{}})
	require.NoError(t, err)
	metadata := &deposed{perQueue: perQueue{e}}
	b, err := bourse.NewBroker(ctx, bourse.Options{Engine: metadata})
	require.NoError(t, err)
	require.NoError(t, b.Declare(ctx, bourse.Queue{Name: "q", Expires: bourse.MaxDelay}))
	def, _ := nodeOf(b).Routes.Load().Queue("q")
	own := nodeOf(b).Replicas.Of(def.ID)
	metadata.away.Store(true)
	_, err = own.Log.Call(ctx, commandlog.Lazily, func(dst []byte, at model.Instant) []byte {
		return machine.AppendTick(dst, at+model.Instant(bourse.MaxDelay))
	})
	require.NoError(t, err)
	life, err := own.Queues.Lifetime(ctx, def.ID)
	require.NoError(t, err)
	require.Equal(t, machine.DeleteExpired, life.Ending)
	require.NoError(t, nodeOf(b).On.DeleteEnding(ctx, def.ID))
	require.NoError(t, b.CheckContext(ctx, bourse.Queue{Name: "q", Expires: bourse.MaxDelay}))
	_, err = b.Subscribe(ctx, "q", bourse.SubscribeOptions{})
	require.ErrorIs(t, err, bourse.ErrNotFound)
	_, err = b.Get(ctx, "q")
	require.ErrorIs(t, err, bourse.ErrNotFound)
	require.NoError(t, b.Publish(ctx, bourse.Message{RoutingKey: "q"}), "it may still be kept")

	metadata.away.Store(false)
	require.NoError(t, b.Declare(ctx, bourse.Queue{Name: "q", Expires: bourse.MaxDelay}), "which keeps it")
	again, _ := nodeOf(b).Routes.Load().Queue("q")
	require.Equal(t, def.ID, again.ID)
	d, err := b.Get(ctx, "q")
	require.NoError(t, err)
	require.NoError(t, d.AckSync(ctx))

	metadata.away.Store(true)
	_, err = own.Log.Call(ctx, commandlog.Lazily, func(dst []byte, at model.Instant) []byte {
		return machine.AppendTick(dst, at+2*model.Instant(bourse.MaxDelay))
	})
	require.NoError(t, err)
	metadata.away.Store(false)
	nodeOf(b).On.Leading() // as when it begins to be led here
	for b.CheckContext(ctx, bourse.Queue{Name: "q", Expires: bourse.MaxDelay}) == nil {
		require.NoError(t, b.Declare(ctx))
	}
	require.Nil(t, nodeOf(b).Replicas.Of(def.ID))
	require.NoError(t, b.Close())
}

// A call that finds the log of a transient queue closed reports that the queue is gone. A publish that also has other targets succeeds.
func TestTransientLogIsGone(t *testing.T) {
	ctx := context.Background()
	b, err := bourse.NewBroker(ctx, bourse.Options{InMemory: true})
	require.NoError(t, err)
	require.NoError(t, b.Declare(ctx, bourse.Exchange{Name: "e", Kind: bourse.Fanout}, bourse.Queue{Name: "kept"},
		bourse.Queue{Name: "q", Transient: true},
		bourse.Binding{Exchange: "e", Queue: "kept"}, bourse.Binding{Exchange: "e", Queue: "q"}))
	d, err := b.Get(ctx, "kept")
	require.ErrorIs(t, err, bourse.ErrEmpty)
	require.Nil(t, d)
	_, err = b.Get(ctx, "q")
	require.ErrorIs(t, err, bourse.ErrEmpty)
	def, _ := nodeOf(b).Routes.Load().Queue("q")
	require.NoError(t, nodeOf(b).Replicas.Of(def.ID).Close(bourse.ErrQueueGone)) // the topology still has it, as it has for a moment
	require.NoError(t, b.Publish(ctx, bourse.Message{Exchange: "e"}))
	kept, _ := inspect.QueueStats(t, b, "kept")
	require.Equal(t, 1, kept.Ready)
	_, err = b.Subscribe(ctx, "q", bourse.SubscribeOptions{})
	require.ErrorIs(t, err, bourse.ErrNotFound)
	_, err = b.Get(ctx, "q")
	require.ErrorIs(t, err, bourse.ErrNotFound)
	_, err = b.Purge(ctx, "q")
	require.ErrorIs(t, err, bourse.ErrQueueGone)
	require.NoError(t, b.Delete(ctx, bourse.Queue{Name: "q"}))
	require.NoError(t, b.Close())
}

// A Declare that finds a queue being auto-deleted completes the deletion, and creates a new queue.
func TestDeclareEndsWhatWasLeft(t *testing.T) {
	ctx := context.Background()
	b, err := bourse.NewBroker(ctx, bourse.Options{InMemory: true})
	require.NoError(t, err)
	privateAs[interface{ Stop() }](nodeOf(b).Replicas, "Expirer", "TaskQueue").Stop()
	q := bourse.Queue{Name: "q", Transient: true, AutoDelete: true}
	require.NoError(t, b.Declare(ctx, q))
	was, _ := nodeOf(b).Routes.Load().Queue("q")
	s, err := b.Subscribe(ctx, "q", bourse.SubscribeOptions{})
	require.NoError(t, err)
	_, err = replica.Of(consumerOf(s)).Log.Call(ctx, commandlog.Lazily, func(dst []byte, at model.Instant) []byte {
		return machine.Detach{Queue: was.ID, Consumer: consumerOf(s).Info().ID}.AppendTo(dst, at)
	})
	require.NoError(t, err)
	require.NoError(t, b.CheckContext(ctx, q), "the metadata group does not know yet")
	_, err = b.Subscribe(ctx, "q", bourse.SubscribeOptions{})
	require.ErrorIs(t, err, bourse.ErrNotFound)
	require.NoError(t, b.Declare(ctx, q))
	is, _ := nodeOf(b).Routes.Load().Queue("q")
	require.NotEqual(t, was.ID, is.ID)
	_, err = b.Subscribe(ctx, "q", bourse.SubscribeOptions{})
	require.NoError(t, err)
	require.NoError(t, b.Close())
}

// Calls that must process a long backlog do so before they propose their command, so that they do not block the log. Replaying the log
// gives the same state.
func TestLongQueueIsPrepared(t *testing.T) {
	const n = 4500
	for _, where := range []string{"durable", "transient queue", "transient messages"} {
		t.Run(where, func(t *testing.T) {
			ctx, fs := context.Background(), &storage.MemFS{}
			clock := bourse.NewTestClock(time.Date(2030, 1, 1, 0, 0, 0, 0, time.UTC))
			start := func(fs storage.FS) *bourse.Broker {
				e, err := bourse.NewLocalEngine("data", bourse.LocalOptions{FS: fs, SegmentBytes: 1 << 20})
				require.NoError(t, err)
				b, err := bourse.NewBroker(ctx, bourse.Options{Engine: e, Clock: clock})
				require.NoError(t, err)
				t.Cleanup(func() { require.NoError(t, b.Close()) })
				return b
			}
			b := start(fs)
			q := bourse.Queue{Name: "q", Priorities: 4, Transient: where == "transient queue"}
			require.NoError(t, b.Declare(ctx, q))
			ms := make([]bourse.Message, n)
			for i := range ms {
				ms[i] = bourse.Message{RoutingKey: "q", Priority: uint8(i % 4), Transient: where == "transient messages"}
				if i%3 == 0 {
					ms[i].DeliverAt = clock.Now().Add(time.Hour)
				}
			}
			require.NoError(t, b.PublishBatch(ctx, ms))
			def, _ := nodeOf(b).Routes.Load().Queue("q")
			expect := func(b *bourse.Broker, ready, delayed int64) {
				t.Helper()
				clock.Advance(0)
				is, _ := inspect.QueueStats(t, b, "q")
				require.EqualValues(t, ready, is.Ready)
				require.EqualValues(t, delayed, is.Delayed)
			}

			q.Priorities = 2
			q.TTL = 24 * time.Hour
			over, cancel := context.WithCancel(ctx)
			cancel()
			require.ErrorIs(t, b.Update(over, q), context.Canceled)
			require.NoError(t, b.Update(ctx, q))
			expect(b, n-n/3, n/3)
			clock.Set(clock.Now().Add(2 * time.Hour))
			expect(b, n, 0)
			missed := 0
			for _, s := range nodeOf(b).Replicas.All() {
				s.State.Look(func(m *machine.Machine) {
					if q := m.Queues[def.ID]; q != nil {
						missed += q.Unprepared()
					}
				})
			}
			require.Zero(t, missed, "commands went over so many messages")
			if where == "transient messages" {
				return // limits do not count them
			}

			q.MaxMessages = 10
			q.Overflow = bourse.DropHead
			require.NoError(t, b.Update(ctx, q))
			s := nodeOf(b).Replicas.Of(def.ID)
			var version byte
			s.State.Look(func(m *machine.Machine) { version = m.AppendTo(nil)[0] })
			require.NotZero(t, version&8, "the queue does not evict in steps")
			expect(b, n, 0)
			require.NoError(t, b.Publish(ctx, bourse.Message{RoutingKey: "q", Priority: 1}))
			expect(b, 10, 0)
			if where == "durable" {
				expect(start(fs.Crash(storage.CrashKept, func(int) int { return 0 })), 10, 0)
			}
		})
	}
}
