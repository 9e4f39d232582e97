package machine

import (
	"encoding/hex"
	"strconv"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse/internal/invariant"
	"github.com/boursemq/bourse/internal/logapi"
	"github.com/boursemq/bourse/internal/model"
	"github.com/boursemq/bourse/internal/test/testenv"
	"github.com/boursemq/bourse/internal/topology"
	"github.com/boursemq/bourse/internal/wire"
)

// Goal: what the reference model and the simulation do not reach of paused groups and their limits: the limit of their number, the cost,
// refunds, the formats and another clock.

var hourly = model.GroupLimits{Rate: model.Rate{Deliveries: 1, Per: time.Hour}}

func (s *single) control(group string, action model.GroupAction, l model.GroupLimits) uint64 {
	return s.apply(ControlGroup{s.q.Def.ID, model.GroupChange{Group: group, Action: action, Limits: l}}.AppendTo(nil, s.now)).Answer.Code
}

func (s *single) pauseGroup(group string) uint64 {
	return s.control(group, model.GroupPause, model.GroupLimits{})
}

func (s *single) resumeGroup(group string) uint64 {
	return s.control(group, model.GroupResume, model.GroupLimits{})
}

func (s *single) limitGroup(group string, l model.GroupLimits) uint64 {
	return s.control(group, model.GroupSetLimits, l)
}

func TestTheLimitOfConfiguredGroups(t *testing.T) {
	s := newSingle(t, model.Settings{})
	empty := s.q.MemoryUsage()
	for i := range model.MaxConfiguredGroups - 1 {
		s.q.groups.Control(model.GroupChange{Group: strconv.Itoa(1_000_000 + i), Action: model.GroupPause})
	}
	require.Equal(t, AnswerOK, s.limitGroup("last", hourly))
	require.Greater(t, s.q.MemoryUsage().IDs-empty.IDs, int64(70*model.MaxConfiguredGroups))
	require.Equal(t, s.q.MemoryUsage().IDs, s.q.Pinned(false)[PinnedControls])
	require.Equal(t, AnswerTooMany, s.pauseGroup("new"))
	require.Equal(t, AnswerTooMany, s.limitGroup("new", hourly))
	require.Equal(t, AnswerOK, s.resumeGroup("new"))
	require.Equal(t, AnswerOK, s.limitGroup("new", model.GroupLimits{}))
	require.Equal(t, AnswerOK, s.pauseGroup("last"), "it has its place")
	require.Equal(t, AnswerOK, s.resumeGroup("1000000"))
	require.Equal(t, AnswerOK, s.pauseGroup("new"))
	require.Equal(t, model.MaxConfiguredGroups, s.q.Stats().PausedGroups)
}

// Other groups are served past a paused backlog of a higher level. Package groups tests what the commands cost.
func TestAPausedBacklogIsPassed(t *testing.T) {
	n := testenv.Size(5000, 1_000_000)
	if invariant.Costly {
		n = 500
	}
	s := newSingle(t, model.Settings{Priorities: 3, Fairness: model.Fairness{LowerOneIn: 2, Aging: time.Second}})
	for i := range n {
		s.publish(model.Message{GroupID: "large", Priority: 2})
		if i%10 == 0 {
			s.publish(model.Message{GroupID: strconv.Itoa(i)})
		}
	}
	s.pauseGroup("large")
	require.Equal(t, n/10, s.q.Deliverable(s.now))
	s.attach(1, 1)
	require.Equal(t, uint8(0), s.effects(EffectDeliver)[0].Level)
	s.resumeGroup("large")
	require.False(t, s.q.groups.HasControls())
}

func TestAgesLeaveOutPausedGroups(t *testing.T) {
	s := newSingle(t, model.Settings{Priorities: 2})
	send := func(group string, priority uint8) {
		s.publish(model.Message{GroupID: group, Priority: priority})
		s.now += model.Instant(time.Second)
	}
	s.pauseGroup("paused")
	send("paused", 0)
	send("paused", 1)
	_, waits := s.q.Head(s.now)
	require.False(t, waits)
	require.Equal(t, []model.LevelStats{{Ready: 1}, {Ready: 1}}, s.q.Levels(s.now))
	send("busy", 0)
	require.Equal(t, []model.LevelStats{{Ready: 2, Oldest: time.Second}, {Ready: 1}}, s.q.Levels(s.now))
	s.attach(1, 10)
	send("busy", 0)
	require.Equal(t, time.Second, s.q.Oldest(s.now), "a group at its limit is behind")
}

func TestAnOwnRateIsRefunded(t *testing.T) {
	s := newSingle(t, model.Settings{})
	s.m.SetRules(RulesLatest)
	s.limitGroup("g", hourly)
	s.attach(1, 1)
	d := s.enqueueMessage(model.Message{GroupID: "g"})[0]
	release := model.Settle{Queue: d.Queue, Consumer: d.Consumer, Tag: d.Tag, Slot: d.Slot, Kind: model.SettleRelease}
	release.Pause = model.NotStarted
	s.apply(release.AppendTo(nil, s.now))
	d = s.effects(EffectDeliver)[0]
	release.Tag = d.Tag
	release.Pause = 0
	s.apply(release.AppendTo(nil, s.now))
	require.Empty(t, s.effects(EffectDeliver), "a job that has started keeps its token")
	require.Equal(t, s.now+model.Instant(time.Hour), s.q.GroupsOpen())
	s.pauseGroup("g")
	require.Zero(t, s.q.GroupsOpen(), "it does not wait for its rate")
	s.m.Check()
}

func TestAnOwnBucketMovesToAnotherClock(t *testing.T) {
	s := newSingle(t, model.Settings{GroupConcurrency: 2})
	s.limitGroup("g", hourly)
	s.attach(1, 1)
	s.publish(model.Message{GroupID: "g"})
	const by = model.Instant(5 * time.Hour)
	shifted, err := s.m.prepareMerge(Clock{Ahead: by})
	require.NoError(t, err)
	require.Equal(t, s.now+by+model.Instant(time.Hour), shifted.Order[1].GroupsOpen())
}

func TestAPreparedUpdateFollowsControls(t *testing.T) {
	s := newSingle(t, model.Settings{Priorities: 3, GroupRate: hourly.Rate})
	s.m.step = 2
	for i := range 40 {
		s.publish(model.Message{GroupID: strconv.Itoa(i % 20), Priority: uint8(i % 3)})
	}
	s.attach(1, 10)
	replica := restored(t, s.m)
	next := model.Settings{Name: "q", Priorities: 2, GroupConcurrency: 2}
	for i := 0; !s.m.PrepareUpdate(s.q.Def.ID, next, s.now); i++ {
		change := model.GroupChange{Group: strconv.Itoa(i * 7 % 20), Action: model.GroupAction(1 + i%3)}
		if change.Action == model.GroupSetLimits {
			change.Limits = []model.GroupLimits{hourly, {Concurrency: 1}}[i%2]
		}
		cmd := ControlGroup{s.q.Def.ID, change}.AppendTo(nil, s.now)
		s.apply(cmd)
		replica.Apply(s.ref, cmd, nil)
	}
	s.apply(AppendUpdate(nil, s.now, 0, next))
	replica.Apply(s.ref, AppendUpdate(nil, s.now, 0, next), nil)
	s.m.Check()
	require.Positive(t, s.q.groups.PausedReady())
	require.Zero(t, s.q.Unprepared())
	require.Equal(t, replica.AppendTo(nil), s.m.AppendTo(nil))
}

func TestFormatOfGroupControls(t *testing.T) {
	limits := model.GroupLimits{Concurrency: 3, Rate: model.Rate{Deliveries: 2}}
	change := model.GroupChange{Group: "g", Action: model.GroupSetLimits, Limits: limits}
	require.Equal(t, "39"+"0100000000000000"+"02"+"0167"+"03"+"06"+"040000", hex.EncodeToString(ControlGroup{2, change}.AppendTo(nil, 1)))

	s := newSingle(t, model.Settings{})
	plain := s.m.AppendTo(nil)
	s.pauseGroup("g")
	paused := s.m.AppendTo(nil)
	layout := 2 + len(wire.AppendVarint(nil, int64(s.now))) + 1 // behind the version, the role, the time and the session
	require.Equal(t, byte(controlsLayout), paused[layout])
	require.Equal(t, "0a"+"01"+"0167"+"01"+"00"+"000000"+"00", hex.EncodeToString(paused[len(paused)-10:]))
	paused[layout] = byte(durableLayout)
	_, err := DecodeMachine(paused, func(logapi.Ref) {})
	require.Error(t, err)
	s.resumeGroup("g")
	require.Equal(t, plain, s.m.AppendTo(nil), "nothing is left of the controls")

	for _, wrong := range []model.GroupChange{
		{Action: model.GroupPause}, {Group: "g"}, {Group: "g", Action: model.GroupSetLimits, Limits: model.GroupLimits{Concurrency: -2}},
	} {
		require.PanicsWithError(t, Undecodable{model.CmdControlGroup, wire.ErrMalformed}.Error(), func() {
			s.apply(ControlGroup{s.q.Def.ID, wrong}.AppendTo(nil, s.now))
		})
	}
}

func TestControlsBehindAGap(t *testing.T) {
	s, seq := NewSalvager(), uint64(0)
	apply := func(cmd []byte) {
		seq++
		s.Apply(seq, logapi.Ref(seq), cmd, nil)
	}
	declare := func(name string) {
		apply(AppendDeclare(nil, 1, 0, topology.Limits{}, []model.Declaration{model.Settings{Name: name}}))
	}
	apply(AppendOpen(nil, 1, false))
	declare("before")
	s.BeginGap()
	declare("behind")
	for _, q := range s.M.Order[1:] {
		apply(ControlGroup{q.Def.ID, model.GroupChange{Group: "g", Action: model.GroupPause}}.AppendTo(nil, 1))
	}
	require.Equal(t, 1, s.M.Order[1].groups.PausedGroups())
	require.Zero(t, s.M.Order[2].groups.PausedGroups(), "the command may have meant a queue that was declared in the gap")
}
