package history

import (
	"fmt"
	"slices"
	"time"
)

// Rules say what the queues of a run promise.
type Rules struct {
	// Queues has the queues with settings that matter. Any other retries for ever and has no dead letters.
	Queues map[string]QueueRules
	// DurableDeliveries is true in a cluster. A single process may number two deliveries alike if it crashes between them.
	DurableDeliveries bool
	// ClockStepped means that times cannot be judged, since a broker may have started with another clock than it had before.
	ClockStepped bool
	// FirstClockStep is when that began. The waits of durable jobs are judged until then.
	FirstClockStep time.Time

	Leases LeaseRules
}

// QueueRules are the settings of a queue that the checker needs.
type QueueRules struct {
	DeadLetters string        // the queue that gets them; "": the queue has none
	MaxRetries  int           // negative: no limit
	Delay       time.Duration // of all its messages
}

// Result is what a check has found, and how much it has judged.
type Result struct {
	Wrong []string

	Confirmed, Redelivered, DeadLettered, Found int // messages
	Rounds, States, ScheduleRuns, Routes        int
	Promotions, Moves, TimedRuns                int
	LetterBursts                                int

	Durable DurableCounts
}

func (r *Result) wrongf(invariant int, e Event, format string, args ...any) {
	what := e.Name
	if e.Queue != "" {
		what = e.Queue + "/" + e.Name
	}
	r.Wrong = append(r.Wrong, fmt.Sprintf("I%d %s at member %d: ", invariant, what, e.Member)+fmt.Sprintf(format, args...))
}

// Check judges a whole history: all faults are over, the queues with consumers are empty, and the others have been read.
func Check(events []Event, rules Rules) Result {
	var r Result
	checkMessages(&r, events, rules)
	checkLeases(&r, events, rules)
	checkRounds(&r, events)
	checkDurableJobs(&r, events, rules)
	checkReplicas(&r, events, rules)
	checkRoutes(&r, events)
	checkPromotions(&r, events)
	for _, e := range events {
		if e.Kind == LetterBurst {
			r.LetterBursts++
		}
		if e.Kind == Wrong {
			r.Wrong = append(r.Wrong, fmt.Sprintf("member %d: %s", e.Member, e.Text))
		}
	}
	slices.Sort(r.Wrong)
	return r
}
