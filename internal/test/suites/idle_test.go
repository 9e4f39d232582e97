package suites_test

import (
	"context"
	"flag"
	"fmt"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/internal/logapi"
	"github.com/boursemq/bourse/internal/machine"
	"github.com/boursemq/bourse/internal/model"
	"github.com/boursemq/bourse/internal/test/brokertest"
	"github.com/boursemq/bourse/internal/test/inspect"
	"github.com/boursemq/bourse/internal/test/testenv"
	"github.com/boursemq/bourse/internal/topology"
)

// Goal: no kind of command leaks. After many commands of one kind on an otherwise idle queue, the directory returns to its minimum size,
// and memory, goroutines and descriptors to where they were. Method: each kind alone, in a broker that keeps nothing in between. The kinds
// that reach the log are counted, so that none is left out. `.ci/check core/idle` runs more commands.

var idleCommands = flag.Int("idle.commands", 0, "how many times TestIdleCommands does each thing; 0: a few dozen times")

// kindCounts counts the commands of each kind that an engine applies.
type kindCounts struct {
	mu sync.Mutex
	n  [256]int
}

type countedEngine struct {
	bourse.Engine
	*kindCounts
}

func (e countedEngine) Open(ctx context.Context, logNumber uint64, m logapi.Machine) (logapi.Log, error) {
	return e.Engine.Open(ctx, logNumber, countedMachine{m, e.kindCounts})
}

type countedMachine struct {
	logapi.Machine
	*kindCounts
}

func (m countedMachine) Apply(bodies logapi.Bodies, entries []logapi.Entry) {
	m.mu.Lock()
	for i := range entries {
		m.n[entries[i].Cmd[0]]++
	}
	m.mu.Unlock()
	m.Machine.Apply(bodies, entries)
}

// idleCase performs one operation on a broker, and leaves the broker as it was.
type idleCase struct {
	name  string
	apart bool // each queue has a log of its own
	do    func(t *testing.T, b *bourse.Broker, clock *bourse.TestClock, i int)
}

// taken publishes a message and returns its delivery.
func taken(t *testing.T, b *bourse.Broker, queue string) *bourse.Delivery {
	send(t, b, queue, "one")
	d, err := b.Get(ctx, queue)
	require.NoError(t, err)
	return d
}

// waiting publishes a message and finds it.
func waiting(t *testing.T, b *bourse.Broker, id string) bourse.Locator {
	require.NoError(t, b.Publish(ctx, bourse.Message{RoutingKey: "q", ID: id, Body: []byte("waits")}))
	found, err := inspect.Find(ctx, b, "q", id)
	require.NoError(t, err)
	return found.Locator
}

var idleCases = []idleCase{
	{"ack", false, func(t *testing.T, b *bourse.Broker, _ *bourse.TestClock, _ int) {
		require.NoError(t, taken(t, b, "q").Ack())
	}},
	{"ack, synced", false, func(t *testing.T, b *bourse.Broker, _ *bourse.TestClock, _ int) {
		require.NoError(t, taken(t, b, "q").AckSync(ctx))
	}},
	{"back, extended", false, func(t *testing.T, b *bourse.Broker, _ *bourse.TestClock, _ int) {
		d := taken(t, b, "q")
		require.NoError(t, d.Extend(time.Minute))
		require.NoError(t, d.NackAfter(0))
		require.Len(t, drain(t, b, "q"), 1)
	}},
	{"ack up to", false, func(t *testing.T, b *bourse.Broker, _ *bourse.TestClock, _ int) {
		s, err := b.Subscribe(ctx, "q", bourse.SubscribeOptions{Prefetch: 1})
		require.NoError(t, err)
		send(t, b, "q", "one")
		require.NoError(t, s.AckUpTo(next(t, s).Tag))
		require.NoError(t, s.Close())
	}},
	{"dead letter", false, func(t *testing.T, b *bourse.Broker, clock *bourse.TestClock, _ int) {
		require.NoError(t, taken(t, b, "dying").Reject("it is bad"))
		barrier(t, b, clock)
		require.Len(t, drain(t, b, "q"), 1)
	}},
	{"dead letter elsewhere", false, func(t *testing.T, b *bourse.Broker, clock *bourse.TestClock, _ int) {
		require.NoError(t, taken(t, b, "lost").Reject("it is bad"))
		barrier(t, b, clock)
		require.Len(t, drain(t, b, "fast"), 1)
	}},
	{"declare and delete", false, func(t *testing.T, b *bourse.Broker, _ *bourse.TestClock, i int) {
		q := bourse.Queue{Name: fmt.Sprint("passing ", i)}
		bound := bourse.Binding{Exchange: "all", Queue: q.Name}
		require.NoError(t, b.Declare(ctx, q, bound))
		require.NoError(t, b.Delete(ctx, bound))
		require.NoError(t, b.Delete(ctx, q))
	}},
	{"auto-delete", false, func(t *testing.T, b *bourse.Broker, _ *bourse.TestClock, i int) {
		q := bourse.Queue{Name: fmt.Sprint("passing ", i), Transient: true, AutoDelete: true}
		require.NoError(t, b.Declare(ctx, q))
		s, err := b.Subscribe(ctx, q.Name, bourse.SubscribeOptions{})
		require.NoError(t, err)
		require.NoError(t, s.Close())
	}},
	{"not taken", false, func(t *testing.T, b *bourse.Broker, clock *bourse.TestClock, _ int) {
		s, err := b.Subscribe(ctx, "q", bourse.SubscribeOptions{})
		require.NoError(t, err)
		send(t, b, "q", "one", "two")
		advance(t, b, clock, bourse.DefaultDeadline*2/3)
		require.NoError(t, next(t, s).Ack())
		require.NoError(t, next(t, s).Ack())
		require.NoError(t, s.Close())
	}},
	{"purge", false, func(t *testing.T, b *bourse.Broker, _ *bourse.TestClock, _ int) {
		send(t, b, "q", "one", "two")
		n, err := b.Purge(ctx, "q")
		require.NoError(t, err)
		require.Equal(t, 2, n)
	}},
	{"promote, change, edit and cancel", false, func(t *testing.T, b *bourse.Broker, _ *bourse.TestClock, i int) {
		id := fmt.Sprint("id ", i)
		l := waiting(t, b, id)
		require.NoError(t, b.SetPriority(ctx, l, 0))
		require.NoError(t, b.Edit(ctx, l, func(m *bourse.Message) error { m.Body = []byte("edited"); return nil }))
		found, err := inspect.Find(ctx, b, "q", id)
		require.NoError(t, err)
		require.NoError(t, b.Cancel(ctx, found.Locator))
	}},
	{"update", false, func(t *testing.T, b *bourse.Broker, _ *bourse.TestClock, i int) {
		require.NoError(t, b.Update(ctx, bourse.Queue{Name: "changed", TTL: time.Hour + time.Duration(i%2)}))
		require.NoError(t, b.Update(ctx, bourse.Queue{Name: "fast", Transient: true, TTL: time.Hour + time.Duration(i%2)}))
	}},
	{"update, each in its log", true, func(t *testing.T, b *bourse.Broker, _ *bourse.TestClock, i int) {
		require.NoError(t, b.Update(ctx, bourse.Queue{Name: "changed", TTL: time.Hour + time.Duration(i%2)}))
	}},
	{"reconcile", false, func(t *testing.T, b *bourse.Broker, _ *bourse.TestClock, i int) {
		_, err := b.Reconcile(ctx, bourse.ReconcileOptions{}, bourse.Queue{Name: "changed", TTL: time.Hour + time.Duration(i%2)})
		require.NoError(t, err)
	}},
	{"pause and resume", false, func(t *testing.T, b *bourse.Broker, _ *bourse.TestClock, _ int) {
		require.NoError(t, b.Pause(ctx, "q"))
		require.NoError(t, b.Resume(ctx, "q"))
	}},
	{"in one commit", false, func(t *testing.T, b *bourse.Broker, _ *bourse.TestClock, _ int) {
		ms := []bourse.Message{{RoutingKey: "q", Body: []byte("a")}, {RoutingKey: "changed", Body: []byte("b")}}
		require.NoError(t, b.PublishAtomic(ctx, ms))
		d, err := b.Get(ctx, "q")
		require.NoError(t, err)
		require.NoError(t, d.AckAndPublish(ctx, ms[1]))
		require.Len(t, drain(t, b, "changed"), 2)
	}},
	{"ids that are remembered", false, func(t *testing.T, b *bourse.Broker, clock *bourse.TestClock, i int) {
		for range 2 {
			require.NoError(t, b.Publish(ctx, bourse.Message{RoutingKey: "once", ID: fmt.Sprint("id ", i), Body: []byte("one")}))
		}
		require.Len(t, drain(t, b, "once"), 1)
		if i%64 == 63 {
			advance(t, b, clock, 2*time.Minute)
		}
	}},
	{"delay and expire", false, func(t *testing.T, b *bourse.Broker, clock *bourse.TestClock, _ int) {
		require.NoError(t, b.Publish(ctx, bourse.Message{RoutingKey: "q", Delay: time.Second, TTL: time.Minute, Body: []byte("late")}))
		advance(t, b, clock, 2*time.Minute)
		require.Empty(t, drain(t, b, "q"))
	}},
	{"schedule", false, func(t *testing.T, b *bourse.Broker, clock *bourse.TestClock, i int) {
		m := bourse.Message{RoutingKey: "q", Body: []byte("due")}
		s := bourse.Schedule{Name: fmt.Sprint("each ", i), Every: time.Minute, Message: m}
		require.NoError(t, b.Declare(ctx, s))
		advance(t, b, clock, time.Minute)
		require.Len(t, drain(t, b, "q"), 1)
		require.NoError(t, b.Delete(ctx, s))
	}},
	{"wait for room", false, func(t *testing.T, b *bourse.Broker, _ *bourse.TestClock, _ int) {
		send(t, b, "narrow", "one")
		second := b.PublishAsync(ctx, bourse.Message{RoutingKey: "narrow", Body: []byte("two")})
		d, err := b.Get(ctx, "narrow")
		require.NoError(t, err)
		require.NoError(t, d.Ack())
		require.NoError(t, second.Wait(ctx))
		require.Len(t, drain(t, b, "narrow"), 1)
	}},
}

func TestIdleCommands(t *testing.T) {
	testenv.NotQuick(t)
	segment, n := 1<<20, *idleCommands
	if n == 0 {
		n = testenv.Size(30, 90)
	}
	all := new(kindCounts)
	for _, c := range idleCases {
		t.Run(c.name, func(t *testing.T) {
			dir, clock, own := t.TempDir(), newClock(), new(kindCounts)
			e, err := bourse.NewLocalEngine(dir, bourse.LocalOptions{
				SegmentBytes: segment, CheckpointBytes: 4 << 20, CacheBytes: 256 << 10,
			})
			require.NoError(t, err)
			declarations := []bourse.Declaration{
				bourse.Exchange{Name: "all", Kind: bourse.Fanout}, bourse.Exchange{Name: "graves", Kind: bourse.Direct},
				bourse.Queue{Name: "q"}, bourse.Queue{Name: "changed"},
				bourse.Queue{Name: "narrow", MaxMessages: 1, Overflow: bourse.Block},
				bourse.Queue{Name: "once", Dedup: bourse.Dedup{Window: time.Minute}},
				bourse.Queue{Name: "dying", DeadLetter: bourse.DeadLetter{Exchange: "graves", RoutingKey: "q"}},
				bourse.Queue{Name: "lost", DeadLetter: bourse.DeadLetter{Exchange: "graves", RoutingKey: "fast"}},
				bourse.Binding{Exchange: "graves", Queue: "q", Key: "q"},
			}
			if c.apart {
				e = brokertest.PerQueue(e)
			} else {
				declarations = append(declarations, bourse.Queue{Name: "fast", Transient: true},
					bourse.Binding{Exchange: "graves", Queue: "fast", Key: "fast"})
			}
			b := open(t, bourse.Options{Engine: countedEngine{e, own}, Clock: clock}, declarations...)
			run := func(from, to int) resourceUsage {
				for i := from; i < to; i++ {
					c.do(t, b, clock, i)
				}
				barrier(t, b, clock)
				for _, q := range inspect.Stats(t, b).Queues {
					require.Zero(t, q.Ready+q.Delayed+q.Unacked+q.Dying, q.Name)
				}
				return awaitIdle(t, b, dir, int64(segment))
			}
			few := run(0, n/3)
			many := run(n/3, n)
			commands := 0
			own.mu.Lock()
			for kind, k := range own.n {
				commands += k
				all.n[kind] += k
			}
			own.mu.Unlock()
			fmt.Printf("idle: %s: %d times, %d commands: directory %d KiB, heap %d to %d KiB\n", c.name, n, commands, size(t, dir)>>10,
				few.heap>>10, many.heap>>10)
			require.LessOrEqual(t, many.heap, few.heap+few.heap/20+512<<10)
			require.LessOrEqual(t, many.goroutines, few.goroutines)
			require.LessOrEqual(t, many.descriptors, few.descriptors)
			require.NoError(t, b.Close())
		})
	}
	for _, kind := range commandKinds() {
		switch model.CommandKind(kind) { //nolint:exhaustive // these are for clusters, or come once in a session
		case model.CmdLead, model.CmdMember, model.CmdDropSession, model.CmdPrepare, model.CmdPlace, model.CmdTransfer,
			model.CmdSkipNumbers, model.CmdCutOff, model.CmdRest, model.CmdNextTransfer, model.CmdNextMove,
			model.CmdDeadlines, model.CmdForget, model.CmdPace, model.CmdRules, model.CmdSeal, model.CmdRemoveSealed, model.CmdUnseal,
			model.CmdFlowAdd, model.CmdFlow, model.CmdEventBatch, model.CmdProgress,
			model.CmdRecord, model.CmdContinue, model.CmdSignal, model.CmdDurableQueue, model.CmdFlowRecovery, model.CmdLocalEvents,
			model.CmdAttachLeased, model.CmdClaim, model.CmdLeave, model.CmdRevive, model.CmdControlGroup, model.CmdSuspect,
			model.CmdCancel, model.CmdLookahead, model.CmdControlSchedule, model.CmdHistory:
			continue
		}
		if all.n[kind] == 0 {
			t.Errorf("no command of kind %d", kind)
		}
	}
}

// commandKinds returns the kinds of commands that a machine knows.
func commandKinds() (kinds []int) {
	knows := func(kind int) (known bool) {
		defer func() {
			_, newer := recover().(machine.NewerCommand) // known kinds panic because the command is truncated
			known = !newer
		}()
		m := machine.NewMachine(machine.RoleAll, topology.New(topology.Limits{}))
		m.Apply(0, model.AppendHeader(nil, model.CommandKind(kind), 1), nil)
		return true
	}
	for kind := range 256 {
		if knows(kind) {
			kinds = append(kinds, kind)
		}
	}
	return kinds
}
