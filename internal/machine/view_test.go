package machine

import (
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse/internal/logapi"
	"github.com/boursemq/bourse/internal/model"
	"github.com/boursemq/bourse/internal/topology"
)

// Goal: a view is the state of its moment, whatever the machine does afterwards and while the view is written. Method: a queue goes
// through random commands; now and then its snapshot is taken at once, and a view that is written on another goroutine while
// the commands go on, or only at the end. Both must be equal. The race detector watches the sharing.

func TestViewIsOfItsMoment(t *testing.T) {
	const seed = 7
	r := rand.New(rand.NewPCG(seed, seed))
	m := NewMachine(RoleAll, topology.New(topology.Limits{}))
	now, ref := model.Instant(1), logapi.Ref(0)
	held := []Effect{} // deliveries without a settlement
	apply := func(cmd []byte) logapi.Answer {
		ref++
		res, out := m.Apply(ref, cmd, nil)
		for _, e := range out {
			if e.Kind == EffectDeliver {
				held = append(held, e)
			}
		}
		return res.Answer
	}
	session := uint32(apply(AppendOpen(nil, now, false)).Code - AnswerNumber)
	q := model.Settings{Name: "q", Priorities: 3, MaxRetries: 3, Retry: model.Backoff{Min: time.Millisecond}}
	apply(AppendDeclare(nil, now, 0, topology.Limits{}, []model.Declaration{q}))
	def, _ := m.Topology.Queue("q")
	c := model.ConsumerID(session)<<32 | 1
	apply(Attach{Queue: def.ID, Consumer: c, Prefetch: 20}.AppendTo(nil, now))

	type taken struct{ want, got []byte }
	results := make(chan taken, 1000)
	views := 0
	write := func(v *View, want []byte) {
		var got []byte
		_ = v.Write(func(piece []byte) error { got = append(got, piece...); return nil })
		results <- taken{want, got}
	}
	var late []func()
	for step := range 20000 {
		now += model.Instant(r.IntN(int(time.Millisecond / 10)))
		switch k := r.IntN(10); {
		case k < 5 && m.Queues[def.ID].Size() < 3000:
			cmd := model.AppendTargets(model.AppendHeader(nil, model.CmdEnqueue, now), []model.QueueID{def.ID})
			apply(model.AppendMessage(cmd, &model.Message{Priority: uint8(r.IntN(3)), Body: []byte("x")},
				model.MessageID{Instance: 1, Number: 1}, nil))
		case k < 9 && len(held) > 0:
			i := r.IntN(len(held))
			e := held[i]
			held = slices.Delete(held, i, i+1)
			v := []model.SettleKind{model.SettleAck, model.SettleAck, model.SettleAck, model.SettleNack, model.SettleReject,
				model.SettleRelease}[r.IntN(6)]
			s := model.Settle{Queue: def.ID, Consumer: c, Tag: e.Tag, Slot: e.Slot, Kind: v}
			s.Pause = time.Duration(r.IntN(3)) * time.Millisecond
			apply(s.AppendTo(nil, now))
		default:
			apply(AppendTick(nil, now))
		}
		if step%200 == 0 {
			v, want := m.View(), m.AppendTo(nil)
			views++
			if step%400 == 0 {
				go write(v, want) // its result is waited for below
			} else {
				late = append(late, func() { write(v, want) })
			}
		}
	}
	for _, f := range late {
		f()
	}
	for range views {
		got := <-results
		require.Equal(t, got.want, got.got, "seed %d", seed)
	}
	m.Check()
}
