package machine

import (
	"bytes"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse/internal/invariant"
	"github.com/boursemq/bourse/internal/logapi"
	"github.com/boursemq/bourse/internal/machine/status"
	"github.com/boursemq/bourse/internal/model"
	"github.com/boursemq/bourse/internal/topology"
	"github.com/boursemq/bourse/internal/wire"
)

// Goal: the listing has the outcomes that Status has, within the same limits, and a watch hears of each end. Method: single cases. The
// random walks of jobstatus_test.go check the invariants and the snapshots of a listing.

func listing(t *testing.T, maxBytes int64) *single {
	return tracking(t, model.Settings{Status: model.StatusMemory{Window: time.Hour, MaxBytes: maxBytes, List: true}})
}

// listedIDs pages through the listing.
func (s *single) listedIDs(only model.ListFilter, limit int) (ids []string) {
	s.m.Check()
	for next := model.ListEnd; next != (model.ListPosition{}); {
		var page []model.Finished
		page, next = s.q.Finished(next, only, limit, s.now)
		require.LessOrEqual(s.t, len(page), limit)
		for _, f := range page {
			ids = append(ids, f.ID)
		}
	}
	return ids
}

func TestListingPagesAndFilters(t *testing.T) {
	s := listing(t, 0)
	for _, id := range []string{"a", "b", "c", "a"} {
		s.now++
		s.finish(id, "result of "+id)
	}
	s.now++
	s.send(model.Message{ID: "d", Headers: map[string]any{model.KindHeader: "mail"}})
	s.apply(model.Change{Queue: s.q.Def.ID, Position: model.Position{Seq: 5}, What: model.ChangeCancel}.AppendTo(nil, s.now))
	s.m = restored(t, s.m)
	s.q = s.m.Order[1]
	for limit := 1; limit < 6; limit++ {
		require.Equal(t, []string{"d", "a", "c", "b"}, s.listedIDs(model.ListFilter{}, limit))
	}
	require.Equal(t, []string{"a", "c", "b"}, s.listedIDs(model.ListFilter{Fate: model.FateDone}, 2))
	require.Equal(t, []string{"d"}, s.listedIDs(model.ListFilter{Kind: "mail"}, 2))
	page, _ := s.q.Finished(model.ListEnd, model.ListFilter{Fate: model.FateDone}, 1, s.now)
	require.Equal(t, s.status("a"), page[0].Status)

	s.now += model.Instant(time.Hour) - 2
	require.Equal(t, []string{"d", "a"}, s.listedIDs(model.ListFilter{}, 9), "the others have expired, though no tick has come")
	require.Empty(t, newSingle(t, model.Settings{}).listedIDs(model.ListFilter{}, 1))
	require.Empty(t, listing(t, 0).listedIDs(model.ListFilter{}, 1))
}

func TestListingCountsAgainstMaxBytes(t *testing.T) {
	s := listing(t, model.MinStatusBytes)
	const label = 2 // the id with its length
	s.finish("a", "")
	s.finish("b", strings.Repeat("x", model.MaxResultBytes))
	s.finish("c", strings.Repeat("x", model.MaxResultBytes-3*(model.OutcomeBytes+status.ListedBytes+label)))
	require.Len(t, s.listedIDs(model.ListFilter{}, 9), 3, "they fit exactly")
	s.finish("d", "")
	require.ElementsMatch(t, []string{"b", "c", "d"}, s.listedIDs(model.ListFilter{}, 9))
}

func TestListingTakesBoundedSteps(t *testing.T) {
	if invariant.Costly {
		t.Skip("thousands of outcomes, walked after each of thousands of commands")
	}
	s := listing(t, 0)
	for i := range status.ListSteps + 1 {
		s.finish(fmt.Sprint(i), "")
	}
	page, next := s.q.Finished(model.ListEnd, model.ListFilter{Kind: "none"}, 10, s.now)
	require.Empty(t, page)
	page, next = s.q.Finished(next, model.ListFilter{}, 10, s.now)
	require.Len(t, page, 1)
	require.Zero(t, next)
}

func TestWatchHearsOfEachEnd(t *testing.T) {
	s := tracking(t, model.Settings{})
	s.finish("unwatched", "")
	s.q.Watch(true)
	ended := func() (ids []string, all bool) {
		keys, all := s.q.Ended()
		for _, id := range []string{"unwatched", "done", "dead"} {
			for _, key := range keys {
				if status := s.status(id); key == model.KeyOf([]byte(id)) && status.Final() {
					ids = append(ids, id)
					break
				}
			}
		}
		return ids, all
	}
	s.finish("done", "")
	c := s.deliver("dead")
	c.Kind = model.SettleReject
	s.apply(c.AppendTo(nil, s.now))
	require.Equal(t, "[done dead] false", fmt.Sprint(ended()))
	require.Equal(t, "[] false", fmt.Sprint(ended()))
	s.send(model.Message{})
	s.apply(AppendPurge(nil, s.now, s.q.Def.ID))
	require.Equal(t, "[] true", fmt.Sprint(ended()))
	s.q.Watch(false)
	require.Nil(t, s.q.watch)
}

func TestProgressOfADelivery(t *testing.T) {
	for field, p := range map[string]model.Progress{
		"Progress.Done": {Done: -1}, "Progress.Total": {Total: -1},
		"Progress.Checkpoint": {Checkpoint: make([]byte, model.MaxCheckpointBytes+1)},
	} {
		require.Equal(t, field, p.Validate().Field)
		r := wire.NewReader(SaveProgress{Progress: p.Encode()}.AppendTo(nil, 0)[model.CommandHeader:])
		decodeSaveProgress(&r)
		require.Error(t, r.Done(), field)
	}
	s, want := tracking(t, model.Settings{}), model.Progress{Done: 1, Total: 2, Checkpoint: make([]byte, model.MaxCheckpointBytes)}
	require.Nil(t, want.Validate())
	c := s.deliver("a")
	save := SaveProgress{c.Queue, c.Consumer, c.Tag, c.Slot, want.Encode()}
	require.Equal(t, AnswerOK, s.apply(save.AppendTo(nil, s.now)).Answer.Code)
	got, _ := s.q.UnackedProgress(c.Consumer, c.Tag, c.Slot)
	require.Equal(t, want, model.DecodeProgress(got))

	save.Progress = model.Progress{}.Encode()
	c.Kind = model.SettleReject
	s.apply(c.AppendTo(nil, s.now))
	require.Equal(t, AnswerStale, s.apply(save.AppendTo(nil, s.now)).Answer.Code)
	_, delivered := s.q.UnackedProgress(c.Consumer, c.Tag, c.Slot)
	require.False(t, delivered)
	require.Equal(t, want, model.DecodeProgress(carriedBy(s.q, 1).Progress))
	require.Empty(t, carriedBy(s.q, 2))
}

func TestGroupRateIsRefunded(t *testing.T) {
	s := tracking(t, model.Settings{GroupRate: model.Rate{Deliveries: 1, Per: time.Hour}})
	s.m.SetRules(RulesLatest)
	s.send(model.Message{GroupID: "g"})
	s.send(model.Message{GroupID: "g"})
	s.attach(1, 1)
	s.settleDeliveries(s.effects(EffectDeliver), model.SettleRelease, model.NotStarted)
	s.m.Check()
	again := s.effects(EffectDeliver)
	require.Len(t, again, 1)
	s.settleDeliveries(again, model.SettleAck, 0)
	require.Empty(t, s.effects(EffectDeliver))
	require.Equal(t, s.now+model.Instant(time.Hour), s.q.GroupsOpen())
}

// withJobState returns a machine that has all that jobsView holds.
func withJobState(t *testing.T) *single {
	s := newSingle(t, model.Settings{
		Status: model.StatusMemory{Window: time.Hour, List: true}, GroupRate: model.Rate{Deliveries: 1, Per: time.Hour},
		BackoffFreesGroup: true,
	})
	s.finish("done", "")
	s.send(model.Message{ID: "pauses", GroupID: "g", MaxRetries: 7, Retry: &model.Backoff{Min: time.Minute}})
	e, err := DecodeDelivery(s.apply(Take{s.q.Def.ID, s.consumer(1)}.AppendTo(nil, s.now)).Answer.Data)
	require.NoError(t, err)
	c := model.Settle{Queue: e.Queue, Consumer: e.Consumer, Tag: e.Tag, Slot: e.Slot, Kind: model.SettleNack, Pause: time.Minute}
	s.apply(SaveProgress{c.Queue, c.Consumer, c.Tag, c.Slot,
		model.Progress{Done: 1, Total: 2, Checkpoint: []byte("cursor")}.Encode()}.AppendTo(nil, s.now))
	s.apply(c.AppendTo(nil, s.now))
	s.send(model.Message{ID: "held", GroupID: "g"})
	return s
}

// Whatever byte of a snapshot is corrupt, it is refused or gives a machine whose own snapshot can be read.
func TestJobStateInADamagedSnapshot(t *testing.T) {
	s := withJobState(t)
	whole := s.m.AppendTo(nil)
	from, to := bytes.Index(whole, []byte("cursor"))-40, bytes.LastIndex(whole, []byte("done"))+20
	for i := from; i < to; i++ {
		for _, b := range []byte{0, 1, 0x7f} {
			damaged := bytes.Clone(whole)
			damaged[i] = b
			if m, err := DecodeMachine(damaged, func(logapi.Ref) {}); err == nil {
				_, err = DecodeMachine(m.AppendTo(nil), func(logapi.Ref) {})
				require.NoError(t, err, "byte %d is %d", i, b)
			}
		}
	}
}

// A snapshot has the lowest layout that holds its state, so the layout returns to the old one when the last use has ended.
func TestJobStateNeedsTheNewLayout(t *testing.T) {
	for _, def := range []model.Settings{
		{Concurrency: 1}, {GroupRate: model.Rate{Deliveries: 1}}, {BackoffFreesGroup: true}, {Dedup: model.Dedup{UntilStarted: true}},
		{Status: model.StatusMemory{Window: time.Hour, List: true}},
		{Dedup: model.Dedup{UntilDone: true, OnDuplicate: model.DebounceWaiting}},
	} {
		require.True(t, restored(t, newSingle(t, def).m).hasJobState(), "%+v", def)
	}
	s := tracking(t, model.Settings{})
	s.send(model.Message{MaxRetries: 1})
	require.True(t, restored(t, s.m).hasJobState())
	s.finish("", "")
	require.False(t, restored(t, s.m).hasRulesState())
	schedule := model.Schedule{Name: "s", Every: time.Hour,
		Message: model.Message{RoutingKey: "q", Retry: &model.Backoff{Min: time.Second}}}
	s.apply(AppendDeclare(nil, s.now, 0, topology.Limits{}, []model.Declaration{schedule}))
	require.True(t, restored(t, s.m).hasJobState())
}

func TestJobStateSurvivesSplitAndMerge(t *testing.T) {
	s := withJobState(t)
	want := s.status("pauses")
	require.Equal(t, model.Progress{Done: 1, Total: 2, Checkpoint: []byte("cursor")}, model.DecodeProgress(want.Progress))
	opens := s.q.GroupsOpen()
	require.Equal(t, s.now+model.Instant(time.Hour), opens)
	var metadata *Machine
	var groups []*Machine
	for _, p := range s.m.Split(s.now, topology.Grouping{MaxGroups: 3}) {
		m, err := DecodeMachine(p.View(func(ref logapi.Ref) logapi.Ref { return ref }).AppendTo(nil), func(logapi.Ref) {})
		require.NoError(t, err)
		m.Check()
		if m.Role == RoleMetadata {
			metadata = m
		} else {
			groups = append(groups, m)
		}
	}
	x, err := Merge(metadata, groups)
	require.NoError(t, err)
	s.m = restored(t, x.Machine)
	s.q = s.m.Order[1]
	require.Equal(t, want, s.status("pauses"))
	require.Equal(t, 7, s.q.maxRetries(&Entry{Seq: 2}))
	require.Equal(t, []string{"done"}, s.listedIDs(model.ListFilter{}, 9))
	require.True(t, s.q.groups.Find("g").IsBlocked() && s.q.groups.NextOpening() != 0)
	require.Equal(t, opens, s.q.GroupsOpen())
}

func carriedBy(q *Queue, seq uint64) model.Carried {
	carried, _ := q.Carried(q.DyingPosition(seq))
	return carried
}
