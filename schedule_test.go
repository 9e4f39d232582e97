package bourse

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse/internal/clock"
	"github.com/boursemq/bourse/internal/machine"
	"github.com/boursemq/bourse/internal/route"
	"github.com/boursemq/bourse/internal/wire"
)

// Goal: a schedule fires when its expression and its time zone say, over every change of the clocks, and catch-up chooses
// what it says among the missed. Method: years of real minutes, each of which is asked what the clock on the wall shows, and
// expressions that are matched field by field; the decisions in a table.

func TestFireID(t *testing.T) {
	at := time.Date(2030, 3, 1, 3, 0, 0, 0, time.UTC)
	require.Equal(t, "nightly@2030-03-01T03:00:00Z", fireID("nightly", instant(at.UnixNano())))
	require.Equal(t, "r@2030-03-01T03:00:00.000000001Z", fireID("r", instant(at.UnixNano()+1)))
	longest := fireID(strings.Repeat("n", MaxScheduleName), instant(time.Date(2261, 12, 31, 23, 59, 59, 999_999_999, time.UTC).UnixNano()))
	require.Nil(t, route.ValidateName("Message.ID", longest), fmt.Sprint(len(longest)))
}

// Goal: lines as they stand in crontabs mean what they mean there, and what cannot be meant is refused with the field and a right form.
// Method: tables of real lines, and drawn expressions that a calendar of days and minutes judges, which has never seen their text.

// A clock that is set back between the decision and the command does not make the fire come before its time.
func TestFiringOutlivesAClock(t *testing.T) {
	v := &scheduler{b: &node{clock: clock.New(stoppedClock(time.Hour), nil)}}
	for _, c := range []machine.Fire{
		{
			Schedule: 3, Due: instant(2 * time.Hour), Outcome: machine.OutcomeUnroutable, Fire: instant(3 * time.Hour),
			Next: instant(4 * time.Hour),
		},
		{Schedule: 3, Due: instant(3 * time.Hour), Next: instant(4 * time.Hour)},
	} {
		r := wire.NewReader((&firing{v: v, command: c}).AppendTo(nil))
		require.Equal(t, machine.CmdFire, machine.CommandKind(r.Byte()))
		require.Equal(t, 3*time.Hour, time.Duration(r.Uint64()))
		require.Equal(t, c, machine.DecodeFire(&r))
	}
	c := machine.Fire{Schedule: 3, Due: 1, Next: 2}
	r := wire.NewReader((&firing{v: v, command: c}).AppendTo(nil))
	r.Byte()
	require.Equal(t, time.Hour, time.Duration(r.Uint64()))
}

type stoppedClock time.Duration

func (c stoppedClock) Now() time.Time { return time.Unix(0, int64(c)) }

func (stoppedClock) AfterFunc(time.Duration, func()) (stop func() bool) {
	return func() bool { return true }
}
