package embedded

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse/internal/clock"
	"github.com/boursemq/bourse/internal/embedded/brokerenv"
	"github.com/boursemq/bourse/internal/embedded/replica"
	"github.com/boursemq/bourse/internal/model"
	"github.com/boursemq/bourse/internal/route"
	"github.com/boursemq/bourse/internal/wire"
)

// Goal: the command for a run of a schedule has the right id and time. Method: build and decode it without a log, on a stopped clock.

// The id of a run names its schedule and its time, and is a valid Message.ID even for the longest name.
func TestRunID(t *testing.T) {
	runID := func(name string, at model.Instant) string {
		return (&model.Schedule{Name: name}).RunMessage(at, 0).ID
	}
	at := time.Date(2030, 3, 1, 3, 0, 0, 0, time.UTC)
	require.Equal(t, "nightly@2030-03-01T03:00:00Z", runID("nightly", model.Instant(at.UnixNano())))
	require.Equal(t, "r@2030-03-01T03:00:00.000000001Z", runID("r", model.Instant(at.UnixNano()+1)))
	last := time.Date(2261, 12, 31, 23, 59, 59, 999_999_999, time.UTC)
	longest := runID(strings.Repeat("n", model.MaxScheduleName), model.Instant(last.UnixNano()))
	require.Nil(t, route.ValidateName("Message.ID", longest), fmt.Sprint(len(longest)))
}

// A clock that is set back between the decision and the command does not make the run come before its time.
func TestRunAfterClockIsSetBack(t *testing.T) {
	v := &scheduler{broker: &Broker{Env: replica.Env{Env: brokerenv.Env{Clock: clock.New(stoppedClock(time.Hour), nil)}}}}
	for _, c := range []model.ScheduleRun{
		{
			Schedule: 3, Due: model.Instant(2 * time.Hour), Outcome: model.OutcomeUnroutable, RunAt: model.Instant(3 * time.Hour),
			Next: model.Instant(4 * time.Hour),
		},
		{Schedule: 3, Due: model.Instant(3 * time.Hour), Next: model.Instant(4 * time.Hour)},
	} {
		r := wire.NewReader((&scheduleRun{scheduler: v, command: c}).AppendTo(nil))
		require.Equal(t, model.CmdScheduleRun, model.CommandKind(r.Byte()))
		require.Equal(t, 3*time.Hour, time.Duration(r.Uint64()))
		require.Equal(t, c, model.DecodeScheduleRun(&r))
	}
	c := model.ScheduleRun{Schedule: 3, Due: 1, Next: 2}
	r := wire.NewReader((&scheduleRun{scheduler: v, command: c}).AppendTo(nil))
	r.Byte()
	require.Equal(t, time.Hour, time.Duration(r.Uint64()))
}

type stoppedClock time.Duration

func (c stoppedClock) Now() time.Time { return time.Unix(0, int64(c)) }

func (stoppedClock) AfterFunc(time.Duration, func()) (stop func() bool) {
	return func() bool { return true }
}
