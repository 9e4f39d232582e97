package machine

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse/internal/logapi"
	"github.com/boursemq/bourse/internal/model"
	"github.com/boursemq/bourse/internal/route"
	"github.com/boursemq/bourse/internal/topology"
	"github.com/boursemq/bourse/internal/wire"
)

// Goal: schedules in topologies and snapshots come back as they were, and what nobody can have written is refused. Method: a
// machine with schedules in every state, corrupt one thing at a time. Random states are the business of TestMachineModel.

func everySchedule(t testing.TB) *single {
	s := newSingle(t, model.Settings{})
	s.apply(AppendDeclare(nil, s.now, 0, topology.Limits{}, []model.Declaration{
		model.Schedule{Name: "c", Cron: "@daily", TimeZone: "Europe/Paris", CatchUp: model.CatchUpOne,
			Message: model.Message{RoutingKey: "q", Body: []byte("b")}},
		model.Schedule{Name: "a", Every: time.Hour},
		model.Schedule{Name: "b", Every: time.Hour, Message: model.Message{Headers: map[string]any{"n": int64(1)}}},
	}))
	require.Len(t, s.effects(EffectScheduleDue), 3)
	all := s.m.schedules.all
	s.apply(model.ScheduleRun{Schedule: all[1].ID, Next: s.now + 10}.AppendTo(nil, s.now))
	s.apply(model.ScheduleRun{Schedule: all[2].ID, Next: s.now + 10}.AppendTo(nil, s.now))
	s.now += 10
	s.apply(AppendTick(nil, s.now))
	require.Len(t, s.effects(EffectScheduleDue), 2)
	s.apply(model.ScheduleRun{Schedule: all[2].ID, Due: s.now, Outcome: model.OutcomeUnroutable, RunAt: s.now + 0, Next: s.now + 20,
		Skipped: 7}.AppendTo(nil, s.now))
	s.m.Check()
	return s
}

func TestScheduleSnapshot(t *testing.T) {
	s := everySchedule(t)
	b := s.m.AppendTo(nil)
	m, err := DecodeMachine(b, func(logapi.Ref) {})
	require.NoError(t, err)
	m.Check()
	require.Equal(t, b, m.AppendTo(nil))
	require.Equal(t, s.m.schedules, m.schedules)
	for name, corrupt := range map[string]func(all []*model.ScheduleState){
		"forgotten":                func(all []*model.ScheduleState) { all[0].Asked = false },
		"fired before it is known": func(all []*model.ScheduleState) { all[0].Last = 1 },
		"fired since it was changed": func(all []*model.ScheduleState) {
			all[0].Last = all[0].Since + 1
			all[0].Fired = 1
		},
		"fired without a count":      func(all []*model.ScheduleState) { all[2].Unroutable = 0 },
		"fired after it is due":      func(all []*model.ScheduleState) { all[2].Last = all[2].Due },
		"without a name":             func(all []*model.ScheduleState) { all[0].Name = "" },
		"out of order":               func(all []*model.ScheduleState) { all[0].Name = "a0" },
		"without its defaults":       func(all []*model.ScheduleState) { all[0].TimeZone = "" },
		"invalid":                    func(all []*model.ScheduleState) { all[0].CatchUp = 9 },
		"with an id twice":           func(all []*model.ScheduleState) { all[0].ID = all[1].ID },
		"with an id of a queue":      func(all []*model.ScheduleState) { all[0].ID = model.ScheduleID(model.ParkingID) },
		"with an id not yet given":   func(all []*model.ScheduleState) { all[0].ID = 99 },
		"with an id of none":         func(all []*model.ScheduleState) { all[0].ID = 0 },
		"with a message with an id":  func(all []*model.ScheduleState) { all[0].Message.ID = "x" },
		"with a message for a while": func(all []*model.ScheduleState) { all[0].Message.DeliverAt = time.Unix(9, 0) },
	} {
		s := everySchedule(t)
		corrupt(s.m.schedules.all)
		_, err := DecodeMachine(s.m.AppendTo(nil), func(logapi.Ref) {})
		require.Error(t, err, name)
	}
}

// What a schedule keeps of a command is its own: the log uses the memory again.
func TestScheduleKeepsNoCommand(t *testing.T) {
	m := NewMachine(RoleAll, topology.New(topology.Limits{}))
	d := model.Schedule{Name: "s", Every: time.Hour, Message: model.Message{Exchange: "e", RoutingKey: "k", Body: []byte("body"),
		Headers: map[string]any{"h": "v", "b": []byte("bytes")}}}
	cmd := AppendDeclare(nil, 1, 0, topology.Limits{}, []model.Declaration{d})
	m.Apply(1, cmd, nil)
	clear(cmd)
	got, ok := m.Topology.Schedule("s")
	require.True(t, ok)
	require.Equal(t, d, got.Schedule)
}

func TestScheduleMessageInOneForm(t *testing.T) {
	good := model.Schedule{Name: "s", Every: time.Hour}
	b := good.AppendTo(nil)
	r := wire.NewReader(b)
	require.Equal(t, good, model.DecodeSchedule(&r))
	require.NoError(t, r.Done())
	message := model.AppendMessage(nil, &model.Message{}, model.MessageID{}, nil)
	head := b[:len(b)-len(message)-1]
	for name, bad := range map[string][]byte{
		"an id that a broker made": model.AppendMessage(nil, &model.Message{}, model.MessageID{Instance: 1, Number: 2}, nil),
		"a history":                model.AppendMessage(nil, &model.Message{}, model.MessageID{}, []model.Death{{Queue: "q"}}),
		"headers of none": append([]byte{byte(model.FlagHeaders), 0},
			append(make([]byte, model.GeneratedIDBytes+2), route.AppendHeaders([]byte{2}, nil)...)...),
		"nothing": {},
		"half":    message[:5],
	} {
		r := wire.NewReader(wire.AppendBytes(head[:len(head):len(head)], bad))
		model.DecodeSchedule(&r)
		require.ErrorIs(t, r.Err(), wire.ErrMalformed, name)
	}
	require.Equal(t, []string{"skip", "one", "all", "catch-up 3"},
		[]string{model.CatchUpSkip.String(), model.CatchUpOne.String(), model.CatchUpAll.String(), model.CatchUp(3).String()})
}
