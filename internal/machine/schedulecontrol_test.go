package machine

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse/internal/model"
	"github.com/boursemq/bourse/internal/topology"
)

// Goal: the controls of a schedule are in each snapshot, and only those that a user has chosen need the tagged layout.

func TestScheduleControlsInSnapshots(t *testing.T) {
	const hour = model.Instant(time.Hour)
	s := newSingle(t, model.Settings{})
	s.apply(RulesLatest.AppendTo(nil, s.now))
	s.apply(AppendDeclare(nil, s.now, 0, topology.Limits{}, []model.Declaration{
		model.Schedule{Name: "other", Every: time.Hour}, model.Schedule{Name: "s", Every: time.Hour},
	}))
	a := s.m.schedules.all[1]
	stored := func() model.ScheduleControl { return restored(t, s.m).Schedule(a.ID).ScheduleControl }
	s.apply(model.ScheduleRun{Schedule: a.ID, Next: 2 * hour}.AppendTo(nil, s.now))
	s.apply(model.ScheduleRun{Schedule: a.ID, Due: 2 * hour, Next: 4 * hour, Skipped: 2}.AppendTo(nil, 3*hour))
	require.Equal(t, model.MissedRun{At: 2 * hour, Until: 27 * hour}, stored().Missed)

	s.apply(RulesFirst.AppendTo(nil, s.now))
	require.EqualValues(t, snapshotVersion, s.m.AppendTo(nil)[0])

	s.apply(model.ScheduleChange{Name: "s", Action: model.SchedulePause}.AppendTo(nil, 3*hour))
	require.Equal(t, model.ScheduleControl{Paused: true}, stored())
	s.apply(model.ScheduleChange{Name: "s", Action: model.ScheduleResume}.AppendTo(nil, 5*hour))
	require.Equal(t, model.ScheduleControl{Resumed: 5 * hour}, stored())
	s.apply(model.ScheduleRun{Schedule: a.ID, Due: 4 * hour, Next: 6 * hour}.AppendTo(nil, 5*hour))
	require.EqualValues(t, snapshotVersion, s.m.AppendTo(nil)[0])
}
