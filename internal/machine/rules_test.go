package machine

import (
	"bytes"
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/logapi"
	"github.com/boursemq/bourse/internal/model"
	"github.com/boursemq/bourse/internal/test/testenv"
	"github.com/boursemq/bourse/internal/topology"
)

// Goal: the state that RulesJobs adds is the same on every replica, whether that has run through, was restored from a snapshot, or has
// prepared its long commands. What the rules mean to a caller is tested through the API of the root package. Method: random commands to
// one queue, on three machines in step, with the invariants checked after each.

// rulesWalk draws commands that mostly hit something in a machine.
type rulesWalk struct {
	*rand.Rand
	m          *Machine
	now        model.Instant
	deliveries []model.Settle
	made       uint64
}

const walkedQueue = model.ParkingID + 1

func oneOf[T any](w *rulesWalk, all ...T) T { return all[w.IntN(len(all))] }

func (w *rulesWalk) settings() model.Settings {
	most := oneOf(w, 0, 3, 8)
	return model.Settings{
		Name: "q", AckDeadline: time.Minute, MaxRetries: 3, GroupConcurrency: oneOf(w, 1, 2),
		Retry: model.Backoff{Min: time.Second, AtTail: w.IntN(2) == 0},
		Rate:  oneOf(w, model.Rate{}, model.Rate{Deliveries: 3, Per: 7 * time.Second}),
		Dedup: oneOf(w, model.Dedup{}, model.Dedup{}, model.Dedup{Window: time.Minute, MaxIDs: most},
			model.Dedup{UntilDone: true, MaxIDs: most},
			model.Dedup{Window: 30 * time.Second, MaxIDs: most, OnDuplicate: model.ReplaceWaiting}),
		Inbox:  oneOf(w, model.InboxMemory{}, model.InboxMemory{Window: time.Minute, MaxIDs: most}),
		Status: oneOf(w, model.StatusMemory{}, model.StatusMemory{Window: time.Minute}),
	}
}

// command returns the next command.
func (w *rulesWalk) command() []byte {
	w.now += model.Instant(w.IntN(1500)) * model.Instant(time.Millisecond)
	if w.IntN(150) == 0 {
		w.now += model.Instant(RecordWhileOff)
	}
	consumer := model.ConsumerID(w.m.session)<<32 | model.ConsumerID(w.IntN(2))
	unacked := model.Settle{Queue: walkedQueue, Consumer: consumer}
	if n := len(w.deliveries); n > 0 {
		unacked = w.deliveries[n-1-w.IntN(min(n, 8))]
	}
	switch n := w.IntN(100); {
	case n < 36:
		w.made++
		m := model.Message{GroupID: oneOf(w, "", "g", "h", "i")}
		m.ID = oneOf(w, "", "", fmt.Sprint(w.IntN(12)), model.MessageID{Number: w.made - uint64(w.IntN(3))}.String())
		cmd := model.AppendTargets(model.AppendHeader(nil, model.CmdEnqueue, w.now), []model.QueueID{walkedQueue})
		return model.AppendMessage(cmd, &m, model.MessageID{Number: w.made}, nil)
	case n < 62:
		unacked.Kind = oneOf(w, model.SettleNack, model.SettleKind(w.IntN(int(model.SettleDone)+1)))
		unacked.Pause = oneOf(w, model.NotStarted, time.Second)
		unacked.Note = oneOf(w, "", "it failed", "it failed again")
		unacked.Key = model.KeyOf([]byte{byte(w.IntN(5))})
		return unacked.AppendTo(nil, w.now)
	case n < 72:
		c := model.Change{Queue: walkedQueue, What: model.ChangeCancel, Abort: n%2 == 0}
		if held, _ := w.m.Queues[walkedQueue].Browse(model.FirstPosition(model.StateUnacked), 255, 4, nil); len(held) > 0 {
			c.Position = oneOf(w, held...).Position
		}
		return c.AppendTo(nil, w.now)
	case n < 80:
		return AppendUpdate(nil, w.now, 0, w.settings())
	case n < 87:
		return Attach{walkedQueue, consumer, int32(1 + w.IntN(4)), 0, false}.AppendTo(nil, w.now)
	case n < 90:
		return AppendPurge(nil, w.now, walkedQueue)
	case n < 92:
		return oneOf(w, RulesFirst, RulesJobs, RulesJobs, RulesJobs).AppendTo(nil, w.now)
	}
	return oneOf(w,
		Detach{walkedQueue, consumer, true}.AppendTo(nil, w.now), AppendOpen(nil, w.now, true), AppendTick(nil, w.now), paceBy(2),
		AckUpTo{walkedQueue, unacked.Consumer, unacked.Tag}.AppendTo(nil, w.now),
		AppendRecalls(nil, w.now, []Recall{{walkedQueue, unacked.Consumer, unacked.Tag, 3}}),
		model.AppendTransaction(model.AppendHeader(nil, model.CmdTransaction, w.now), &unacked, nil, nil))
}

func TestMachineRulesOnAllReplicas(t *testing.T) {
	seen := map[string]int{}
	for seed := range uint64(max(*commandsFlag/3000, testenv.Size(testenv.Quick(2, 3), 8))) {
		fresh := func() *Machine {
			m := NewMachine(RoleAll, topology.New(topology.Limits{}))
			m.step = 2
			m.Apply(1, RulesJobs.AppendTo(nil, 1), nil)
			m.Apply(2, AppendDeclare(nil, 1, 0, topology.Limits{}, []model.Declaration{model.Settings{Name: "q"}}), nil)
			return m
		}
		w := &rulesWalk{Rand: rand.New(rand.NewPCG(seed, 3)), m: fresh(), now: model.Instant(time.Hour)}
		var log, states [][]byte
		restored := fresh()
		for i := range 600 {
			cmd := w.command()
			want, effects := w.m.Apply(logapi.Ref(3+i), cmd, nil)
			w.m.Check()
			for _, e := range effects {
				if e.Kind == EffectDeliver {
					w.deliveries = append(w.deliveries, model.Settle{Queue: e.Queue, Consumer: e.Consumer, Tag: e.Tag, Slot: e.Slot})
				}
			}
			states = append(states, w.m.AppendTo(nil))
			log = append(log, cmd)
			got, _ := restored.Apply(logapi.Ref(3+i), cmd, nil)
			require.Equal(t, want, got, "seed %d, command %d", seed, i)
			require.True(t, bytes.Equal(states[i], restored.AppendTo(nil)), "seed %d, command %d: restored", seed, i)
			var err error
			restored, err = DecodeMachine(states[i], func(logapi.Ref) {})
			require.NoError(t, err, "seed %d, command %d", seed, i)
			restored.step = 2

			q := w.m.Queues[walkedQueue]
			seen["holds"] += len(slices.Collect(q.groups.Holds))
			seen["last errors"] += q.lastErrors.Len()
			seen["generated ids"] += q.ids.Generated()
			seen["retained settings"] += int(bit(q.retained != nil))
		}
		early := fresh()
		for i, cmd := range log {
			for _, kind := range []model.CommandKind{model.CmdUpdate, model.CmdPurge} {
				if j := slices.IndexFunc(log[i:], func(cmd []byte) bool { return model.CommandKind(cmd[0]) == kind }); j >= 0 &&
					w.IntN(2) == 0 {
					prepareFor(early, log[i+j], early.Now)
				}
			}
			early.Apply(logapi.Ref(3+i), cmd, nil)
			early.Check()
			require.True(t, bytes.Equal(states[i], early.AppendTo(nil)), "seed %d, command %d: prepared", seed, i)
		}
	}
	for what, n := range seen {
		require.Greater(t, n, 100, what)
	}
}

// Goal: a snapshot of a later layout or of later rules is told from a corrupt one.
func TestSnapshotOfLaterRules(t *testing.T) {
	m := NewMachine(RoleAll, topology.New(topology.Limits{}))
	m.SetRules(RulesLatest)
	const layoutAt = 4 // behind version, role, now and session
	for _, at := range []int{layoutAt, layoutAt + 1} {
		b := m.AppendTo(nil)
		b[at] += byte(taggedLayout)
		_, err := DecodeMachine(b, func(logapi.Ref) {})
		require.ErrorIs(t, err, engine.ErrForeignDir)
	}
}

// Goal: with RulesJobs a delivery that no handler has started does not count against the rate, and before them it does.
func TestNotStartedIsRefunded(t *testing.T) {
	for rules, want := range map[Rules]int{RulesFirst: 0, RulesJobs: 1} {
		s := newSingle(t, model.Settings{Rate: model.Rate{Deliveries: 3, Per: 7 * time.Second, Burst: 1}})
		s.apply(rules.AppendTo(nil, s.now))
		s.attach(1, 5)
		s.enqueue(0)
		e := s.effects(EffectDeliver)[0]
		spent := s.q.throttle.bucket
		s.enqueue(0)
		s.apply(model.Settle{Queue: e.Queue, Consumer: e.Consumer, Tag: e.Tag, Slot: e.Slot, Kind: model.SettleRelease,
			Pause: model.NotStarted}.
			AppendTo(nil, s.now))
		require.Len(t, s.effects(EffectDeliver), want)
		require.Equal(t, spent, s.q.throttle.bucket, "one delivery counts")
		s.m.Check()
	}
}

// Goal: each feature of a release starts with one version of the rules, and the rules of a cluster never go back.
func TestRulesOfACluster(t *testing.T) {
	m := NewGroupMachine()
	m.Apply(1, RulesLatest.AppendTo(nil, 0), nil)
	require.Empty(t, m.Features())
	m.Apply(2, AppendLead(nil, 1, Clock{}, time.Second), nil)
	m.Apply(3, RulesFirst.AppendTo(nil, 0), nil)
	require.Equal(t, engine.Features(), m.Features())
	for r := range RulesLatest + 1 {
		require.Equal(t, r, RulesOf(engine.Features()[:r+1]))
	}
	require.Equal(t, RulesFirst, RulesOf(nil))
	require.False(t, KnowsTime(RulesLatest.AppendTo(nil, 0)), "a node that joins would take the time of the last run for the present")
}

// Goal: with RulesTenants, the headers of a message that is replayed into its own queue make no room there. Before them they do.
func TestReplayIntoTheSameQueueKeepsStrictLimits(t *testing.T) {
	for rules, want := range map[Rules]uint64{RulesNamedNodes: AnswerOK, RulesTenants: AnswerFull} {
		s := newSingle(t, model.Settings{StrictLimits: true, MaxBytes: 100})
		s.m.SetRules(rules)
		s.send(model.Message{Body: make([]byte, 10), Headers: map[string]any{"text": longText}})
		c := model.Change{Queue: s.q.Def.ID, Position: model.Position{Seq: 1}, What: model.ChangeReplay, Ref: s.ref}
		s.send(model.Message{Body: make([]byte, 90)})
		cmd := model.AppendTargets(c.AppendTo(nil, s.now), []model.QueueID{s.q.Def.ID})
		res := s.apply(model.AppendMessage(cmd, &model.Message{Body: make([]byte, 11)}, model.MessageID{}, nil))
		require.Equal(t, want, res.Answer.Code, "rules %d", rules)
		if want == AnswerFull {
			_, length := s.q.Length()
			require.EqualValues(t, 100, length, "the refused message is as it was")
		}
	}
}
