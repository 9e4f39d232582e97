package machine

import (
	"fmt"
	"math/rand/v2"
	"runtime"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse/internal/btree"
	"github.com/boursemq/bourse/internal/invariant"
	"github.com/boursemq/bourse/internal/machine/ledger"
	"github.com/boursemq/bourse/internal/model"
	"github.com/boursemq/bourse/internal/test/testenv"
)

// Goal: the memory usage that a queue reports is what it takes on the heap, whichever features its messages use, and the queue releases
// that memory. Method: a machine is filled with many messages that use one feature, and the growth of the heap is compared with the
// reported growth, less the shares of the log and the subscriptions.

const filled = 50_000

// several calls f for so many messages, at a time of its own each.
func (s *single) several(f func(i int)) {
	for i := range filled {
		s.now += 1000
		f(i)
	}
}

func (s *single) sendSeveral(of func(i int) model.Message) {
	s.several(func(i int) {
		m := of(i)
		require.Equal(s.t, AnswerOK, s.send(m).Answer.Code)
	})
}

func (s *single) later() time.Time { return time.Unix(0, int64(s.now)).Add(time.Hour) }

// deliverSeveral publishes messages and delivers all of them to a consumer, which then gets no more.
func (s *single) deliverSeveral() (delivered []Effect) {
	s.sendSeveral(func(int) model.Message { return model.Message{} })
	s.attach(1, filled)
	delivered = s.effects(EffectDeliver)
	require.Len(s.t, delivered, filled)
	s.attach(1, 0)
	return delivered
}

// ackAll acks what deliverSeveral has delivered. Free slots stay, and so they are there before the memory is looked at.
func (s *single) ackAll() {
	s.apply(AckUpTo{s.q.Def.ID, s.consumer(1), s.q.consumers.All()[0].LastTag()}.AppendTo(nil, s.now))
	require.Zero(s.t, s.q.Size())
}

func withSlots(s *single) {
	s.deliverSeveral()
	s.ackAll()
}

func shuffled(delivered []Effect) []Effect {
	rand.New(rand.NewPCG(1, 1)).Shuffle(len(delivered), func(i, j int) { delivered[i], delivered[j] = delivered[j], delivered[i] })
	return delivered
}

func (s *single) settleEach(delivered []Effect, c model.Settle) {
	for i, e := range delivered {
		c.Queue = e.Queue
		c.Consumer = e.Consumer
		c.Tag = e.Tag
		c.Slot = e.Slot
		if c.Kind == model.SettleDone {
			c.Key = model.KeyOf(fmt.Append(nil, i))
		}
		s.now += 1000
		s.apply(c.AppendTo(nil, s.now))
	}
}

var longText = strings.Repeat("x", 100)

// memoryFeatures are queues with many messages of one kind.
var memoryFeatures = []struct {
	name   string
	def    model.Settings
	before func(s *single) // what happens before the memory is looked at; or nil
	fill   func(s *single)
}{
	{"in order", model.Settings{}, nil, func(s *single) { s.sendSeveral(func(int) model.Message { return model.Message{} }) }},
	{"came back in order", model.Settings{}, withSlots, func(s *single) {
		s.deliverSeveral()
		s.apply(Detach{s.q.Def.ID, s.consumer(1), false}.AppendTo(nil, s.now))
	}},
	{"came back in any order", model.Settings{}, withSlots, func(s *single) {
		s.settleEach(shuffled(s.deliverSeveral()), model.Settle{Kind: model.SettleRelease})
	}},
	{"few groups", model.Settings{}, nil, func(s *single) {
		s.sendSeveral(func(i int) model.Message { return model.Message{GroupID: fmt.Sprint("group ", i%10)} })
	}},
	{"many groups", model.Settings{}, nil, func(s *single) {
		s.sendSeveral(func(i int) model.Message { return model.Message{GroupID: fmt.Sprint("group ", i%(filled/2))} })
	}},
	{"a group for each", model.Settings{}, nil, func(s *single) {
		s.sendSeveral(func(i int) model.Message { return model.Message{GroupID: fmt.Sprint(longText, i)} })
	}},
	{"groups that are worked on", model.Settings{}, nil, func(s *single) {
		s.sendSeveral(func(i int) model.Message { return model.Message{GroupID: fmt.Sprint("group ", i%1000)} })
		s.attach(1, 1)
		delivered := s.effects(EffectDeliver)
		s.several(func(i int) {
			s.settleDeliveries(delivered, model.SettleAck, 0)
			delivered = s.effects(EffectDeliver)
			s.send(model.Message{GroupID: fmt.Sprint("group ", i%997)})
		})
	}},
	{"groups that wait for a time", model.Settings{}, nil, func(s *single) {
		s.sendSeveral(func(i int) model.Message {
			return model.Message{GroupID: fmt.Sprint(longText, i), DeliverAt: s.later()}
		})
	}},
	{"paused groups", model.Settings{}, nil, func(s *single) {
		s.several(func(i int) { s.control(fmt.Sprintf("%08d", i), model.GroupPause, model.GroupLimits{}) })
	}},
	{"groups with limits, in any order", model.Settings{}, nil, func(s *single) {
		s.several(func(i int) { s.limitGroup(fmt.Sprintf("%08d", i*7919%filled), hourly) })
	}},
	{"a TTL", model.Settings{}, nil, func(s *single) { s.sendSeveral(func(int) model.Message { return model.Message{TTL: time.Hour} }) }},
	{"all kinds of TTL", model.Settings{}, nil, func(s *single) {
		r := rand.New(rand.NewPCG(1, 1))
		s.sendSeveral(func(int) model.Message {
			return model.Message{TTL: time.Hour + time.Duration(r.Int64N(int64(time.Hour)))}
		})
	}},
	{"a delay", model.Settings{}, nil, func(s *single) {
		s.sendSeveral(func(int) model.Message { return model.Message{DeliverAt: s.later()} })
	}},
	{"all kinds of delay", model.Settings{}, nil, func(s *single) {
		r := rand.New(rand.NewPCG(1, 1))
		s.sendSeveral(func(int) model.Message {
			return model.Message{DeliverAt: s.later().Add(time.Duration(r.Int64N(int64(time.Hour))))}
		})
	}},
	{"a pause after a failure", model.Settings{}, withSlots, func(s *single) {
		s.settleEach(s.deliverSeveral(), model.Settle{Kind: model.SettleNack, Pause: time.Hour})
	}},
	{"10 priorities", model.Settings{Priorities: 10}, nil, func(s *single) {
		s.sendSeveral(func(i int) model.Message { return model.Message{Priority: uint8(i % 10)} })
	}},
	{"256 priorities", model.Settings{Priorities: 256}, nil, func(s *single) {
		s.sendSeveral(func(i int) model.Message { return model.Message{Priority: uint8(i)} })
	}},
	{"ids of Dedup", model.Settings{Dedup: model.Dedup{Window: time.Hour}}, nil, func(s *single) {
		s.sendSeveral(func(i int) model.Message { return model.Message{ID: fmt.Sprint(i)} })
	}},
	{"ids of the inbox", model.Settings{Inbox: model.InboxMemory{Window: time.Hour}}, withSlots, func(s *single) {
		s.settleEach(s.deliverSeveral(), model.Settle{Kind: model.SettleDone})
	}},
	{"known by id", model.Settings{Status: model.StatusMemory{Window: time.Hour}}, nil, func(s *single) {
		s.sendSeveral(func(i int) model.Message { return model.Message{ID: fmt.Sprint(i)} })
	}},
	{"outcomes", model.Settings{Status: model.StatusMemory{Window: time.Hour}}, withSlots, func(s *single) {
		s.sendSeveral(func(i int) model.Message { return model.Message{ID: fmt.Sprint(i)} })
		s.attach(1, filled)
		s.settleEach(s.effects(EffectDeliver), model.Settle{Kind: model.SettleAck, Result: longText})
		require.GreaterOrEqual(s.t, s.q.status.Len(), filled)
	}},
	{"unacked", model.Settings{}, nil, func(s *single) { s.deliverSeveral() }},
	{"extended", model.Settings{}, nil, func(s *single) {
		s.settleEach(s.deliverSeveral(), model.Settle{Kind: model.SettleExtend, Pause: time.Hour})
	}},
	{"dead", model.Settings{DeadLetter: model.DeadLetter{Exchange: "dead"}}, withSlots, func(s *single) {
		s.settleEach(s.deliverSeveral(), model.Settle{Kind: model.SettleReject, Note: longText})
		require.Equal(s.t, filled, btree.Len(s.q.dying))
	}},
}

// memory returns the heap that the queue reports to take, and the size of the heap.
func (s *single) memory() (counted, heaped int64) {
	s.m.MemoryChange()
	s.out = nil
	heap() // pools let go of what they have at the second collection
	w := s.q.MemoryUsage()
	return w.Messages + w.IDs - RecordBytes*int64(s.q.Size()) - ledger.BufferBytes*int64(s.q.ledger.Len()), heap()
}

func TestMemoryUsageMatchesTheHeap(t *testing.T) {
	testenv.OnlyLong(t)
	if invariant.Costly {
		t.Skip("tens of thousands of messages, walked after each command")
	}
	defer btree.UseFullBlocks()()
	for _, f := range memoryFeatures {
		t.Run(f.name, func(t *testing.T) {
			s := newSingle(t, f.def)
			s.q.ready.UseFullBlocks()
			if f.before != nil {
				f.before(s)
			}
			countedBefore, heapBefore := s.memory()
			f.fill(s)
			counted, took := s.memory()
			counted = counted - countedBefore
			took = took - heapBefore
			t.Logf("%.1f bytes for each, counted %.1f", float64(took)/filled, float64(counted)/filled)
			require.InEpsilon(t, took, counted, 0.15)
			runtime.KeepAlive(s)
		})
	}
}

// What is left of unacked messages is their slots, and nothing is left of groups.
func TestMemoryIsGivenBack(t *testing.T) {
	testenv.NotQuick(t)
	if invariant.Costly {
		t.Skip("tens of thousands of messages, walked after each command")
	}
	for _, c := range []struct {
		name string
		fill func(s *single)
	}{
		{"unacked", func(s *single) { s.deliverSeveral() }},
		{"groups", func(s *single) {
			s.sendSeveral(func(i int) model.Message { return model.Message{GroupID: fmt.Sprint("group ", i)} })
			s.attach(1, filled)
		}},
	} {
		t.Run(c.name, func(t *testing.T) {
			s := newSingle(t, model.Settings{})
			s.q.ready.UseFullBlocks()
			_, before := s.memory()
			c.fill(s)
			s.ackAll()
			counted, after := s.memory()
			require.Zero(t, counted)
			t.Logf("%.1f bytes are left for each", float64(after-before)/filled)
			require.Less(t, after-before, int64(16*filled))
			s.m.Check()
		})
	}
}

// Slots are used in the order in which they always were, also when the memory behind them was given back. Logs name them.
func TestSlotsKeepTheirNumbers(t *testing.T) {
	s := newSingle(t, model.Settings{})
	s.attach(1, 1000)
	var delivered []Effect
	deliver := func(n int) (slots []model.SlotID) {
		for range n {
			s.enqueue(0)
			for _, e := range s.effects(EffectDeliver) {
				delivered = append(delivered, e)
				slots = append(slots, e.Slot)
			}
		}
		return slots
	}
	deliver(1000)
	order := shuffled(slices.Clone(delivered))
	s.settleEach(order, model.Settle{Kind: model.SettleAck})
	require.Equal(t, 1000, *private[int](&s.q.ledger, "spares"))
	s.m.MemoryChange()
	require.Zero(t, *private[int](&s.q.ledger, "spares"))
	want := make([]model.SlotID, 0, len(order))
	for _, e := range slices.Backward(order) {
		want = append(want, e.Slot)
	}
	require.Equal(t, want, deliver(1000))
	s.m.Check()
}

// A queue takes memory for the levels that it uses, not for those that it could.
func TestUnusedLevelsTakeNoMemory(t *testing.T) {
	const n = 1000
	each := func(def model.Settings) int64 {
		queues := make([]*Queue, n)
		before := heap()
		for i := range queues {
			queues[i] = newQueue(model.QueueDef{Settings: def})
		}
		took := heap() - before
		runtime.KeepAlive(queues)
		return took / n
	}
	one, all := each(model.Settings{Priorities: 1}), each(model.Settings{Priorities: model.MaxPriorities})
	t.Logf("%d bytes with one level, %d with all", one, all)
	require.InDelta(t, one, all, 50)
	require.Less(t, all, int64(3000))
}
