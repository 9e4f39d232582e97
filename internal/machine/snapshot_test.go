package machine

import (
	"bytes"
	"errors"
	"io"
	"testing"
	"testing/iotest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse/internal/btree"
	"github.com/boursemq/bourse/internal/logapi"
	"github.com/boursemq/bourse/internal/machine/ledger"
	"github.com/boursemq/bourse/internal/model"
	"github.com/boursemq/bourse/internal/wire"
)

// Goal: a snapshot says everything that a machine is, and what no machine wrote is refused. Method: a machine
// with something in every account is taken apart and together again; then one thing in it is corrupt at a time.
// Random states are the business of TestMachineModel.

// everyAccount is a machine whose queue has ready, delivered, extended, delayed and dying messages, and free slots.
func everyAccount(t testing.TB) *single {
	s := newSingle(t, model.Settings{Priorities: 3, AckDeadline: time.Minute})
	var delivered []Effect
	s.attach(1, 8)
	s.attach(2, 2)
	s.attach(3, 0)
	for i := range 14 {
		s.enqueue(uint8(i))
		delivered = append(delivered, s.effects(EffectDeliver)...)
		s.now++
	}
	require.Len(t, delivered, 10)
	s.attach(1, 1)
	s.attach(2, 1)
	for i, v := range []model.SettleKind{model.SettleAck, model.SettleRelease, model.SettleRelease, model.SettleReject, model.SettleNack,
		model.SettleExtend, model.SettleReject} {
		e := delivered[i]
		c := model.Settle{Queue: e.Queue, Consumer: e.Consumer, Tag: e.Tag, Slot: e.Slot, Kind: v, Pause: time.Duration(i) * time.Second,
			Note: "note", Key: model.KeyOf([]byte{byte(i)}), Result: ""}
		s.apply(c.AppendTo(nil, s.now))
	}
	q := s.q
	require.Positive(t, q.ready.Len())
	require.Equal(t, []int{3, 2}, []int{btree.Len(q.delayed), btree.Len(q.dying)})
	require.Equal(t, 1, *private[int](&q.ledger, "extended", "len"))
	require.GreaterOrEqual(t, len(freeSlots(q)), 2)
	s.m.Check()
	return s
}

func TestSnapshotIsComplete(t *testing.T) {
	s := everyAccount(t)
	b := s.m.AppendTo(nil)
	m, err := DecodeMachine(b, func(logapi.Ref) {})
	require.NoError(t, err)
	m.Check()
	require.True(t, bytes.Equal(b, m.AppendTo(nil)))
	q, again := s.q, m.Order[1]
	require.Equal(t, q.Def, again.Def)
	require.Equal(t, q.counters(), again.counters())
	require.Equal(t, q.NextSeq, again.NextSeq)
	require.Equal(t, q.consumers.Deliveries(), again.consumers.Deliveries())
	require.Equal(t, q.due(), again.due())
	require.Equal(t, []int64{q.ready.Bytes(), q.ledger.Bytes(), q.delayedBytes, q.dyingBytes},
		[]int64{again.ready.Bytes(), again.ledger.Bytes(), again.delayedBytes, again.dyingBytes})
	// Both go on alike: the next command finds the same slot, consumer and message.
	for range 20 {
		s.now += model.Instant(5 * time.Second)
		_, one := s.m.Apply(99, AppendTick(nil, s.now), nil)
		_, two := m.Apply(99, AppendTick(nil, s.now), nil)
		require.Equal(t, withoutWakeEffects(one), withoutWakeEffects(two))
	}
	require.True(t, bytes.Equal(s.m.AppendTo(nil), m.AppendTo(nil)))
}

func withoutWakeEffects(all []Effect) (rest []Effect) {
	for _, e := range all {
		if e.Kind != EffectWake {
			rest = append(rest, e)
		}
	}
	return rest
}

func TestSnapshotCut(t *testing.T) {
	good := everyAccount(t).m.AppendTo(nil)
	for n := range good {
		_, err := DecodeMachine(good[:n], func(logapi.Ref) {})
		require.Error(t, err, "cut after %d of %d bytes", n, len(good))
	}
	_, err := DecodeMachine(append(good[:len(good):len(good)], 0), func(logapi.Ref) {})
	require.Error(t, err, "with more behind it")
	good[0]++
	_, err = DecodeMachine(good, func(logapi.Ref) {})
	require.ErrorContains(t, err, "version 2")
}

// A snapshot that is read as it comes, in pieces, makes the same machine; one that ends early, or whose source fails, makes none.
func TestSnapshotStreamed(t *testing.T) {
	good := everyAccount(t).m.AppendTo(nil)
	refs := func(all *[]logapi.Ref) func(logapi.Ref) { return func(r logapi.Ref) { *all = append(*all, r) } }
	var want, got []logapi.Ref
	_, err := DecodeMachine(good, refs(&want))
	require.NoError(t, err)
	m, err := ReadMachine(wire.NewStreamReader(iotest.OneByteReader(bytes.NewReader(good)), len(good)), refs(&got))
	require.NoError(t, err)
	require.Equal(t, want, got)
	require.True(t, bytes.Equal(good, m.AppendTo(nil)))
	for n := range good {
		_, err := ReadMachine(wire.NewStreamReader(bytes.NewReader(good), n), func(logapi.Ref) {})
		require.ErrorIs(t, err, wire.ErrMalformed, "cut after %d of %d bytes", n, len(good))
		_, err = ReadMachine(wire.NewStreamReader(bytes.NewReader(good[:n]), len(good)), func(logapi.Ref) {})
		require.ErrorIs(t, err, io.ErrUnexpectedEOF, "%d of %d bytes are there", n, len(good))
	}
	broken := errors.New("broken")
	_, err = ReadMachine(wire.NewStreamReader(iotest.ErrReader(broken), len(good)), func(logapi.Ref) {})
	require.ErrorIs(t, err, broken)
}

func TestSnapshotCorrupt(t *testing.T) {
	held := func(q *Queue, i int) *ledger.Delivery {
		s := *private[model.SlotID](&q.ledger, "oldest")
		for range i {
			s = *private[model.SlotID](q.ledger.At(s), "newer")
		}
		return q.ledger.At(s)
	}
	block := func(q *Queue) []Entry { return q.ready.OpenBlock() }
	cases := map[string]func(q *Queue){
		"a slot free twice":       func(q *Queue) { freeSlots(q)[0] = freeSlots(q)[1] },
		"a held slot free":        func(q *Queue) { freeSlots(q)[0] = q.ledger.NextDeadline() },
		"a slot beyond the table": func(q *Queue) { freeSlots(q)[0] = model.SlotID(len(q.ledger.Slots())) },
		"a tag twice": func(q *Queue) {
			*private[uint64](held(q, 0), "tag") = held(q, 1).Tag()
			*private[*ledger.Consumer](held(q, 0), "holder") = held(q, 1).Holder()
		},
		"a tag never given":      func(q *Queue) { *private[uint64](held(q, 0), "tag") = held(q, 0).Holder().LastTag() + 1 },
		"a tag of zero":          func(q *Queue) { *private[uint64](held(q, 0), "tag") = 0 },
		"deadlines out of order": func(q *Queue) { *private[model.Instant](held(q, 0), "deadline") = held(q, 1).Deadline() + 1 },
		"a consumer twice":       func(q *Queue) { *private[model.ConsumerID](q.consumers.All()[0], "id") = q.consumers.All()[1].ID() },
		"a prefetch too high":    func(q *Queue) { *private[int32](q.consumers.All()[0], "prefetch") = model.MaxPrefetch + 1 },
		"a level too high":       func(q *Queue) { held(q, 0).Level = 3 },
		"ready out of order":     func(q *Queue) { e := block(q); e[0], e[1] = e[1], e[0] },
		"a death without reason": func(q *Queue) {
			d, _ := btree.Min(q.dying)
			d.reason = 0
			btree.ReplaceOrInsert(q.dying, d)
		},
	}
	for name, corrupt := range cases {
		t.Run(name, func(t *testing.T) {
			s := everyAccount(t)
			corrupt(s.q)
			_, err := DecodeMachine(s.m.AppendTo(nil), func(logapi.Ref) {})
			require.Error(t, err)
		})
	}
}

func freeSlots(q *Queue) []model.SlotID { return *private[[]model.SlotID](&q.ledger, "free") }
