package machine

import (
	"fmt"
	"slices"
	"testing"
	"time"
	"unsafe"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse/internal/btree"
	"github.com/boursemq/bourse/internal/invariant"
	"github.com/boursemq/bourse/internal/logapi"
	"github.com/boursemq/bourse/internal/machine/groups"
	"github.com/boursemq/bourse/internal/model"
	"github.com/boursemq/bourse/internal/route"
	"github.com/boursemq/bourse/internal/test/testenv"
)

// Goal: what random walks (TestMachineModel) and scripts cannot say of groups: that their number and the backlog behind them costs nothing
// at a dispatch, that a ready set with groups is the list that it stands for, and that a snapshot which no machine wrote is refused.
// Method: a machine with 100,000 groups, all but one held; a sorted slice in lock-step; a corrupt machine.

func (s *single) send(m model.Message) Applied {
	cmd := model.AppendTargets(model.AppendHeader(nil, model.CmdEnqueue, s.now), []model.QueueID{s.q.Def.ID})
	return s.apply(model.AppendMessage(cmd, &m, model.MessageID{}, nil))
}

// settleDeliveries settles every delivery among the effects.
func (s *single) settleDeliveries(delivered []Effect, v model.SettleKind, pause time.Duration) {
	for _, e := range delivered {
		s.apply(model.Settle{Queue: e.Queue, Consumer: e.Consumer, Tag: e.Tag, Slot: e.Slot, Kind: v, Pause: pause, Note: "",
			Key: model.IDKey{}, Result: ""}.AppendTo(nil, s.now))
	}
}

// manyGroups is a machine with n groups that are held, each by a message unacked or resting, with another one behind it, and one
// group that is not.
func manyGroups(t testing.TB, n int) *single {
	s := newSingle(t, model.Settings{AckDeadline: time.Hour})
	s.attach(1, min(n, model.MaxPrefetch))
	s.attach(2, min(n, model.MaxPrefetch))
	var delivered []Effect
	for i := range 2 * n {
		s.send(model.Message{GroupID: fmt.Sprint("group ", i%n)})
		delivered = append(delivered, s.effects(EffectDeliver)...)
	}
	require.Len(t, delivered, n)
	require.Equal(t, n, s.q.ready.Len())
	s.attach(1, 0)
	s.attach(2, 0)
	s.settleDeliveries(delivered[:n/2], model.SettleRelease, time.Hour)
	s.attach(3, 1)
	return s
}

// One message in, and one out, of a group that is not held, while others are.
func BenchmarkGroups(b *testing.B) {
	for _, n := range []int{1, 1_000, 100_000} {
		b.Run(fmt.Sprintf("held=%d", n), func(b *testing.B) {
			s := manyGroups(b, n)
			b.ReportAllocs()
			for b.Loop() {
				s.send(model.Message{GroupID: "free"})
				s.settleDeliveries(s.effects(EffectDeliver), model.SettleAck, 0)
			}
		})
	}
}

// What a dispatch looks at does not grow with what it may not take: positions of groups that are held stand before all others, and
// the first of a level is found from above. So the next one is right with any number of groups, and the cost is that of a tree.
func TestGroupsHeldAreNotScanned(t *testing.T) {
	n := testenv.Quick(1_000, 10_000)
	if invariant.Costly { // which looks at all of them after each command
		n = 1_000
	}
	s := manyGroups(t, n)
	s.m.Check()
	level, g := s.q.next(s.now)
	require.Equal(t, groups.NoLevel, level)
	require.Nil(t, g)
	s.attach(3, 0)
	for range 3 {
		s.send(model.Message{GroupID: "free"})
	}
	allocs := testing.AllocsPerRun(100, func() {
		if !s.q.servable() {
			t.Fatal("nothing to serve")
		}
		if level, g := s.q.next(s.now); level != 0 || g.Name() != "free" {
			t.Fatalf("next is %d %+v", level, g)
		}
	})
	require.LessOrEqual(t, allocs, 2.0)
	// The machine survives a snapshot.
	b := s.m.AppendTo(nil)
	m, err := DecodeMachine(b, func(logapi.Ref) {})
	require.NoError(t, err)
	m.Check()
	require.True(t, slices.Equal(b, m.AppendTo(nil)))
}

// A queue without groups has no structure for them, and one whose groups are gone begins anew.
func TestGroupsCostNothingWithout(t *testing.T) {
	s := newSingle(t, model.Settings{})
	s.attach(1, 1)
	s.enqueue(0)
	require.False(t, s.q.groups.HasTrees())
	require.Nil(t, s.q.ready.FollowGrouped(nil, nil), "there is a tree to follow")
	require.Nil(t, s.q.optionals)
	require.Equal(t, uintptr(40), unsafe.Sizeof(Entry{}))
	s.settleDeliveries(s.effects(EffectDeliver), model.SettleAck, 0)
	before := s.m.AppendTo(nil)
	s.send(model.Message{GroupID: "g"})
	s.settleDeliveries(s.effects(EffectDeliver), model.SettleAck, 0)
	again := newSingle(t, model.Settings{})
	again.attach(1, 1)
	for range 2 {
		again.enqueue(0)
		again.settleDeliveries(again.effects(EffectDeliver), model.SettleAck, 0)
	}
	for _, counter := range slices.Concat(again.q.counters(), s.q.counters()) {
		*counter = 0
	}
	require.Equal(t, again.m.AppendTo(nil), s.m.AppendTo(nil), "a group that is gone leaves something behind")
	require.NotEqual(t, before, s.m.AppendTo(nil))
}

func TestSnapshotOfGroupsCorrupt(t *testing.T) {
	made := func(t *testing.T) *single {
		s := newSingle(t, model.Settings{Priorities: 2})
		s.attach(1, 3)
		for i, group := range []string{"a", "b", "a", "", "c", "b", "c"} {
			s.send(model.Message{GroupID: group, Priority: uint8(i % 2)})
		}
		s.attach(1, 1)
		require.Equal(t, 3, s.q.ledger.Len())
		s.settleDeliveries(s.m.deliveryEffects(s.q)[:1], model.SettleRelease, time.Second)
		s.m.Check()
		return s
	}
	rename := func(q *Queue, seq uint64, group string) {
		x, ok := btree.Get(q.optionals, optional{seq: seq})
		require.True(t, ok)
		x.group = group
		btree.ReplaceOrInsert(q.optionals, x)
	}
	turns := func(q *Queue) []uint64 { return *private[[]uint64](&q.groups, "order", "ungroupedTurns") }
	good := made(t)
	m, err := DecodeMachine(good.m.AppendTo(nil), func(logapi.Ref) {})
	require.NoError(t, err)
	m.Check()
	b := good.m.AppendTo(nil)
	for n := range b {
		_, err := DecodeMachine(b[:n], func(logapi.Ref) {})
		require.Error(t, err, "cut after %d of %d bytes", n, len(b))
	}
	for name, corrupt := range map[string]func(q *Queue){
		"a turn not taken yet":             func(q *Queue) { *private[uint64](&q.groups, "order", "turn") = 1 },
		"a turn twice":                     func(q *Queue) { turns(q)[0] = *private[uint64](q.groups.Find("a"), "turn") },
		"a turn of a level not taken yet":  func(q *Queue) { turns(q)[1] = *private[uint64](&q.groups, "order", "turn") + 1 },
		"a name twice":                     func(q *Queue) { *private[string](q.groups.Find("a"), "name") = "b" },
		"no name":                          func(q *Queue) { *private[string](q.groups.Find("a"), "name") = "" },
		"a group that is not there":        func(q *Queue) { *private[string](q.groups.Find("a"), "name") = "z" },
		"a delivery of a group not listed": func(q *Queue) { rename(q, 2, "z") },
		"a ready message of one":           func(q *Queue) { rename(q, 3, "z") },
		"a resting message of one":         func(q *Queue) { rename(q, 1, "z") },
		"a name longer than names may be":  func(q *Queue) { rename(q, 3, string(make([]byte, route.MaxNameBytes+1))) },
	} {
		t.Run(name, func(t *testing.T) {
			s := made(t)
			corrupt(s.q)
			_, err := DecodeMachine(s.m.AppendTo(nil), func(logapi.Ref) {})
			require.Error(t, err)
		})
	}
}

// deliveryEffects are the deliveries that made the deliveries of q, by slot.
func (m *Machine) deliveryEffects(q *Queue) (out []Effect) {
	for s := range q.ledger.Slots() {
		if q.ledger.Slots()[s] != nil {
			out = q.appendDelivery(model.SlotID(s), out)
		}
	}
	return out
}
