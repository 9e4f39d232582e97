package machine

import (
	"bytes"
	"fmt"
	"math/rand/v2"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse/internal/btree"
	"github.com/boursemq/bourse/internal/logapi"
	"github.com/boursemq/bourse/internal/model"
	"github.com/boursemq/bourse/internal/test/testenv"
	"github.com/boursemq/bourse/internal/topology"
	"github.com/boursemq/bourse/internal/wire"
)

// Goal: no command of a paced machine moves more than a few steps of messages, the ticks that it asks for do the rest, and all replicas
// take the same steps. Method: small steps; work is counted by the messages that change their state.

func paceBy(step uint64) []byte {
	return wire.AppendUvarint(model.AppendHeader(nil, model.CmdPace, 0), step)
}

func restored(t testing.TB, m *Machine) *Machine {
	r, err := DecodeMachine(m.AppendTo(nil), func(logapi.Ref) {})
	require.NoError(t, err)
	return r
}

func moves(m *Machine) int {
	n := -len(m.Order)
	for _, q := range m.Order {
		n += int(q.Count.Delivered+q.Count.Failed+q.Count.Released+q.Count.Dead) - btree.Len(q.delayed)
	}
	return n
}

// inSteps applies cmd and the ticks behind it. It returns the most that one of them has moved, and the seqs of the deliveries.
func (s *single) inSteps(cmd []byte) (most int, delivered []uint64) {
	for range 10_000 {
		before, replica := moves(s.m), restored(s.t, s.m)
		s.apply(cmd)
		s.m.Check()
		replica.Apply(s.ref, cmd, nil)
		require.True(s.t, bytes.Equal(s.m.AppendTo(nil), replica.AppendTo(nil)), "a replica that starts from a snapshot differs")
		most = max(most, moves(s.m)-before)
		for _, e := range s.effects(EffectDeliver) {
			delivered = append(delivered, e.Seq)
		}
		cmd = AppendTick(nil, s.now)
		if s.m.woken == 0 || s.m.woken > s.now {
			return most, delivered
		}
	}
	panic("the ticks never end")
}

func TestMachinePacesLongCommands(t *testing.T) {
	const n, step = 120, 4
	fill := func(s *single, m model.Message) {
		for range n {
			s.publish(m)
		}
	}
	deliver := func(s *single) { s.attach(1, n); fill(s, model.Message{}); s.attach(2, n) }
	later := func(s *single) []byte { s.now += model.Instant(time.Minute); return AppendTick(nil, s.now) }
	detach := func(s *single) []byte {
		deliver(s)
		return Detach{s.q.Def.ID, s.consumer(1), false}.AppendTo(nil, s.now)
	}
	many := func(s *single, d model.Settings) {
		for i := range n {
			d.Name = fmt.Sprint(i)
			s.apply(AppendDeclare(nil, s.now, 0, topology.Limits{}, []model.Declaration{d}))
			s.q = s.m.Order[len(s.m.Order)-1]
			s.publish(model.Message{})
		}
	}
	for name, c := range map[string]struct {
		def  model.Settings
		long func(*single) []byte
	}{
		"attach": {long: func(s *single) []byte {
			fill(s, model.Message{})
			return Attach{Queue: s.q.Def.ID, Consumer: s.consumer(1), Prefetch: n}.AppendTo(nil, s.now)
		}},
		"resume": {model.Settings{Rate: model.Rate{Deliveries: n, Per: time.Second, Burst: n}}, func(s *single) []byte {
			s.apply(AppendPause(nil, s.now, s.q.Def.ID, true))
			deliver(s)
			return AppendPause(nil, s.now, s.q.Def.ID, false)
		}},
		"detach":        {long: detach},
		"single active": {model.Settings{SingleActiveConsumer: true}, detach},
		"lost node": {long: func(s *single) []byte {
			s.apply(AppendLead(nil, s.now, Clock{}, time.Minute))
			for i := range model.ConsumerID(2) {
				s.apply(Attach{Queue: s.q.Def.ID, Consumer: (model.NodeSessionBit|1)<<32 | i, Prefetch: n}.AppendTo(nil, s.now))
			}
			fill(s, model.Message{})
			s.attach(2, n)
			return AppendDropSession(nil, s.now, model.NodeSessionBit|1, true)
		}},
		"recall": {long: func(s *single) []byte {
			s.attach(1, n)
			fill(s, model.Message{})
			return AppendRecalls(nil, s.now, []Recall{{s.q.Def.ID, s.consumer(1), 11, n}})
		}},
		"deadlines": {model.Settings{AckDeadline: time.Minute}, func(s *single) []byte { deliver(s); return later(s) }},
		"expired ones are not delivered": {long: func(s *single) []byte {
			fill(s, model.Message{TTL: time.Second})
			s.publish(model.Message{})
			later(s)
			return Attach{Queue: s.q.Def.ID, Consumer: s.consumer(1), Prefetch: n}.AppendTo(nil, s.now)
		}},
		"many queues":   {long: func(s *single) []byte { many(s, model.Settings{TTL: time.Second}); return later(s) }},
		"unused queues": {long: func(s *single) []byte { many(s, model.Settings{Expires: time.Second}); return later(s) }},
	} {
		t.Run(name, func(t *testing.T) {
			testenv.SkipUnlessSampled(t, 3)
			plain, paced := newSingle(t, c.def), newSingle(t, c.def)
			paced.apply(paceBy(step))
			all, want := plain.inSteps(c.long(plain))
			most, delivered := paced.inSteps(c.long(paced))
			require.GreaterOrEqual(t, all, n)
			require.LessOrEqual(t, most, 4*step)
			require.Equal(t, want, delivered)
			require.Len(t, paced.m.Order, len(plain.m.Order))
			for i, q := range plain.m.Order {
				require.Equal(t, q.counters(), paced.m.Order[i].counters())
				require.Equal(t, q.consumers.Subscribed(), paced.m.Order[i].consumers.Subscribed())
			}
		})
	}
}

// Messages that were given back in good order count no failure, whatever comes before their step.
func TestMachinePacedReturnDoesNotFail(t *testing.T) {
	s := newSingle(t, model.Settings{AckDeadline: time.Minute})
	s.apply(paceBy(2))
	s.attach(1, 20)
	for range 20 {
		s.publish(model.Message{})
	}
	s.apply(Detach{s.q.Def.ID, s.consumer(1), false}.AppendTo(nil, s.now))
	s.attach(1, 20)
	s.now += model.Instant(time.Hour)
	s.apply(Detach{s.q.Def.ID, s.consumer(1), true}.AppendTo(nil, s.now))
	require.Positive(t, s.q.ledger.Len())
	repair := Salvager{M: restored(t, s.m)}
	repair.BeginGap()
	s.apply(AppendOpen(nil, s.now, true))
	for _, m := range []*Machine{s.m, repair.M} {
		m.Check()
		require.Equal(t, 20, m.Order[1].ready.Len())
		require.Zero(t, m.Order[1].Count.Failed)
		require.EqualValues(t, snapshotVersion, m.AppendTo(nil)[0])
	}
}

func TestMachinePacedReplicasAgree(t *testing.T) {
	unfinished := 0
	least := uint64(max(*commandsFlag/10_000, testenv.Size(testenv.Quick(1, 2), 5)))
	for seed := uint64(0); seed < least || unfinished == 0 && seed < 20; seed++ { // not every walk leaves work for later steps
		w := newWalker(t, seed)
		w.open(false)
		w.declare()
		for range 500 {
			w.step()
		}
		k := bookkeeper{t: t, m: NewMachine(RoleAll, topology.New(topology.Limits{})), held: map[logapi.Ref]int{}}
		for i, l := range w.log {
			k.apply(0, paceBy(1+seed%2))
			replica := restored(t, k.m)
			want, _ := replica.Apply(l.ref, l.cmd, nil)
			require.Equal(t, want, k.apply(l.ref, l.cmd), "seed %d, command %d", seed, i)
			k.m.Check()
			require.True(t, bytes.Equal(k.m.AppendTo(nil), replica.AppendTo(nil)), "seed %d, command %d", seed, i)
			for _, q := range k.m.Order {
				unfinished += int(bit(q.unfinished()))
			}
		}
		k.same()
	}
	require.Positive(t, unfinished)
}

func TestMachineLeadsInSteps(t *testing.T) {
	s := newSingle(t, model.Settings{TTL: model.NoWait, DeadLetter: model.DeadLetter{RoutingKey: "dead"}})
	for range paceStep + 5 {
		s.publish(model.Message{})
	}
	pauses := 0
	s.out = s.m.LeadInSteps(nil, func(out []Effect) []Effect { pauses++; require.Len(t, out, paceStep); return nil })
	require.Equal(t, 1, pauses)
	require.Len(t, s.effects(EffectForward), 5)
}

// Consumers go on while a purge is prepared. The result is that of purging message by message.
func TestMachinePurgeIsPreparedForUnacked(t *testing.T) {
	for seed := range uint64(testenv.Quick(5, 20)) {
		s, rng := newSingle(t, model.Settings{GroupConcurrency: 3, Dedup: model.Dedup{UntilDone: true, MaxIDs: 90}}),
			rand.New(rand.NewPCG(seed, 0))
		s.m.step = 2
		s.attach(1, 40)
		for i := 0; i < 100 || !s.m.PreparePurge(s.q.Def.ID); i++ {
			s.publish(model.Message{ID: fmt.Sprint(i), GroupID: fmt.Sprint(rng.IntN(20))})
			if held, _ := s.q.UnackedAfter(s.consumer(1), 0, nil); i >= 100 {
				e := held[rng.IntN(len(held))]
				c := model.Settle{Queue: e.Queue, Consumer: e.Consumer, Tag: e.Tag, Slot: e.Slot, Kind: model.SettleKind(rng.IntN(4))}
				s.apply(c.AppendTo(nil, s.now))
			}
		}
		s.inSteps(AppendPurge(nil, s.now, s.q.Def.ID))
		require.Zero(t, s.q.Unprepared())
	}
}
