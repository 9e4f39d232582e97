package machine

import (
	"bytes"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse/internal/invariant"
	"github.com/boursemq/bourse/internal/logapi"
	"github.com/boursemq/bourse/internal/model"
	"github.com/boursemq/bourse/internal/test/testenv"
	"github.com/boursemq/bourse/internal/topology"
)

// Goal: a purge or a delete costs one command no more than its share, whatever the length of the queue; it leaves the same state as if it
// had freed each message by itself; and in the end each record is freed once. Method: long queues, by the number of effects, and the logs
// of random walks, given to a machine that sets aside whatever is more than one message.

// bookkeeper counts the references that a machine has to its log.
type bookkeeper struct {
	t    *testing.T
	m    *Machine
	held map[logapi.Ref]int
	out  []Effect
}

func (k *bookkeeper) apply(ref logapi.Ref, cmd []byte) Applied {
	var res Applied
	res, k.out = k.m.Apply(ref, cmd, k.out[:0])
	if res.Kept > 0 {
		k.held[ref] += res.Kept
	}
	for i := range k.out {
		if e := &k.out[i]; e.Kind == EffectFree {
			require.Positive(k.t, k.held[e.Ref], "reference %d is freed once too often", e.Ref)
			k.held[e.Ref]--
			if k.held[e.Ref] == 0 {
				delete(k.held, e.Ref)
			}
		}
	}
	return res
}

// rest lets the ticks pass that the machine asks for until nothing is left to free, and returns how many there were.
func (k *bookkeeper) rest(ref logapi.Ref, now model.Instant) (ticks int) {
	for ; len(k.m.pendingFrees) > 0; ticks++ {
		require.NotZero(k.t, k.m.woken, "records wait to be freed, and no tick is ordered")
		require.LessOrEqual(k.t, k.m.woken, now+k.m.Ahead)
		k.apply(ref, AppendTick(nil, now))
	}
	return ticks
}

// same requires that the references are those of the state.
func (k *bookkeeper) same() {
	k.t.Helper()
	kept := map[logapi.Ref]int{}
	_, err := DecodeMachine(k.m.AppendTo(nil), func(ref logapi.Ref) { kept[ref]++ })
	require.NoError(k.t, err)
	require.Equal(k.t, kept, k.held)
}

func TestMachinePurgesLikeOneByOne(t *testing.T) {
	asides := 0
	for seed := range uint64(testenv.Size(testenv.Quick(3, 10), 30)) {
		w := newWalker(t, seed)
		w.open(false)
		for range 3 {
			w.declare()
		}
		for i := range 400 {
			w.step()
			if i%15 == 0 {
				w.purge()
			}
		}
		all := bookkeeper{t: t, m: NewMachine(RoleAll, topology.New(topology.Limits{})), held: map[logapi.Ref]int{}}
		bits := bookkeeper{t: t, m: NewMachine(RoleAll, topology.New(topology.Limits{})), held: map[logapi.Ref]int{}}
		bits.m.step = 1
		weight := model.MemoryUsage{}
		for i, l := range w.log {
			before := len(bits.m.pendingFrees)
			want, got := all.apply(l.ref, l.cmd), bits.apply(l.ref, l.cmd)
			require.Equal(t, want, got, "seed %d, command %d, %s", seed, i, describeCommand(l.cmd))
			if len(bits.m.pendingFrees) > before {
				asides++
			}
			weight = weight.Plus(bits.m.MemoryChange())
			if before+len(bits.m.pendingFrees) > 0 || i%20 == 0 {
				bits.m.Check()
				require.True(t, bytes.Equal(all.m.AppendTo(nil), bits.m.AppendTo(nil)),
					"seed %d, command %d, %s: another state", seed, i, describeCommand(l.cmd))
			}
		}
		last := w.log[len(w.log)-1]
		now := bits.m.Now - bits.m.Ahead
		bits.rest(last.ref, now)
		weight = weight.Plus(bits.m.MemoryChange())
		bits.same()
		require.Equal(t, measured(bits.m), weight)
	}
	require.Greater(t, asides, testenv.Size(testenv.Quick(10, 33), 100), "the walks hardly purge or delete")
}

func measured(m *Machine) (all model.MemoryUsage) {
	for _, q := range m.Order {
		all = all.Plus(q.MemoryUsage())
	}
	return all
}

func TestMachineEmptiesLongQueuesInSteps(t *testing.T) {
	if invariant.Costly {
		t.Skip("thousands of messages, walked after each of thousands of commands")
	}
	const n = 5*stepLimit + 100
	for _, c := range []struct {
		name  string
		def   model.Settings
		empty func(s *single) []byte
	}{
		{"purge", model.Settings{}, func(s *single) []byte { return AppendPurge(nil, s.now, s.q.Def.ID) }},
		{"delete", model.Settings{}, func(s *single) []byte {
			return AppendRemove(nil, s.now, 0, 0, []model.Declaration{model.Settings{Name: "q"}})
		}},
		{"expire", model.Settings{Expires: time.Hour}, func(s *single) []byte {
			s.now += model.Instant(time.Hour)
			return AppendTick(nil, s.now)
		}},
	} {
		t.Run(c.name, func(t *testing.T) {
			s := newSingle(t, c.def)
			k := bookkeeper{t: t, m: s.m, held: map[logapi.Ref]int{}}
			cmd := model.AppendTargets(model.AppendHeader(nil, model.CmdEnqueue, s.now), []model.QueueID{s.q.Def.ID})
			cmd = model.AppendMessage(cmd, &model.Message{}, model.MessageID{}, nil)
			for i := range n {
				k.apply(logapi.Ref(100+i), cmd)
			}
			weight := s.m.MemoryChange().Messages
			k.apply(50, c.empty(s))
			require.LessOrEqual(t, len(k.out), stepLimit+10, "one command frees too much")
			require.Greater(t, s.m.MemoryChange().Messages, -weight/2, "memory that is still taken counts")
			if q := s.m.Queues[s.q.Def.ID]; q != nil {
				require.Zero(t, q.Size())
				require.EqualValues(t, n, q.Count.Purged)
			}
			require.LessOrEqual(t, k.rest(60, s.now), n/stepLimit+2)
			require.Empty(t, k.held)
			require.Zero(t, measured(s.m))
		})
	}
}

// A snapshot holds nothing that was purged, and a machine that takes over from there has nothing to free.
func TestMachineSnapshotOfAPurge(t *testing.T) {
	s := newSingle(t, model.Settings{})
	s.m.step = 1
	for range 10 {
		require.Equal(t, AnswerOK, s.enqueue(0).Answer.Code)
	}
	res := s.apply(AppendPurge(nil, s.now, s.q.Def.ID))
	require.Equal(t, AnswerNumber+10, res.Answer.Code)
	require.NotEmpty(t, s.m.pendingFrees)
	kept := 0
	m, err := DecodeMachine(s.m.AppendTo(nil), func(logapi.Ref) { kept++ })
	require.NoError(t, err)
	require.Zero(t, kept)
	require.Empty(t, m.pendingFrees)
}
