package boursetest_test

// Goal: code that mixes the system clock with the fake one works, or the test says why not. Method: a bubble fixes the system clock at the
// year 2000, and the fake clock starts before, at or after that.

import (
	"context"
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/boursetest"
)

// logging is a test that keeps what is logged to it.
type logging struct {
	*testing.T
	lines []string
}

func (l *logging) Logf(format string, args ...any) {
	l.lines = append(l.lines, fmt.Sprintf(format, args...))
}

func TestADeliverAtFromTheSystemClock(t *testing.T) {
	const wait, year = 72 * time.Hour, 365 * 24 * time.Hour
	for name, c := range map[string]struct {
		ahead    time.Duration // the fake clock
		fromFake bool
		waits    time.Duration
		warnings int
	}{
		"from time.Now":            {ahead: 3 * year, warnings: 1},
		"from the broker's clock":  {ahead: 3 * year, fromFake: true, waits: wait},
		"with a start at time.Now": {waits: wait},
		"with a start in the past": {ahead: -year / 2, waits: year/2 + wait, warnings: 1},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				log := &logging{T: t}
				began := time.Now().Add(c.ahead)
				b := boursetest.NewAt(log, began, bourse.Queue{Name: "q"})
				at := time.Now().Add(wait)
				if c.fromFake {
					at = b.Clock.Now().Add(wait)
				}
				put(t, b, "q", "a", bourse.Message{DeliverAt: at})
				put(t, b, "q", "b", bourse.Message{DeliverAt: at})
				b.Handle("q", acks, none)
				require.Equal(t, c.waits, b.RunAll()[0].At.Sub(began))
				require.Len(t, log.lines, c.warnings)
			})
		})
	}
}

func TestAHandlerHasItsTimeUnderAClockInThePast(t *testing.T) {
	for name, opts := range map[string]bourse.WorkOptions{
		"Timeout":    {Timeout: time.Minute},
		"middleware": {Middleware: bourse.Chain(bourse.Timeout(time.Minute))},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				b := boursetest.NewAt(t, time.Now().AddDate(-5, 0, 0), bourse.Queue{Name: "q"})
				put(t, b, "q", "a", bourse.Message{})
				b.Handle("q", func(ctx context.Context, _ *bourse.Delivery) error {
					deadline, _ := ctx.Deadline()
					require.Equal(t, time.Minute, time.Until(deadline))
					b.Clock.Advance(time.Minute)
					require.ErrorIs(t, ctx.Err(), context.DeadlineExceeded)
					return nil
				}, opts)
				require.NoError(t, b.RunAll()[0].Err)
			})
		})
	}
}
