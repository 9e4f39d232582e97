package ledger

import (
	"fmt"
	"slices"
	"testing"

	"github.com/stretchr/testify/require"
	"pgregory.net/rapid"

	"github.com/boursemq/bourse/internal/machine/backlog"
	"github.com/boursemq/bourse/internal/model"
)

// Goal: the ledger knows who has which message since when, and the consumer set who is to be served. Method:
// naive models, a slice of deliveries and a scan over consumers, in lock-step under random operations, with the invariants
// checked after each.

// deliver is Allocate and Grant for e.
func (l *Ledger) deliver(e backlog.Entry, c *Consumer, deadline model.Instant) model.SlotID {
	s := l.Allocate()
	l.slots[s].Entry = e
	l.Grant(s, c, deadline)
	return s
}

type plainLedgerDelivery struct {
	e        backlog.Entry
	c        *Consumer
	tag      uint64
	deadline model.Instant
	slot     model.SlotID
}

func TestLedgerModel(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		l, r := New(), ConsumerSet{}
		var deliveries []plainLedgerDelivery
		var free []model.SlotID // a stack
		slots := model.SlotID(0)
		seq, now := uint64(0), model.Instant(0)
		attached := model.ConsumerID(0)
		pick := func(t *rapid.T) int {
			if len(deliveries) == 0 {
				t.Skip("no delivery")
			}
			return rapid.IntRange(0, len(deliveries)-1).Draw(t, "delivery")
		}
		t.Repeat(map[string]func(*rapid.T){
			"attach": func(t *rapid.T) {
				attached++
				if len(r.all) < 4 {
					r.attach(&Consumer{id: attached, prefetch: 1})
				}
			},
			"grant": func(t *rapid.T) {
				if len(r.all) == 0 {
					t.Skip("no consumer")
				}
				c := r.all[rapid.IntRange(0, len(r.all)-1).Draw(t, "consumer")]
				seq++
				now += model.Instant(rapid.IntRange(0, 2).Draw(t, "later"))
				e := backlog.Entry{Seq: seq, Size: uint32(seq), Deliveries: 1}
				deadline := now + model.Instant(rapid.SampledFrom([]int{10, 10, 10, 3}).Draw(t, "deadline"))
				tag := c.lastTag + 1
				s := l.deliver(e, c, deadline)
				r.Fix(c)
				want := slots
				if n := len(free); n > 0 {
					want = free[n-1]
					free = free[:n-1]
				} else {
					slots++
				}
				require.Equal(t, want, s, "old logs name another slot")
				deliveries = append(deliveries, plainLedgerDelivery{e, c, tag, deadline, s})
			},
			"end": func(t *rapid.T) {
				i := pick(t)
				require.Equal(t, deliveries[i].e, l.End(deliveries[i].slot))
				r.Fix(deliveries[i].c)
				require.Equal(t, model.NoSlot, l.Find(deliveries[i].c.id, deliveries[i].tag, deliveries[i].slot))
				free = append(free, deliveries[i].slot)
				deliveries = slices.Delete(deliveries, i, i+1)
			},
			"give memory back": func(*rapid.T) {
				l.spare = nil
				l.spares = 0
			}, // as trim does
			"extend": func(t *rapid.T) {
				i := pick(t)
				deliveries[i].deadline = now + model.Instant(rapid.IntRange(0, 30).Draw(t, "by"))
				l.Extend(deliveries[i].slot, deliveries[i].deadline)
			},
			"detach": func(t *rapid.T) {
				if len(r.all) == 0 {
					t.Skip("no consumer")
				}
				c := r.all[rapid.IntRange(0, len(r.all)-1).Draw(t, "consumer")]
				last := uint64(0)
				for c.oldest != model.NoSlot {
					tag := l.slots[c.oldest].tag
					require.Greater(t, tag, last, "a consumer's deliveries are in the order of their tags")
					last = tag
					free = append(free, c.oldest)
					l.End(c.oldest)
				}
				r.detach(c)
				deliveries = slices.DeleteFunc(deliveries, func(o plainLedgerDelivery) bool { return o.c == c })
			},
			"": func(t *rapid.T) {
				l.Check(&r)
				r.Check()
				require.Equal(t, len(deliveries), l.n)
				due, bytes := model.Instant(0), int64(0)
				held := map[*Consumer]int32{}
				for i, o := range deliveries {
					if i == 0 || o.deadline < due {
						due = o.deadline
					}
					bytes += int64(o.e.Size)
					held[o.c]++
					require.Equal(t, o.slot, l.Find(o.c.id, o.tag, o.slot))
					require.Equal(t, model.NoSlot, l.Find(o.c.id, o.tag+1, o.slot))
					require.Equal(t, model.NoSlot, l.Find(o.c.id+100, o.tag, o.slot))
				}
				require.Equal(t, bytes, l.bytes)
				for _, c := range r.all {
					require.Equal(t, held[c], c.outstanding)
				}
				if next := l.NextDeadline(); len(deliveries) == 0 {
					require.Equal(t, model.NoSlot, next)
				} else {
					require.Equal(t, due, l.slots[next].deadline)
				}
			},
		})
	})
}

// No slot is found outside the table.
func TestLedgerFindBeyondTheTable(t *testing.T) {
	l, c := New(), &Consumer{id: 1, oldest: model.NoSlot, newest: model.NoSlot}
	require.Equal(t, model.NoSlot, l.Find(1, 1, 0))
	s := l.deliver(backlog.Entry{Seq: 1}, c, 5)
	require.Equal(t, s, l.Find(1, 1, s))
	require.Equal(t, model.NoSlot, l.Find(1, 1, -1))
	require.Equal(t, model.NoSlot, l.Find(1, 1, s+1))
	require.Equal(t, model.NoSlot, l.Find(1, 1, 1<<31-1))
}

// The next consumer is the one that a scan over all finds.
func TestConsumerSetModel(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		r := ConsumerSet{}
		next := model.ConsumerID(0)
		for range rapid.SampledFrom([]int{0, maxLinearSearch - 1, maxLinearSearch + 1}).Draw(t, "consumers") {
			next++
			r.attach(&Consumer{id: next})
		}
		pick := func(t *rapid.T) *Consumer {
			if len(r.all) == 0 {
				t.Skip("nobody is here")
			}
			return r.all[rapid.IntRange(0, len(r.all)-1).Draw(t, "consumer")]
		}
		t.Repeat(map[string]func(*rapid.T){
			"attach": func(t *rapid.T) {
				next++
				r.attach(&Consumer{
					id: next, prefetch: int32(rapid.IntRange(0, 4).Draw(t, "prefetch")),
					priority: int32(rapid.IntRange(-1, 1).Draw(t, "priority")),
				})
			},
			"detach": func(t *rapid.T) {
				c := pick(t)
				r.detach(c)
				require.Nil(t, r.Find(c.id))
			},
			"prefetch": func(t *rapid.T) {
				c := pick(t)
				c.prefetch = int32(rapid.IntRange(0, 4).Draw(t, "prefetch"))
				r.Fix(c)
			},
			"serve": func(t *rapid.T) {
				if c := r.Next(); c != nil {
					r.deliveries++
					c.lastServed = r.deliveries
					c.outstanding++
					r.Fix(c)
				}
			},
			"settle": func(t *rapid.T) {
				if c := pick(t); c.outstanding > 0 {
					c.outstanding--
					r.Fix(c)
				}
			},
			"": func(t *rapid.T) {
				r.Check()
				require.True(t, len(r.all) <= maxLinearSearch || r.byID != nil, "many consumers are scanned")
				var want *Consumer
				for _, c := range r.all {
					require.Same(t, c, r.Find(c.id))
					switch {
					case c.outstanding >= c.prefetch:
					case want == nil || c.priority > want.priority:
						want = c
					case c.priority < want.priority:
					case c.outstanding < want.outstanding:
						want = c
					case c.outstanding == want.outstanding && c.lastServed < want.lastServed:
						want = c
					}
				}
				require.Same(t, want, r.Next())
			},
		})
	})
}

// One delivery is made and the oldest one ends, with so many outstanding.
func BenchmarkLedger(b *testing.B) {
	for _, outstanding := range []int{1_000, 1_000_000} {
		b.Run(fmt.Sprintf("outstanding=%d", outstanding), func(b *testing.B) {
			l, c := New(), &Consumer{id: 1, oldest: model.NoSlot, newest: model.NoSlot}
			seq := uint64(0)
			for range outstanding {
				seq++
				l.deliver(backlog.Entry{Seq: seq}, c, model.Instant(seq))
			}
			b.ReportAllocs()
			for b.Loop() {
				seq++
				l.deliver(backlog.Entry{Seq: seq}, c, model.Instant(seq))
				l.End(c.oldest)
			}
		})
	}
}

func TestADeliveryAllocatesNothing(t *testing.T) {
	l, holder := New(), &Consumer{id: 1, oldest: model.NoSlot, newest: model.NoSlot}
	require.Zero(t, testing.AllocsPerRun(5000, func() {
		l.deliver(backlog.Entry{Seq: 1}, holder, 1)
		l.End(holder.oldest)
	}))
}
