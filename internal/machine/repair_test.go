package machine

import (
	"math"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse/internal/logapi"
	"github.com/boursemq/bourse/internal/model"
	"github.com/boursemq/bourse/internal/test/testenv"
	"github.com/boursemq/bourse/internal/wire"
)

// Goal: what is behind a corrupt place of a log is not lost by it. Method: the logs of random walks (reference_test.go), each without
// one of its commands. What the machine holds that has seen all must be there.

// stored is where the log has a message.
type stored struct {
	ref  logapi.Ref
	part uint8
}

// heldIn is what the queues of m hold, with the name of one of them.
func heldIn(m *Machine) map[stored]string {
	held := map[stored]string{}
	for _, q := range m.Order {
		for after := model.FirstPosition(model.StateReady); after.State <= model.StateDying; {
			var page []model.Item
			page, after = q.Browse(after, 255, model.BrowsePage, nil)
			for _, s := range page {
				held[stored{s.Entry.Ref, s.Entry.Part}] = q.Def.Name
			}
		}
	}
	return held
}

// finishSalvage ends a repair in which messages have one of two contents. The result must open, with exactly the references in refs.
func finishSalvage(t *testing.T, s *Salvager, refs map[logapi.Ref]int, seed uint64) {
	require.NoError(t, s.MergeCopies(func(e model.Entry, m *model.Message) error {
		*m = model.Message{ID: "copy", Body: []byte{byte(e.Ref % 2)}}
		return nil
	}, func(ref logapi.Ref) { refs[ref]-- }))
	s.Finish()
	for _, pending := range s.M.freePending(math.MaxInt, nil) {
		refs[pending.Ref]--
	}
	_, err := DecodeMachine(s.M.AppendTo(nil), func(ref logapi.Ref) { refs[ref]-- })
	require.NoError(t, err, "seed %d: the next open refuses it", seed)
	for ref, n := range refs {
		require.Zero(t, n, "seed %d: references to %d", seed, ref)
	}
}

func TestSalvageKeepsWhatIsWhole(t *testing.T) {
	seed := max(*walkSeed, 1)
	again, homeless, kept := 0, 0, 0
	walks := min(*commandsFlag/300, 300)
	if testing.Short() {
		walks = min(walks, 100)
	}
	for ; walks > 0; walks-- {
		w := newWalker(t, seed)
		w.open(false)
		for range 3 {
			w.declare()
		}
		for range 300 {
			w.step()
		}
		lost := w.rng.IntN(len(w.log))
		s, refs, read := NewSalvager(), map[logapi.Ref]int{}, map[logapi.Ref]logapi.Ref{}
		var out []Effect
		for i, l := range w.log {
			if i == lost {
				s.BeginGap()
				continue
			}
			switch model.CommandKind(l.cmd[0]) {
			case model.CmdMove, model.CmdSettle, model.CmdTransaction, model.CmdScheduleRun, model.CmdChange:
				if i > lost && l.answer.Code != AnswerOK {
					continue // a message that was where the command says, for a repair: moved, done or replayed, as was asked
				}
			}
			if model.CommandKind(l.cmd[0]) == model.CmdChange {
				r := wire.NewReader(l.cmd[model.CommandHeader:])
				read[l.ref] = model.DecodeChange(&r).Ref
			}
			var n int
			n, out = s.Apply(uint64(i+1), l.ref, l.cmd, out[:0])
			refs[l.ref] += n
			for _, e := range out {
				if e.Kind == EffectFree {
					refs[e.Ref]--
					require.GreaterOrEqual(t, refs[e.Ref], 0, "seed %d: %d is freed once too often", seed, e.Ref)
				}
			}
		}
		have := heldIn(s.M)
		finishSalvage(t, s, refs, seed)
		for m, queue := range heldIn(w.m) {
			_, ok := have[m]
			for was := m.ref; !ok && was != 0; { // as it was before it was edited or replayed
				was = read[was]
				for part := range uint8(4) {
					_, there := have[stored{was, part}]
					ok = ok || there
				}
			}
			if !ok && m.ref != w.log[lost].ref {
				t.Errorf("message %v of %q is lost, without command %d, %s", m, queue, lost, describeCommand(w.log[lost].cmd))
			}
			kept++
		}
		again = again + s.Repeats()
		homeless = homeless + s.Parked
		if t.Failed() {
			t.Logf("replay: go test ./internal/machine -run '^TestSalvageKeepsWhatIsWhole$' -walk.seed %d", seed)
			return
		}
		seed++
	}
	t.Logf("%d messages kept, %d settlements without effect, %d parked", kept, again, homeless)
	require.Greater(t, kept, testenv.Size(testenv.Quick(50, 150), 500))
}
