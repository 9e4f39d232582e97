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
	"github.com/boursemq/bourse/internal/model"
	"github.com/boursemq/bourse/internal/test/patience"
)

// Goal: what a queue weighs is what it takes of the heap, whatever its messages use, and it gives that back. Method: a machine alone is
// filled with many messages that use one feature, and the growth of the heap is compared with that of the weight. What the weight has for
// the log and for subscriptions is taken off.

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

// lendSeveral publishes messages and lends all of them to a consumer, which then gets no more.
func (s *single) lendSeveral() (lent []Effect) {
	s.sendSeveral(func(int) model.Message { return model.Message{} })
	s.attach(1, filled)
	lent = s.effects(EffectDeliver)
	require.Len(s.t, lent, filled)
	s.attach(1, 0)
	return lent
}

// ackAll acks what lendSeveral has lent. Free slots stay, and so they are there before the memory is looked at.
func (s *single) ackAll() {
	s.apply(AckUpTo{s.q.Def.ID, s.consumer(1), s.q.consumers.all[0].lastTag}.AppendTo(nil, s.now))
	require.Zero(s.t, s.q.Size())
}

func withSlots(s *single) {
	s.lendSeveral()
	s.ackAll()
}

func shuffled(lent []Effect) []Effect {
	rand.New(rand.NewPCG(1, 1)).Shuffle(len(lent), func(i, j int) { lent[i], lent[j] = lent[j], lent[i] })
	return lent
}

func (s *single) settleEach(lent []Effect, c model.Settle) {
	for i, e := range lent {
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
		s.lendSeveral()
		s.apply(Detach{s.q.Def.ID, s.consumer(1), false}.AppendTo(nil, s.now))
	}},
	{"came back in any order", model.Settings{}, withSlots, func(s *single) {
		s.settleEach(shuffled(s.lendSeveral()), model.Settle{Kind: model.SettleRelease})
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
		lent := s.effects(EffectDeliver)
		s.several(func(i int) {
			s.settleLoans(lent, model.SettleAck, 0)
			lent = s.effects(EffectDeliver)
			s.send(model.Message{GroupID: fmt.Sprint("group ", i%997)})
		})
	}},
	{"groups that wait for a time", model.Settings{}, nil, func(s *single) {
		s.sendSeveral(func(i int) model.Message {
			return model.Message{GroupID: fmt.Sprint(longText, i), DeliverAt: s.later()}
		})
	}},
	{"a TTL", model.Settings{}, nil, func(s *single) { s.sendSeveral(func(int) model.Message { return model.Message{TTL: time.Hour} }) }},
	{"all kinds of TTL", model.Settings{}, nil, func(s *single) {
		r := rand.New(rand.NewPCG(1, 1))
		s.sendSeveral(func(int) model.Message {
			return model.Message{TTL: time.Hour + time.Duration(r.Int64N(int64(time.Hour)))}
		})
	}},
	{"a delay", model.Settings{}, nil, func(s *single) { s.sendSeveral(func(int) model.Message { return model.Message{DeliverAt: s.later()} }) }},
	{"all kinds of delay", model.Settings{}, nil, func(s *single) {
		r := rand.New(rand.NewPCG(1, 1))
		s.sendSeveral(func(int) model.Message {
			return model.Message{DeliverAt: s.later().Add(time.Duration(r.Int64N(int64(time.Hour))))}
		})
	}},
	{"a pause after a failure", model.Settings{}, withSlots, func(s *single) {
		s.settleEach(s.lendSeveral(), model.Settle{Kind: model.SettleNack, Pause: time.Hour})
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
		s.settleEach(s.lendSeveral(), model.Settle{Kind: model.SettleDone})
	}},
	{"known by id", model.Settings{Status: model.StatusMemory{Window: time.Hour}}, nil, func(s *single) {
		s.sendSeveral(func(i int) model.Message { return model.Message{ID: fmt.Sprint(i)} })
	}},
	{"outcomes", model.Settings{Status: model.StatusMemory{Window: time.Hour}}, withSlots, func(s *single) {
		s.sendSeveral(func(i int) model.Message { return model.Message{ID: fmt.Sprint(i)} })
		s.attach(1, filled)
		s.settleEach(s.effects(EffectDeliver), model.Settle{Kind: model.SettleAck, Result: longText})
		require.GreaterOrEqual(s.t, s.q.status.len(), filled)
	}},
	{"unacked", model.Settings{}, nil, func(s *single) { s.lendSeveral() }},
	{"extended", model.Settings{}, nil, func(s *single) {
		s.settleEach(s.lendSeveral(), model.Settle{Kind: model.SettleExtend, Pause: time.Hour})
	}},
	{"dead", model.Settings{DeadLetter: model.DeadLetter{Exchange: "dead"}}, withSlots, func(s *single) {
		s.settleEach(s.lendSeveral(), model.Settle{Kind: model.SettleReject, Note: longText})
		require.Equal(s.t, filled, btree.Len(s.q.dying))
	}},
}

// memory returns what the queue takes of the heap by its weight, and the heap.
func (s *single) memory() (counted, heaped int64) {
	s.m.MemoryChange()
	s.out = nil
	heap() // pools let go of what they have at the second collection
	w := s.q.MemoryUsage()
	return w.Messages + w.IDs - RecordBytes*int64(s.q.Size()) - bufferBytes*int64(s.q.ledger.n), heap()
}

func TestWeightIsMemory(t *testing.T) {
	patience.OnlyLong(t)
	if invariant.Costly {
		t.Skip("tens of thousands of messages, walked after each command")
	}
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
	if invariant.Costly {
		t.Skip("tens of thousands of messages, walked after each command")
	}
	for _, c := range []struct {
		name string
		fill func(s *single)
	}{
		{"unacked", func(s *single) { s.lendSeveral() }},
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
	var lent []Effect
	lend := func(n int) (slots []model.SlotID) {
		for range n {
			s.enqueue(0)
			for _, e := range s.effects(EffectDeliver) {
				lent = append(lent, e)
				slots = append(slots, e.Slot)
			}
		}
		return slots
	}
	lend(1000)
	order := shuffled(slices.Clone(lent))
	s.settleEach(order, model.Settle{Kind: model.SettleAck})
	require.Equal(t, 1000, s.q.ledger.spares)
	s.m.MemoryChange()
	require.Zero(t, s.q.ledger.spares)
	want := make([]model.SlotID, 0, len(order))
	for _, e := range slices.Backward(order) {
		want = append(want, e.Slot)
	}
	require.Equal(t, want, lend(1000))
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
