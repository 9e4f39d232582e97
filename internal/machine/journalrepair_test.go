package machine

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse/internal/logapi"
	"github.com/boursemq/bourse/internal/model"
)

// Goal: a step that was committed behind a gap reaches its job, whatever state the job had before the gap. Method: the delivery that
// commits the step is in the gap.
func TestRepairKeepsStepsBehindAGap(t *testing.T) {
	for _, before := range []string{"ready", "delayed", "unacked", "suspended", "absent"} {
		t.Run(before, func(t *testing.T) {
			s := newSingle(t, model.Settings{})
			id, salvager := s.q.Def.ID, &Salvager{M: s.m}
			apply := func(cmd []byte) logapi.Ref {
				s.ref++
				salvager.Apply(uint64(s.ref), s.ref, cmd, nil)
				return s.ref
			}
			publish := func(m model.Message) logapi.Ref {
				cmd := model.AppendTargets(model.AppendHeader(nil, model.CmdEnqueue, s.now), []model.QueueID{id})
				return apply(model.AppendMessage(cmd, &m, model.MessageID{}, nil))
			}
			commit := func(job logapi.Ref, name string) {
				w := model.JournalWrite{Kind: model.EntryStep, Name: name, Value: "1", Job: model.JobRef{Ref: job, Origin: 7}}
				apply(Record{Queue: id, Consumer: s.consumer(2), Tag: 9, JournalWrite: w}.AppendTo(nil, s.now))
			}

			var job logapi.Ref
			switch before {
			case "ready":
				job = publish(model.Message{})
			case "delayed":
				job = publish(model.Message{DeliverAt: time.Unix(0, int64(s.now)).Add(time.Hour)})
				require.Equal(t, 1, s.q.Stats().Delayed)
			case "unacked", "suspended":
				job = publish(model.Message{})
				s.attach(1, 1)
			}
			if before == "suspended" {
				e := s.effects(EffectDeliver)[0]
				nap := model.JournalWrite{Kind: model.EntrySleeping, Name: "nap", Wait: time.Hour}
				apply(Record{id, e.Consumer, e.Tag, e.Slot, nap}.AppendTo(nil, s.now))
				require.Equal(t, 1, s.q.Stats().Suspended)
			}
			salvager.BeginGap()
			commit(1000, "stray") // the publish of this job is in the gap
			if before == "absent" {
				job = publish(model.Message{})
			}
			commit(job, "pay")

			s.m = restored(t, s.m)
			s.apply(AppendOpen(nil, s.now, false))
			s.attach(1, 1)
			s.m.Check()
			require.Len(t, s.effects(EffectDeliver), 1)
			e := s.effects(EffectDeliver)[0]
			opened, _ := s.m.Queues[id].UnackedJournal(e.Consumer, e.Tag, e.Slot)
			require.EqualValues(t, 7, opened.Journal.Origin())
			for name, want := range map[string]bool{"pay": true, "nap": false, "stray": false} {
				_, found := opened.Journal.Find(name)
				require.Equal(t, want, found, name)
			}
		})
	}
}

// Goal: a job that has begun anew behind a gap has its new body and none of its old steps, and later steps still find it. Method: as above.
func TestRepairKeepsAContinueBehindAGap(t *testing.T) {
	for _, before := range []string{"ready", "unacked", "suspended", "absent"} {
		t.Run(before, func(t *testing.T) {
			s := newSingle(t, model.Settings{})
			id, salvager := s.q.Def.ID, &Salvager{M: s.m}
			s.m.SetRules(RulesLatest)
			apply := func(cmd []byte) logapi.Ref {
				s.ref++
				salvager.Apply(uint64(s.ref), s.ref, cmd, nil)
				return s.ref
			}
			withMessage := func(head []byte, targets ...model.QueueID) logapi.Ref {
				return apply(model.AppendMessage(model.AppendTargets(head, targets), &model.Message{ID: "job"}, model.MessageID{}, nil))
			}
			job := logapi.Ref(1000)
			if before != "absent" {
				job = withMessage(model.AppendHeader(nil, model.CmdEnqueue, s.now), id)
			}
			if before == "unacked" || before == "suspended" {
				s.attach(1, 1)
				e := s.effects(EffectDeliver)[0]
				old := model.JournalWrite{Kind: model.EntrySleeping, Name: "old"}
				if before == "suspended" {
					old.Wait = time.Hour
				}
				apply(Record{id, e.Consumer, e.Tag, e.Slot, old}.AppendTo(nil, s.now))
			}
			salvager.BeginGap()
			job = withMessage(model.Continue{Queue: id, Consumer: s.consumer(2), Tag: 9, Job: model.JobRef{Ref: job, Origin: 7}}.AppendTo(nil, s.now))
			w := model.JournalWrite{Kind: model.EntryStep, Name: "new", Value: "1", Job: model.JobRef{Ref: job, Origin: 8}}
			apply(Record{Queue: id, Consumer: s.consumer(2), Tag: 10, JournalWrite: w}.AppendTo(nil, s.now))

			s.m = restored(t, s.m)
			s.apply(AppendOpen(nil, s.now, false))
			s.attach(1, 2)
			s.m.Check()
			require.Len(t, s.effects(EffectDeliver), 1)
			e := s.effects(EffectDeliver)[0]
			opened, _ := s.m.Queues[id].UnackedJournal(e.Consumer, e.Tag, e.Slot)
			_, old := opened.Journal.Find("old")
			_, found := opened.Journal.Find("new")
			require.Equal(t, []any{model.JobRef{Ref: job, Origin: 8}, false, true}, []any{opened.Job, old, found})
			require.Equal(t, before == "absent", s.m.maySwitchTo(RulesTenants), "old rules cannot hold the journal")
		})
	}
}
