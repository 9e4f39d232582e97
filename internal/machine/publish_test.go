package machine

import (
	"reflect"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/logapi"
	"github.com/boursemq/bourse/internal/machine/journal"
	"github.com/boursemq/bourse/internal/machine/status"
	"github.com/boursemq/bourse/internal/model"
)

// Package crossing tests what users see of the ways into a queue. These tests are about rules, formats and Repair.

var traced = model.Message{Body: make([]byte, 100), Headers: map[string]any{"trace": longText}}

// Goal: a new byte limit spares a backlog of unknown bodies, also after a Close has tried to lower the rules. An old log still evicts.
func TestUnmeasuredMessagesCauseNoEviction(t *testing.T) {
	limited := func(rules Rules) *single {
		s := newSingle(t, model.Settings{})
		s.apply(rules.AppendTo(nil, s.now))
		for range 100 {
			s.send(traced)
		}
		d := model.Settings{Name: s.q.Def.Name, StrictLimits: true, MaxBytes: 12_000, Overflow: model.DropHead}
		s.apply(AppendUpdate(nil, s.now, 0, d))
		return s
	}
	require.Less(t, limited(RulesTenants).q.Size(), 50)

	s := limited(RulesTaggedState)
	s.apply(RulesFirst.AppendTo(nil, s.now))
	s.send(traced)
	require.Equal(t, 101, s.q.Size())
	for range 120 {
		s.send(traced)
	}
	require.Equal(t, 120, s.q.Size(), "the newer messages alone exceed the limit")
	s.apply(RulesFirst.AppendTo(nil, s.now))
	require.Less(t, s.m.layout(), taggedLayout, "the old layout is back")
}

// Goal: only the later rules let a duplicate refuse a replay, and a message is not its own duplicate.
func TestDuplicateRefusesAReplay(t *testing.T) {
	for rules, want := range map[Rules]uint64{RulesTenants: AnswerOK, RulesTaggedState: AnswerFull} {
		s := newSingle(t, model.Settings{Dedup: model.Dedup{UntilDone: true}})
		s.m.SetRules(rules)
		job, deaths := model.Message{ID: "job"}, []model.Death{{Queue: s.q.Def.Name}}
		s.send(job)
		own := model.Change{Queue: s.q.Def.ID, Position: model.Position{Seq: 1}, What: model.ChangeReplay, Ref: s.ref}
		cmd := model.AppendTargets(own.AppendTo(nil, s.now), []model.QueueID{s.q.Def.ID})
		require.Equal(t, AnswerOK, s.apply(model.AppendMessage(cmd, &job, model.MessageID{}, deaths)).Answer.Code)
		cmd = AppendBareTransfer(nil, s.now, model.TransferReplay, s.q.Def.ID)
		require.Equal(t, want, s.apply(model.AppendMessage(cmd, &job, model.MessageID{}, deaths)).Answer.Code, "rules %d", rules)
	}
}

// Goal: each part of the per-message state is stored, survives a long purge and a saved job, and is dropped.
// A new part fails until it does.
func TestMessageStateIsMovedWhole(t *testing.T) {
	state := messageState{
		optional:  optional{ttl: time.Hour, start: 5, group: "g"},
		extra:     extra{retry: "r", progress: "p", label: "l"},
		journal:   journal.Job{Journal: model.NewJournal(7)},
		tracked:   status.Tracked{Key: model.KeyOf([]byte("id"))},
		lastError: "failed",
		overhead:  30,
		crashes:   2,
		record:    status.Record{Pins: "p", Attempts: "a"},
	}
	for field, value := range reflect.ValueOf(state).Fields() {
		require.False(t, value.IsZero(), "give %s a value here", field.Name)
	}
	e := Entry{Seq: 1, Size: 100, Failures: 1}

	restarted := state
	restarted.tracked = status.Tracked{} // insert derives it from the id
	restarted.lastError = ""             // the attempts count from the start
	restarted.crashes = 0
	job := state.saved(1, &e)
	require.Equal(t, restarted, stateOfSaved(&job, state.journal.Journal, state.record))

	q := newSingle(t, model.Settings{Status: model.StatusMemory{Window: time.Hour}}).q
	none := q.stateOf(&e)
	q.putState(&e, &state)
	require.Equal(t, state, q.stateOf(&e))
	q.preparePurge()
	q.prepared.survivors.keep(e)
	q.clear()
	require.Equal(t, state, q.stateOf(&e))
	q.dropState(&e)
	require.Equal(t, none, q.stateOf(&e))
}

// Goal: a section of a later release is told from corruption.
func TestSnapshotWithALaterSection(t *testing.T) {
	s := newSingle(t, model.Settings{})
	s.m.SetRules(RulesTaggedState)
	s.m.Now = 0
	const machineSectionsAt = 6 // behind version, role, now, session, layout and rules
	for _, at := range []int{machineSectionsAt, len(s.m.AppendTo(nil)) - 1} {
		b := s.m.AppendTo(nil)
		require.Zero(t, b[at], "the end of the sections")
		b[at] = 200
		_, err := DecodeMachine(b, func(logapi.Ref) {})
		require.ErrorIs(t, err, engine.ErrForeignDir)
	}
}

func behindGap(t *testing.T) (*single, func(cmd []byte)) {
	s := newSingle(t, model.Settings{})
	salvager := &Salvager{M: s.m}
	salvager.BeginGap()
	return s, func(cmd []byte) {
		s.ref++
		salvager.Apply(uint64(s.ref), s.ref, cmd, nil)
		s.m.Check()
	}
}

func publishCommand(s *single, to model.QueueID, m model.Message, stamp *model.Stamp) []byte {
	cmd := model.AppendTargets(model.AppendHeader(nil, model.CmdEnqueue, s.now), []model.QueueID{to})
	return model.AppendMessage(cmd, &m, model.MessageID{Stamp: stamp}, nil)
}

func TestRepairKeepsTransfers(t *testing.T) {
	s, salvage := behindGap(t)
	salvage(model.AppendMessage(AppendBareTransfer(nil, s.now, model.TransferDeadLetter, s.q.Def.ID), &traced, model.MessageID{}, nil))
	require.Equal(t, 1, s.q.Size())
}

func TestRepairRemembersStamps(t *testing.T) {
	s, salvage := behindGap(t)
	cmd := publishCommand(s, s.q.Def.ID, traced, &model.Stamp{Seq: 1})
	salvage(cmd)
	require.Zero(t, s.apply(cmd).Kept, "the client has resent it")
}

func TestRepairParksWithoutTTL(t *testing.T) {
	s, salvage := behindGap(t)
	salvage(publishCommand(s, s.q.Def.ID+1, model.Message{RoutingKey: "declared in the gap", TTL: time.Second}, nil))
	m := restored(t, s.m)
	m.Apply(0, AppendTick(nil, s.now+model.Instant(time.Hour)), nil)
	require.Equal(t, 1, m.Queues[model.ParkingID].Size())
}

func TestRepairInspectsWhatTheTableSays(t *testing.T) {
	for i := range 1 << 8 {
		if kind := model.CommandKind(i); kind.Repair() == model.RepairInspects {
			func() {
				defer func() { require.NotEqual(t, NewerCommand(kind), recover(), "Salvager.inspect needs a case") }()
				_, salvage := behindGap(t)
				salvage(model.AppendHeader(nil, kind, 0))
			}()
		}
	}
}

func TestRepairLeavesADeadLetterWithADuplicate(t *testing.T) {
	s := newSingle(t, model.Settings{Dedup: model.Dedup{UntilDone: true}})
	s.m.SetRules(RulesLatest)
	job := model.Message{ID: "job"}
	s.send(job)
	s.apply(publishCommand(s, model.ParkingID, job, nil))
	salvager := &Salvager{M: s.m}
	salvager.BeginGap()
	c := model.Change{Queue: model.ParkingID, Position: model.Position{Seq: 1}, What: model.ChangeReplay, Ref: s.ref}
	cmd := model.AppendTargets(c.AppendTo(nil, s.now), []model.QueueID{s.q.Def.ID})
	salvager.Apply(1, s.ref+1, model.AppendMessage(cmd, &job, model.MessageID{}, []model.Death{{Queue: s.q.Def.Name}}), nil)
	require.Equal(t, []int{1, 1}, []int{s.q.Size(), s.m.Queues[model.ParkingID].Size()})
}

// Goal: beside a repaired backlog, the limit applies to the newer messages as if they were alone.
func TestRepairedBacklogTakesNoRoom(t *testing.T) {
	s := newSingle(t, model.Settings{Priorities: 2, StrictLimits: true, MaxMessages: 10, Overflow: model.DropHead})
	salvager := &Salvager{M: s.m}
	salvager.BeginGap()
	for range 50 {
		s.send(model.Message{Priority: 1})
	}
	salvager.Finish()
	s.m = restored(t, s.m)
	s.q = s.m.Queues[s.q.Def.ID]
	for range 11 {
		s.send(model.Message{})
	}
	require.Equal(t, 60, s.q.Size())
}

// Goal: a held step has an overhead only under the rules whose layout can store that, and those rules stay until it is released.
func TestHeldStepsKeepTheirLayout(t *testing.T) {
	for rules, measured := range map[Rules]bool{RulesTenants: false, RulesTaggedState: true} {
		w, q := newStepWorld(t, model.Settings{})
		g := w.groups[0]
		w.apply(g, rules.AppendTo(nil, 0))
		w.attach(q[0], 9)
		w.begin(model.FlowSettings{}, q, "a", "b:a")
		require.Equal(t, measured, w.queue(model.ParkingID).hasMeasuredSteps())
		w.apply(g, RulesTenants.AppendTo(nil, 0))
		require.Equal(t, measured, g.m.layout() == taggedLayout)
		require.Equal(t, []string{"f/a", "f/b"}, w.ackAll(""))
		w.apply(g, RulesTenants.AppendTo(nil, 0))
		require.Less(t, g.m.layout(), taggedLayout)
	}
}
