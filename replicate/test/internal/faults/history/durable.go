package history

import (
	"slices"
	"time"
)

const (
	// KeyCall is the Call of the Returns event that has the idempotency key of a job.
	KeyCall = "key"
	// SignalCall is the name of the signal for which each job waits.
	SignalCall = "go"
	// TimeIsUp is the value of a sleep, and of a wait that has timed out.
	TimeIsUp = "time is up"

	// waitSlack is how much too early a wait may seem to end, since the nodes do not agree exactly on the time.
	waitSlack = 100 * time.Millisecond
	// closeRace is how near to a timeout a signal must be sent to count as racing it.
	closeRace = 10 * time.Millisecond
)

// DurableCounts say how much the check of durable jobs has judged.
type DurableCounts struct {
	Jobs, Runs        int // Runs are calls of the handler
	Retried, Replayed int // jobs
	Repeated          int // executions of a step after its first, all before its commit
	TimedWaits        int // sleeps and timeouts whose length was judged

	Signalled, TimedOut    int // jobs, by the result of their wait
	First, Late, Conflicts int // signals that were accepted before the wait, refused as too late, and refused for another value
	RacesWon, RacesLost    int // signals that were sent within closeRace of the timeout
}

// Add adds the counts of another run.
func (c *DurableCounts) Add(other DurableCounts) {
	c.Jobs += other.Jobs
	c.Runs += other.Runs
	c.Retried += other.Retried
	c.Replayed += other.Replayed
	c.Repeated += other.Repeated
	c.TimedWaits += other.TimedWaits
	c.Signalled += other.Signalled
	c.TimedOut += other.TimedOut
	c.First += other.First
	c.Late += other.Late
	c.Conflicts += other.Conflicts
	c.RacesWon += other.RacesWon
	c.RacesLost += other.RacesLost
}

// HasAllOutcomes reports whether signals have come first, in time and too late, and waits have timed out.
func (c DurableCounts) HasAllOutcomes() bool {
	return c.First > 0 && c.Signalled > c.First && c.Late > 0 && c.TimedOut > 0
}

// Unfinished returns the number of durable jobs that are known to exist, and whose handler has not reached its end.
func Unfinished(events []Event) int {
	known, finished := map[string]bool{}, map[string]bool{}
	for _, e := range events {
		switch e.Kind {
		case Submitted, Begins:
			known[e.Name] = true
		case Finishes:
			finished[e.Name] = true
		}
	}
	return len(known) - len(finished)
}

func checkDurableJobs(r *Result, h *record) {
	jobs := map[string][]Event{}
	for _, e := range h.events {
		switch e.Kind {
		case Submitted, Begins, Executes, Waits, Returns, Finishes, Signals, Accepted, TooLate, Conflicts, NoJob:
			jobs[e.Name] = append(jobs[e.Name], e)
		}
	}
	for _, events := range jobs {
		c := jobCheck{Result: r, whole: h, events: events}
		c.check()
	}
}

// jobCheck judges one durable job. Its methods take indexes of events.
type jobCheck struct {
	*Result
	whole  *record
	events []Event // in the order of time
}

// never is the index of an event that has not happened. It is after all others.
const never = 1 << 30

func (c *jobCheck) first(match func(Event) bool) int {
	if i := slices.IndexFunc(c.events, match); i >= 0 {
		return i
	}
	return never
}

func (c *jobCheck) firstOf(kind Kind, call string) int {
	return c.first(func(e Event) bool { return e.Kind == kind && e.Call == call })
}

// inRun returns the event of a kind and a call in the same run of the handler as the event of.
func (c *jobCheck) inRun(of Event, kind Kind, call string) int {
	return c.first(func(e Event) bool {
		return e.Kind == kind && e.Call == call && e.Process == of.Process && e.Run == of.Run
	})
}

func (c *jobCheck) check() {
	c.Durable.Jobs++
	if c.first(func(e Event) bool { return e.Kind == Begins && e.Failures > 0 }) != never {
		c.Durable.Retried++
	}
	if c.first(func(e Event) bool { return e.Kind == Begins && e.Count > 0 }) != never {
		c.Durable.Replayed++
	}
	for i, e := range c.events {
		switch e.Kind {
		case Begins:
			c.Durable.Runs++
		case Executes:
			c.checkExecution(i)
		case Returns:
			c.checkValue(i)
		case Accepted, TooLate, Conflicts, NoJob:
			c.checkAnswer(i)
		}
	}
	if c.whole.complete && c.firstOf(Finishes, "") == never {
		c.wrongf(33, c.events[0], "has not ended; its last event is %v", c.events[len(c.events)-1])
	}
}

// checkExecution allows a run that began before the commit to execute the step after it. That run has lost its delivery and does not know
// it yet, and its own commit is refused. The same holds for a run whose delivery was still on its way when the queue counted it as failed.
func (c *jobCheck) checkExecution(i int) {
	e := c.events[i]
	committed, own := c.firstOf(Returns, e.Call), c.inRun(e, Returns, e.Call)
	switch {
	case committed < c.inRun(e, Begins, "") && (own != never || c.failuresAt(e) >= c.failuresAt(c.events[committed])):
		c.wrongf(30, e, "runs the step %s again, which was committed: %v", e.Call, c.events[committed])
	case own != never && c.events[own].Text != e.Text: // this also shows a commit whose answer nobody has seen
		c.wrongf(30, e, "runs the step %s again, which was committed with %s", e.Call, c.events[own].Text)
	case c.firstOf(Executes, e.Call) < i:
		c.Durable.Repeated++
	}
}

// failuresAt returns the failures with which the run of an event was delivered.
func (c *jobCheck) failuresAt(e Event) int {
	if begins := c.inRun(e, Begins, ""); begins != never {
		return c.events[begins].Failures
	}
	return 0
}

func (c *jobCheck) checkValue(i int) {
	e := c.events[i]
	if first := c.firstOf(Returns, e.Call); first < i {
		if was := c.events[first].Text; was != e.Text {
			c.wrongf(28, e, "gets %q from %s, and has got %q before", e.Text, e.Call, was)
		}
		return
	}
	waits := c.firstOf(Waits, e.Call)
	source := c.first(func(s Event) bool {
		return (s.Kind == Executes || s.Kind == Signals) && s.Call == e.Call && s.Text == e.Text
	})
	switch {
	case e.Call == KeyCall:
	case e.Text == TimeIsUp && waits < i:
		c.checkLength(c.events[waits], e)
	case source > i:
		c.wrongf(28, e, "gets %q from %s, which no step or signal has given to it", e.Text, e.Call)
	case waits < i:
		c.Durable.Signalled++
	}
}

// deadline returns the earliest time at which the wait of a Waits event can end by itself.
func deadline(waits Event) time.Time {
	return waits.At.Add(time.Duration(waits.Count) * time.Millisecond)
}

func (c *jobCheck) checkLength(waits, ends Event) {
	if waits.Call == SignalCall {
		c.Durable.TimedOut++
	}
	if stepped := c.whole.stepped; !stepped.IsZero() && !ends.At.Before(stepped) {
		return
	}
	c.Durable.TimedWaits++
	if early := deadline(waits).Sub(ends.At); early > waitSlack {
		c.wrongf(32, ends, "has woken from %s %v too early", ends.Call, early)
	}
}

// checkAnswer compares the final answer to a signal with what the job has seen.
func (c *jobCheck) checkAnswer(i int) {
	e := c.events[i]
	result, waits := c.firstOf(Returns, e.Call), c.firstOf(Waits, e.Call)
	if e.Kind == NoJob && c.firstOf(Finishes, "") > i {
		c.wrongf(31, e, "was not found by %s, although it had not ended", e.Text)
	}
	if e.Kind == NoJob || result == never {
		return
	}
	seen := c.events[result].Text
	if (e.Kind == Accepted) != (seen == e.Text) || (e.Kind == TooLate) != (seen == TimeIsUp) {
		c.wrongf(31, e, "has seen %q, but the answer to %s was %s", seen, e.Text, e.Kind)
		return
	}
	sent := c.first(func(s Event) bool { return s.Kind == Signals && s.Text == e.Text })
	races := sent != never && waits != never && c.events[sent].At.Sub(deadline(c.events[waits])).Abs() <= closeRace
	switch {
	case e.Kind == Conflicts:
		c.Durable.Conflicts++
	case e.Kind == TooLate:
		c.Durable.Late++
		if races {
			c.Durable.RacesLost++
		}
	case i < waits:
		c.Durable.First++
	case races:
		c.Durable.RacesWon++
	}
}
