package history

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
)

// Goal: the checker of durable jobs names each broken invariant, and only that one. Method: as in check_test.go.

// parseJob reads an event of one job for every second: run, kind, and optionally call and value. Waits last for three seconds.
func parseJob(t *testing.T, text string) (events []Event) {
	for i, line := range strings.Split(text, ";") {
		e := Event{At: time.Unix(int64(1000+i), 0), Name: "job"}
		n, err := fmt.Sscan(line, &e.Run, &e.Kind, &e.Call, &e.Text)
		assert.GreaterOrEqual(t, n, 2, "%q: %v", line, err)
		if e.Text == "-" {
			e.Text = TimeIsUp
		}
		if e.Kind == Waits {
			e.Count = 3000
		}
		events = append(events, e)
	}
	return events
}

func TestEachInvariantOfDurableJobsIsChecked(t *testing.T) {
	const (
		stepped  = "1 begins;1 executes a x;1 returns a x;"
		waiting  = "1 begins;1 waits go;0 signals go x;"
		timedOut = "2 begins;2 waits go;2 returns go -;"
		received = "2 begins;2 waits go;2 returns go x;"
		ends     = "2 finishes"
	)
	for _, c := range []struct{ want, history string }{
		{"", stepped + "2 begins;2 returns a x;" + ends},
		{"", "1 begins;1 executes a x;2 begins;2 executes a y;2 returns a y;" + ends},
		{"", "1 begins;1 executes a x;2 begins;2 returns a x;" + ends},
		{"", "3 begins;" + stepped + "3 executes a y;" + ends},
		{"", waiting + "0 accepted go x;" + received + ends},
		{"", waiting + "0 too-late go x;" + timedOut + ends},
		{"", waiting + "0 signals go y;0 conflicts go y;" + received + ends},
		{"", waiting + received + ends + ";0 no-job go x"},
		{"I28", "1 begins;1 returns key k;2 begins;2 returns key l;" + ends},
		{"I28", stepped + "2 begins;2 returns a y;" + ends},
		{"I28", "1 begins;1 returns a x;" + ends},
		{"I28", "1 begins;1 waits go;" + received + ends},
		{"I28", waiting + received + "3 begins;3 returns go -;" + ends},
		{"I30", stepped + "2 begins;2 executes a y;" + ends},
		{"I30", "1 begins;1 executes a x;2 begins;2 executes a y;2 returns a x;" + ends},
		{"I31", waiting + "0 accepted go x;" + timedOut + ends},
		{"I31", waiting + "0 signals go y;0 accepted go y;" + received + ends},
		{"I31", waiting + "0 too-late go x;" + received + ends},
		{"I31", waiting + "0 conflicts go x;" + received + ends},
		{"I31", waiting + "0 conflicts go x;" + timedOut + ends},
		{"I31", waiting + "0 no-job go x;" + timedOut + ends},
		{"I32", "1 waits nap;2 begins;2 returns nap -;" + ends},
		{"I33", "0 submitted"},
		{"I33", "1 begins;1 waits go"},
	} {
		events := parseJob(t, c.history)
		result := Check(append(events, Event{At: time.Unix(2000, 0), Kind: Emptied}), Rules{})
		assert.Equal(t, c.want, named(result.Findings), "%s\n%s", c.history, result.Summary())
		assert.Equal(t, c.want == "I33", Unfinished(events) == 1, c.history)
	}
}

func TestOnlyAnEarlierDeliveryMayBeginLate(t *testing.T) {
	const late = "1 begins;1 executes a x;1 returns a x;2 begins;2 executes a y;"
	for history, want := range map[string]int{late + "1 finishes": 0, late + "2 returns a x;2 finishes": 1} {
		events := parseJob(t, history)
		events[0].Failures = 1
		assert.Len(t, Check(events, Rules{}).Findings, want, history)
	}
}

func TestOnlyWaitsBeforeAClockStepAreTimed(t *testing.T) {
	events := parseJob(t, "1 waits nap;2 returns nap -;2 finishes")
	for step, want := range []int{0, 0, 1} {
		assert.Len(t, Check(append(events, Event{At: events[step].At, Kind: StepsClock}), Rules{}).Findings, want, "a step at event %d", step)
	}
}
