package machine

import (
	"fmt"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse/internal/invariant"
	"github.com/boursemq/bourse/internal/logapi"
	"github.com/boursemq/bourse/internal/model"
)

// Goal: what a message costs in the machine, alone and with a backlog of a million, and that it allocates nothing. Method: benchmarks that
// add one message and remove one, so that the backlog stays constant. The same loops run under testing.AllocsPerRun, which reports the
// amortised count.

// cycle is one message through the machine: it is enqueued, the one delivered is acked, and the next is delivered.
type cycle struct {
	*single
	body []byte
	cmd  []byte
}

func newCycle(t testing.TB, waiting int) *cycle {
	c := &cycle{single: newSingle(t, model.Settings{}), body: make([]byte, 100)}
	c.q.ready.UseFullBlocks()
	for range waiting {
		c.enqueue(0)
	}
	c.attach(1, 1)
	return c
}

func (c *cycle) run() {
	c.now++
	c.cmd = model.AppendTargets(model.AppendHeader(c.cmd[:0], model.CmdEnqueue, c.now), []model.QueueID{c.q.Def.ID})
	c.cmd = append(c.cmd, 0, 0)
	c.cmd = append(c.cmd, c.body...)
	c.apply(c.cmd)
	oldest := c.q.ledger.NextDeadline()
	tag := c.q.ledger.At(oldest).Tag()
	c.cmd = model.Settle{Queue: c.q.Def.ID, Consumer: c.consumer(1), Tag: tag, Slot: oldest}.AppendTo(c.cmd[:0], c.now)
	c.apply(c.cmd)
}

func BenchmarkMachine(b *testing.B) {
	for _, waiting := range waitingCounts {
		b.Run(fmt.Sprintf("waiting=%d", waiting), func(b *testing.B) {
			c := newCycle(b, waiting)
			b.ReportAllocs()
			for b.Loop() {
				c.run()
			}
			b.ReportMetric(float64(c.q.Count.Acked)/b.Elapsed().Seconds(), "messages/s")
		})
	}
}

// A page of 64 out of the middle of a queue.
func BenchmarkLook(b *testing.B) {
	for _, waiting := range waitingCounts {
		b.Run(fmt.Sprintf("waiting=%d", waiting), func(b *testing.B) {
			c := newCycle(b, waiting)
			at := model.Position{Seq: uint64(waiting / 2), State: model.StateReady}
			page := make([]model.Item, 0, model.BrowsePage)
			b.ReportAllocs()
			for b.Loop() {
				page, _ = c.q.Browse(at, 255, model.BrowsePage, page[:0])
			}
		})
	}
}

// A snapshot, per message that waits.
func BenchmarkSnapshot(b *testing.B) {
	c := newCycle(b, 100_000)
	bytes := c.m.AppendTo(nil)
	b.Run("write", func(b *testing.B) {
		for b.Loop() {
			bytes = c.m.AppendTo(bytes[:0])
		}
		b.ReportMetric(float64(b.Elapsed().Nanoseconds())/float64(b.N)/100_000, "ns/message")
		b.ReportMetric(float64(len(bytes))/100_000, "bytes/message")
	})
	b.Run("read", func(b *testing.B) {
		for b.Loop() {
			if _, err := DecodeMachine(bytes, func(logapi.Ref) {}); err != nil {
				b.Fatal(err)
			}
		}
		b.ReportMetric(float64(b.Elapsed().Nanoseconds())/float64(b.N)/100_000, "ns/message")
	})
}

func TestMachineAllocatesNothing(t *testing.T) {
	if invariant.Costly {
		t.Skip("the costly checks allocate")
	}

	c := newCycle(t, 10_000)
	require.Zero(t, testing.AllocsPerRun(5000, c.run), "enqueue, dispatch and ack")
	// Coming back costs a search in a tree, which allocates at most when it grows.
	require.LessOrEqual(t, testing.AllocsPerRun(5000, func() {
		c.now++
		oldest := c.q.ledger.NextDeadline()
		dv := c.q.ledger.At(oldest)
		c.cmd = model.Settle{
			Queue: c.q.Def.ID, Consumer: dv.Holder().ID(), Tag: dv.Tag(), Slot: oldest, Kind: model.SettleRelease, Pause: time.Duration(0),
		}.AppendTo(c.cmd[:0], c.now)
		c.apply(c.cmd)
	}), 1.0, "release and dispatch")
}

// waitingCounts are the sizes of the backlog with which benchmarks run.
var waitingCounts = []int{1_000, 1_000_000}
