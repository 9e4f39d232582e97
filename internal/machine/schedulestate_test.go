package machine

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/route"
	"github.com/boursemq/bourse/internal/wire"
)

// Goal: schedules in topologies and snapshots come back as they were, and what nobody can have written is refused. Method: a
// machine with schedules in every state, spoilt one thing at a time. Random states are the business of TestMachineModel.

func everySchedule(t testing.TB) *single {
	s := newSingle(t, Settings{})
	s.apply(AppendDeclare(nil, s.now, 0, TopologyLimits{}, []Declaration{
		Schedule{Name: "c", Cron: "@daily", TimeZone: "Europe/Paris", CatchUp: CatchUpOne,
			Message: Message{RoutingKey: "q", Body: []byte("b")}},
		Schedule{Name: "a", Every: time.Hour},
		Schedule{Name: "b", Every: time.Hour, Message: Message{Headers: map[string]any{"n": int64(1)}}},
	}))
	require.Len(t, s.effects(EffectFire), 3)
	all := s.m.schedules.all
	s.apply(Fire{Schedule: all[1].ID, Next: s.now + 10}.AppendTo(nil, s.now))
	s.apply(Fire{Schedule: all[2].ID, Next: s.now + 10}.AppendTo(nil, s.now))
	s.now += 10
	s.apply(AppendTick(nil, s.now))
	require.Len(t, s.effects(EffectFire), 2)
	s.apply(Fire{all[2].ID, s.now, OutcomeUnroutable, s.now + 0, s.now + 20, 7}.AppendTo(nil, s.now))
	s.m.Check()
	return s
}

func TestScheduleSnapshot(t *testing.T) {
	s := everySchedule(t)
	b := s.m.AppendTo(nil)
	m, err := DecodeMachine(b, func(engine.Ref) {})
	require.NoError(t, err)
	m.Check()
	require.Equal(t, b, m.AppendTo(nil))
	require.Equal(t, s.m.schedules, m.schedules)
	for name, spoil := range map[string]func(all []*ScheduleState){
		"forgotten":                func(all []*ScheduleState) { all[0].Asked = false },
		"fired before it is known": func(all []*ScheduleState) { all[0].Last = 1 },
		"fired since it was changed": func(all []*ScheduleState) {
			all[0].Last = all[0].Since + 1
			all[0].Fired = 1
		},
		"fired without a count":      func(all []*ScheduleState) { all[2].Unroutable = 0 },
		"fired after it is due":      func(all []*ScheduleState) { all[2].Last = all[2].Due },
		"without a name":             func(all []*ScheduleState) { all[0].Name = "" },
		"out of order":               func(all []*ScheduleState) { all[0].Name = "a0" },
		"without its defaults":       func(all []*ScheduleState) { all[0].TimeZone = "" },
		"invalid":                    func(all []*ScheduleState) { all[0].CatchUp = 9 },
		"with an id twice":           func(all []*ScheduleState) { all[0].ID = all[1].ID },
		"with an id of a queue":      func(all []*ScheduleState) { all[0].ID = ScheduleID(ParkingID) },
		"with an id not yet given":   func(all []*ScheduleState) { all[0].ID = 99 },
		"with an id of none":         func(all []*ScheduleState) { all[0].ID = 0 },
		"with a message with an id":  func(all []*ScheduleState) { all[0].Message.ID = "x" },
		"with a message for a while": func(all []*ScheduleState) { all[0].Message.DeliverAt = time.Unix(9, 0) },
	} {
		s := everySchedule(t)
		spoil(s.m.schedules.all)
		_, err := DecodeMachine(s.m.AppendTo(nil), func(engine.Ref) {})
		require.Error(t, err, name)
	}
}

// What a schedule keeps of a command is its own: the log uses the memory again.
func TestScheduleKeepsNoCommand(t *testing.T) {
	m := NewMachine(RoleAll, NewTopology(TopologyLimits{}))
	d := Schedule{Name: "s", Every: time.Hour, Message: Message{Exchange: "e", RoutingKey: "k", Body: []byte("body"),
		Headers: map[string]any{"h": "v", "b": []byte("bytes")}}}
	cmd := AppendDeclare(nil, 1, 0, TopologyLimits{}, []Declaration{d})
	m.Apply(1, cmd, nil)
	clear(cmd)
	got, ok := m.Topology.Schedule("s")
	require.True(t, ok)
	require.Equal(t, d, got.Schedule)
}

func TestScheduleMessageInOneForm(t *testing.T) {
	good := Schedule{Name: "s", Every: time.Hour}
	b := good.appendTo(nil)
	r := wire.NewReader(b)
	require.Equal(t, good, decodeSchedule(&r))
	require.NoError(t, r.Done())
	message := AppendMessage(nil, &Message{}, MessageID{}, nil)
	head := b[:len(b)-len(message)-1]
	for name, bad := range map[string][]byte{
		"an id that a broker made": AppendMessage(nil, &Message{}, MessageID{Instance: 1, Number: 2}, nil),
		"a history":                AppendMessage(nil, &Message{}, MessageID{}, []Death{{Queue: "q"}}),
		"headers of none": append([]byte{byte(flagHeaders), 0},
			append(make([]byte, MadeIDBytes+2), route.AppendHeaders([]byte{2}, nil)...)...),
		"nothing": {},
		"half":    message[:5],
	} {
		r := wire.NewReader(wire.AppendBytes(head[:len(head):len(head)], bad))
		decodeSchedule(&r)
		require.ErrorIs(t, r.Err(), wire.ErrMalformed, name)
	}
	require.Equal(t, []string{"skip", "one", "all", "catch-up 3"},
		[]string{CatchUpSkip.String(), CatchUpOne.String(), CatchUpAll.String(), CatchUp(3).String()})
}
