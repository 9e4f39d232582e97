package cluster

import (
	"fmt"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/model"
	"github.com/boursemq/bourse/internal/test/testenv"
	"github.com/boursemq/bourse/replicate"
	"github.com/boursemq/bourse/replicate/internal/test/testkit"
)

// Goal: whatever crosses Raft groups arrives once and in order, and waits only for its own target. Method: each kind of transfer meets each
// fault in the middle of a burst. The fault begins when the target's log is offered a certain transfer, which is held up meanwhile.

const (
	burstSize = 60
	faultAt   = 25 // the number of the transfer at which the fault begins
)

// burst is messages on their way from a source to the queue "target".
type burst struct {
	*callers
	nodes  *interceptedCluster
	source string
	ids    []string // in the order in which they must arrive; nil: ascending

	more  func() // lets further messages follow, during the fault; may be nil
	again func() // must be called for messages that were refused; may be nil
	ended sync.WaitGroup
}

// burstMessage returns one of a burst. Large and small ones alternate, so a queue that refuses one has room for the next.
func burstMessage(i int) bourse.Message {
	return bourse.Message{RoutingKey: "source", ID: fmt.Sprintf("m%03d", i), Body: make([]byte, i%2*1000)}
}

func (b *burst) publish(edit func(i int, m *bourse.Message)) {
	batch := make([]bourse.Message, burstSize)
	for i := range batch {
		batch[i] = burstMessage(i)
		edit(i, &batch[i])
	}
	b.ok(b.all[0].PublishBatch(b.ctx, batch))
}

// expectReversed expects the messages against the order of their publishes, which is all that their seqs tell a new leader.
func (b *burst) expectReversed() {
	for i := burstSize - 1; i >= 0; i-- {
		b.ids = append(b.ids, burstMessage(i).ID)
	}
}

// takeAll gets the messages of a queue, and returns them in reverse.
func (b *burst) takeAll(queue string, n int) (all []*bourse.Delivery) {
	s, err := b.all[0].Subscribe(b.ctx, queue, bourse.SubscribeOptions{Prefetch: n})
	b.ok(err)
	for range n {
		d, err := s.Next(b.ctx)
		b.ok(err)
		all = append(all, d)
	}
	b.ok(s.Cancel(b.ctx))
	slices.Reverse(all)
	return all
}

func (b *burst) reject(some []*bourse.Delivery) {
	for _, d := range some {
		b.ok(d.Reject(""))
	}
}

// transferKinds prepare a burst, and return what starts it.
var transferKinds = map[string]func(b *burst) (start func()){
	"rejected": func(b *burst) func() {
		b.publish(func(int, *bourse.Message) {})
		b.expectReversed()
		all := b.takeAll("source", burstSize)
		const later = 10
		b.more = func() { b.reject(all[burstSize-later:]) }
		return func() { b.reject(all[:burstSize-later]) }
	},
	"expired": func(b *burst) func() {
		b.expectReversed()
		return func() {
			b.publish(func(i int, m *bourse.Message) { m.TTL = time.Second - time.Duration(i)*time.Microsecond })
		}
	},
	"delayed": func(b *burst) func() {
		var exchange string
		until(b, "a delay queue is in another group than the target", func() bool {
			exchange += "x"
			b.declare(bourse.Exchange{Name: exchange, Kind: bourse.Fanout, Delayed: true},
				bourse.Binding{Exchange: exchange, Queue: "target"})
			b.source = bourse.DelayQueueName(exchange)
			return b.groupOf(b.source) != b.groupOf("target")
		})
		b.expectReversed()
		return func() {
			b.publish(func(i int, m *bourse.Message) {
				m.Exchange = exchange
				m.Headers = map[string]any{bourse.DelayHeader: 1000 - i}
			})
		}
	},
	"replayed": func(b *burst) func() {
		// A replay passes over a message that does not fit, so these have one size.
		b.publish(func(_ int, m *bourse.Message) {
			*m = bourse.Message{RoutingKey: "target", ID: m.ID, Body: make([]byte, 500)}
		})
		b.expectReversed()
		b.reject(b.takeAll("target", burstSize))
		b.awaitStats("source", ready(burstSize))
		b.again = func() {
			_, err := b.all[0].Replay(b.ctx, "source", bourse.ReplayOptions{})
			if err != nil {
				b.Errorf("Replay: %v", err)
			}
		}
		return func() { b.ended.Go(b.again) }
	},
	"scheduled": func(b *burst) func() {
		m := bourse.Message{RoutingKey: "target", Body: make([]byte, 500)}
		return func() {
			b.declare(bourse.Schedule{Name: "s", Every: time.Second, CatchUp: bourse.CatchUpAll, Message: m})
		}
	},
}

// transferFaults happen while a transfer is held up. "refusal" has no action, since its target is small.
var transferFaults = map[string]func(b *burst){
	"the source's leader changes": func(b *burst) {
		b.moveLeader(b.groupOf(b.source))
		b.moveLeader(1) // it has the schedules
	},
	"the target's leader changes": func(b *burst) { b.moveLeader(b.groupOf("target")) },
	"refusal":                     func(b *burst) { b.othersGoOn() },
	"the target stops":            func(b *burst) { b.othersGoOn() },
}

func (b *burst) groupOf(queue string) uint64 {
	return b.awaitStats(queue, func(bourse.QueueStats) bool { return true }).Shard
}

func (b *burst) apart(source, target string) {
	b.Helper()
	require.NotEqual(b, b.groupOf(source), b.groupOf(target), "nothing would cross groups")
}

func (b *burst) moveLeader(group uint64) {
	nodes := b.nodes.nodes
	old := nodes[0].Leader(group)
	until(b, "another node leads", func() bool {
		_ = nodes[old-1].MoveLeader(group, old%3+1) // an earlier request may still be under way
		return nodes[0].Leader(group) == old%3+1
	})
}

// othersGoOn checks that a dead letter and the run of a schedule reach another queue.
func (b *burst) othersGoOn() {
	b.declare(bourse.Schedule{Name: "other", Every: time.Second, Message: to("other")})
	b.awaitStats("other", ready(1))
	b.ok(b.next().Delete(b.ctx, bourse.Schedule{Name: "other"}))
	b.put(to("neighbour"), "dead")
	until(b, "the dead letter has arrived", func() bool { return slices.Contains(b.idsIn("other"), "dead") })
}

func isTransfer(cmd []byte) bool {
	kind := model.CommandKind(cmd[0])
	return slices.Contains([]model.CommandKind{model.CmdTransfer, model.CmdNextTransfer, model.CmdMove, model.CmdNextMove}, kind)
}

// holdTransfer holds up the n-th transfer from now on, and with it the goroutine that proposes it.
func (b *interceptedCluster) holdTransfer(n int64) (isHeld func() bool, goOn func()) {
	var count atomic.Int64
	release := make(chan struct{})
	hold := func(_ uint64, cmd []byte) bool {
		if isTransfer(cmd) && count.Add(1) == n {
			<-release
		}
		return false
	}
	b.drops.Store(&hold)
	return func() bool { return count.Load() >= n }, sync.OnceFunc(func() { close(release) })
}

func newBurst(t *testing.T, prepare func(*replicate.Config)) *burst {
	nodes, c := startMeddledWith(t, prepare)
	c.declare(bourse.Queue{Name: "target", DeadLetter: bourse.DeadLetter{RoutingKey: "source"}, AtomicSet: "targets"})
	c.declare(bourse.Queue{Name: "source", DeadLetter: bourse.DeadLetter{RoutingKey: "target"}, AtomicSet: "sources"},
		bourse.Queue{Name: "neighbour", TTL: bourse.NoWait, DeadLetter: bourse.DeadLetter{RoutingKey: "other"}, AtomicSet: "sources"})
	c.declare(bourse.Queue{Name: "other"})
	b := &burst{callers: c, nodes: nodes, source: "source"}
	b.apart("source", "target")
	b.apart("neighbour", "other")
	return b
}

func TestTransfersArriveOnceAndInOrder(t *testing.T) {
	t.Parallel()
	for kind := range transferKinds {
		for fault := range transferFaults {
			simulateSample(t, 3, kind+"/"+fault, func(t *testing.T) { newBurst(t, nil).run(kind, fault) })
		}
	}
}

// A target in the Raft group of its source refuses dead letters while the leader changes.
func TestMovesArriveOnceAndInOrder(t *testing.T) {
	simulate(t, func(t *testing.T) {
		b := newBurst(t, nil)
		b.ok(b.next().Delete(b.ctx, bourse.Queue{Name: "target"}))
		b.declare(bourse.Queue{Name: "target", MaxBytes: burstSize * 250, AtomicSet: "sources"})
		b.run("rejected", "the source's leader changes")
	})
}

func (b *burst) run(kind, fault string) {
	start := transferKinds[kind](b)
	at, want := int64(faultAt), burstSize
	if b.ids == nil { // each run of a schedule takes a second
		at = 2
		want = 6
	}
	if fault == "refusal" {
		at = 2
		b.ok(b.next().Update(b.ctx, bourse.Queue{Name: "target", MaxBytes: int64(want) * 250, AtomicSet: "targets"}))
	}
	isHeld, goOn := b.nodes.holdTransfer(at)
	defer goOn()
	start()
	until(b, "a transfer is held up", isHeld)
	if fault == "refusal" {
		goOn()
		time.Sleep(5 * time.Second) // in virtual time
		require.Less(b, len(b.idsIn("target")), want, "the target has refused nothing")
	}
	transferFaults[fault](b)
	if b.more != nil {
		b.more()
	}
	time.Sleep(100 * time.Millisecond) // a new leader may overtake the old one
	goOn()
	b.ended.Wait()

	var got []string
	until(b, "all have arrived", func() bool {
		for d, err := b.all[0].Get(b.ctx, "target"); err == nil; d, err = b.all[0].Get(b.ctx, "target") {
			got = append(got, d.ID)
			b.ok(d.AckSync(b.ctx))
		}
		if b.again != nil {
			b.again()
		}
		return len(got) >= want
	})
	if b.ids == nil {
		b.checkRuns(got)
		return
	}
	require.Equal(b, b.ids, got)
	b.awaitStats(b.source, func(s bourse.QueueStats) bool { return s.Ready+s.Dying == 0 })
	require.Empty(b, b.idsIn("target"))
}

// checkRuns checks that the ids are those of consecutive runs.
func (b *burst) checkRuns(ids []string) {
	var last time.Time
	for i, id := range ids {
		at, err := time.Parse(time.RFC3339Nano, strings.TrimPrefix(id, "s@"))
		b.ok(err)
		require.True(b, i == 0 || at.Sub(last) == time.Second, "the runs are %v", ids)
		last = at
	}
}

// A node of a4fbc666 would stop at a CmdNextTransfer.
func TestTransfersBeforeTheirFeature(t *testing.T) {
	simulate(t, func(t *testing.T) {
		b := newBurst(t, func(cfg *replicate.Config) {
			seamsIn(cfg).Features = func() []engine.Feature {
				return slices.DeleteFunc(engine.Features(), func(f engine.Feature) bool { return f == engine.FeatureSafeDefaults })
			}
		})
		start := transferKinds["rejected"](b)
		unknown := b.nodes.interrupt(model.CmdNextTransfer)
		start()
		b.more()
		b.awaitStats("target", ready(burstSize))
		require.Equal(t, b.ids, b.idsIn("target"))
		require.False(t, unknown(1) || unknown(2) || unknown(3))
	})
}

// The dead letters of one queue wait for each other, but those of another queue with the same target get their turn.
func TestDeadLetterOvertakesTheBurstOfAnotherQueue(t *testing.T) {
	simulate(t, func(t *testing.T) {
		const many = 5000 // more than a page of receipts
		b := newBurst(t, nil)
		toTarget := bourse.DeadLetter{RoutingKey: "target"}
		b.declare(bourse.Queue{Name: "second", TTL: bourse.NoWait, DeadLetter: toTarget, AtomicSet: "sources"})
		batch := slices.Repeat([]bourse.Message{{RoutingKey: "source", TTL: time.Second}}, many)

		isHeld, goOn := b.nodes.holdTransfer(1)
		defer goOn()
		b.ok(b.all[0].PublishBatch(b.ctx, batch))
		until(b, "a transfer is held up", isHeld)
		b.awaitStats("source", func(s bourse.QueueStats) bool { return s.Dying == many })
		b.put(to("second"), "second")
		until(b, "the dead letter has arrived", func() bool { return slices.Equal(b.idsIn("target"), []string{"second"}) })
		goOn()
		b.awaitStats("target", ready(many+1))
		b.nodes.forgets(b.callers, "target")
	})
}

// A commit takes 30 ms or more, so a forwarder that waited for each dead letter would move about 30 a second.
func TestForwarderCatchesUpUnderSustainedLoad(t *testing.T) {
	testenv.NotQuick(t)
	simulate(t, func(t *testing.T) {
		const perSecond = 1000
		b := newBurst(t, nil)
		testkit.NetworkOf(t).SlowDown()
		batch := slices.Repeat([]bourse.Message{{RoutingKey: "source", TTL: time.Millisecond}}, perSecond/4)
		ticker := time.NewTicker(time.Second / 4)
		defer ticker.Stop()
		dyingAfter := func(seconds int) int {
			for range 4 * seconds {
				b.ok(b.all[0].PublishBatch(b.ctx, batch))
				<-ticker.C
			}
			return b.awaitStats("source", func(bourse.QueueStats) bool { return true }).Dying
		}

		_, goOn := b.nodes.holdTransfer(1)
		defer goOn()
		require.Greater(t, dyingAfter(3), 2*perSecond)
		goOn()
		require.LessOrEqual(t, dyingAfter(5), 2*len(batch))
		b.awaitStats("target", ready(8*perSecond))
	})
}
