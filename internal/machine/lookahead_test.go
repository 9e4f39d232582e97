package machine

import (
	"bytes"
	"encoding/hex"
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse/internal/invariant"
	"github.com/boursemq/bourse/internal/logapi"
	"github.com/boursemq/bourse/internal/model"
	"github.com/boursemq/bourse/internal/test/testenv"
	"github.com/boursemq/bourse/internal/topology"
)

// Goal: what the simulation does not reach of windows: priorities of consumers, sizes, aging, recalls, pacing and the format.

func (s *single) lookahead(n int, prefetch, window int32) []Effect {
	s.apply(Lookahead{Queue: s.q.Def.ID, Consumer: s.consumer(n), Prefetch: prefetch, Window: window}.AppendTo(nil, s.now))
	return s.effects(EffectDeliver)
}

func (s *single) enqueueMessage(m model.Message) []Effect {
	cmd := model.AppendTargets(model.AppendHeader(nil, model.CmdEnqueue, s.now), []model.QueueID{s.q.Def.ID})
	s.apply(model.AppendMessage(cmd, &m, model.MessageID{}, nil))
	return s.effects(EffectDeliver)
}

func TestAFreeHandlerComesBeforeAnyWindow(t *testing.T) {
	s := newSingle(t, model.Settings{})
	s.apply(Attach{Queue: s.q.Def.ID, Consumer: s.consumer(1), Prefetch: 1, Priority: 5}.AppendTo(nil, s.now))
	s.attach(2, 1)
	s.lookahead(1, 1, 3)
	s.lookahead(2, 1, 3)
	for _, want := range []int{1, 2, 1, 1, 2, 2} {
		require.Equal(t, s.consumer(want), s.enqueueMessage(model.Message{})[0].Consumer)
	}
	require.Empty(t, s.enqueueMessage(model.Message{}))
}

func TestAWindowIsLimitedInBytes(t *testing.T) {
	s := newSingle(t, model.Settings{})
	s.attach(1, 1)
	s.lookahead(1, 1, 100)
	for range 5 {
		s.enqueueMessage(model.Message{Body: make([]byte, model.MaxLookaheadBytes/3-100)})
	}
	require.Equal(t, 3, s.q.Stats().Unacked)
	s.m = restored(t, s.m)
	require.Empty(t, s.lookahead(1, 1, 200), "the bytes follow from a snapshot")
	require.Len(t, s.lookahead(1, 4, 200), 1, "a free handler takes any size")
}

// If only the next message had to fit, time alone would make a delivery due, and only replicas with an early timer would make it.
func TestAgingOpensNoWindow(t *testing.T) {
	s := newSingle(t, model.Settings{Priorities: 3, Fairness: model.Fairness{Aging: time.Second}})
	s.attach(1, 1)
	s.enqueue(0)
	s.apply(paceBy(paceStep))
	s.enqueue(0)
	s.enqueueMessage(model.Message{Priority: 2, MaxRetries: model.NoRetry})
	require.Empty(t, s.lookahead(1, 1, 5))
	before := s.q.due()
	s.m.Now += model.Instant(time.Minute)
	require.Equal(t, before, s.m.queue(s.q.Def.ID).due())
}

func TestAnEvictionOpensAWindow(t *testing.T) {
	for _, pacedBefore := range []bool{true, false} {
		for rules, deliveries := range map[Rules]int{RulesTenants: 0, RulesTaggedState: 1} {
			if invariant.Costly && deliveries == 0 { // the earlier rules break the invariant of timers
				continue
			}
			s := newSingle(t, model.Settings{MaxMessages: 1, Overflow: model.DropHead})
			s.apply(rules.AppendTo(nil, 0))
			s.attach(1, 1)
			s.enqueue(0)
			s.lookahead(1, 1, 5)
			require.Empty(t, s.enqueueMessage(model.Message{MaxRetries: model.NoRetry}))
			if pacedBefore {
				s.apply(paceBy(paceStep))
			}
			require.Empty(t, s.enqueueMessage(model.Message{}))
			s.apply(paceBy(paceStep))
			s.apply(AppendTick(nil, s.now))
			require.Len(t, s.effects(EffectDeliver), deliveries, "rules %d, paced before: %v", rules, pacedBefore)
		}
	}
}

func TestWindowsEndAndTheirLayoutWithThem(t *testing.T) {
	for name, end := range map[string]func(s *single) []byte{
		"attach": func(s *single) []byte { return Attach{Queue: s.q.Def.ID, Consumer: s.consumer(1)}.AppendTo(nil, s.now) },
		"cancel": func(s *single) []byte { return Cancel{s.q.Def.ID, s.consumer(1)}.AppendTo(nil, s.now) },
		"open":   func(s *single) []byte { return AppendOpen(nil, s.now, true) },
		"recall": func(s *single) []byte { return AppendRecalls(nil, s.now, []Recall{{s.q.Def.ID, s.consumer(1), 2, 1}}) },
	} {
		s := newSingle(t, model.Settings{})
		s.attach(1, 1)
		for range 5 {
			s.enqueue(0)
		}
		require.Len(t, s.lookahead(1, 1, 3), 2)
		require.EqualValues(t, lookaheadLayout, s.m.layout())
		s.apply(end(s))
		require.Empty(t, s.effects(EffectDeliver), name)
		require.False(t, s.m.hasRulesState(), "%s: every release reads this snapshot", name)
		s.m.Check()
	}
}

// The random walks have message groups, rates, aging and updates. Here their consumers get windows, in a paced machine and in a replica
// that is restored before each command, and so has no early timers.
func TestReplicasWithWindowsAgree(t *testing.T) {
	testenv.NotQuick(t)
	waited := 0
	for seed := range uint64(40) {
		const evictsHead = 19 // this seed evicts a message that holds up a window
		if seed >= uint64(testenv.Size(2, 40)) && seed != evictsHead {
			continue
		}
		w := newWalker(t, seed)
		w.open(false)
		w.declare()
		for range 300 {
			w.step()
		}
		random := rand.New(rand.NewPCG(seed, 0))
		k := bookkeeper{t: t, m: NewMachine(RoleAll, topology.New(topology.Limits{})), held: map[logapi.Ref]int{}}
		for i, l := range w.log {
			k.apply(0, RulesLatest.AppendTo(nil, 0))
			k.apply(0, paceBy(1+seed%2))
			for _, q := range k.m.Order {
				for _, c := range slices.Clone(q.consumers.All()) { // a command may finish a detach
					if c.Window() == 0 && random.IntN(4) == 0 {
						k.apply(0, Lookahead{q.Def.ID, c.ID(), random.Int32N(2), 50}.AppendTo(nil, 0))
					}
					waited += int(bit(c.Window() > 0 && c.Unacked() > c.Prefetch()))
				}
			}
			replica := restored(t, k.m)
			want, _ := replica.Apply(l.ref, l.cmd, nil)
			require.Equal(t, want, k.apply(l.ref, l.cmd), "seed %d, command %d", seed, i)
			k.m.Check()
			require.True(t, bytes.Equal(k.m.AppendTo(nil), replica.AppendTo(nil)), "seed %d, command %d", seed, i)
		}
	}
	require.Positive(t, waited)
}

// These bytes are frozen, and every later release must read them. The snapshot has four messages, and a consumer with a prefetch of 1 and
// a window of 2. The command widens the window to 3.
func TestLookaheadFormat(t *testing.T) {
	snapshot, err := hex.DecodeString("" +
		"81008080c58bc6d10101070000006801030002010d626f757273652e7061726b6564020000000000000100000000000080c0e285e368000200000000" +
		"0000000000000000000000000000020171020000000000002800000000000080c0e285e3680002000000000000000000000000000000000000000000" +
		"000000010000000000000000000000000000000000000000000000000000000000000000000000000000000000000005040200000000000000000000" +
		"0000000000007c0002000000000000000000000001000207030c8080c58bc6d1011f000200000181808080100100000202020200000180c0a791a9ba" +
		"020001048080c58bc6d1011f04000001000280c0a791a9ba020002058080c58bc6d1011f04000000020200")
	require.NoError(t, err)
	command, err := hex.DecodeString("2a00a0b830460300000281808080100103")
	require.NoError(t, err)
	m, err := DecodeMachine(snapshot, func(logapi.Ref) {})
	require.NoError(t, err)
	c := m.Order[1].consumers.All()[0]
	require.Equal(t, []int32{1, 2, 2}, []int32{c.Prefetch(), c.Window(), c.Unacked()})
	m.Apply(9, command, nil)
	require.Equal(t, []int32{1, 3, 3}, []int32{c.Prefetch(), c.Window(), c.Unacked()})
}
