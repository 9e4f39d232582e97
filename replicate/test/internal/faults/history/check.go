package history

import (
	"cmp"
	"fmt"
	"slices"
	"time"
)

// Rules say what a run promises.
type Rules struct {
	// Queues has the queues whose deliveries are traced. Any other retries for ever and has no dead letters.
	Queues map[string]QueueRules
	// Expected has the kinds of events without which a part of the checker has nothing to judge.
	Expected []Kind
	// OnlyReports is for a scenario that judges by itself. Only its own findings count.
	OnlyReports bool

	// RealTime means that latencies depend on the computer.
	RealTime bool
	// Slack is how late an event may be reported.
	Slack time.Duration
	// TracedFrom is when the last process ended that reports no deliveries, because it is of the last release.
	TracedFrom time.Time
}

// QueueRules are the settings of a queue that the checker needs.
type QueueRules struct {
	DeadLetters string        // the queue that gets them; "": the queue has none
	MaxRetries  int           // negative: no limit
	Delay       time.Duration // of all its messages
	Backoff     bool          // so its suspects wait
	Faultless   bool          // its consumers fail no message
}

// Class says what a finding means for its run.
type Class int

// The classes, from the worst on.
const (
	Safety  Class = iota // something has happened that never may, and the run fails
	Denied               // a process has not got what it was entitled to, and the run fails
	Harness              // the machine was starved or a precondition was missed, and the run is inconclusive
	Latency              // like Denied, but in real time, so it is only reported
)

func (c Class) String() string { return [...]string{"safety", "service", "harness", "latency"}[c] }

// Finding is one result of a check.
type Finding struct {
	Class     Class
	Invariant int    // 0 if Text names it, or none applies
	Subject   string // a message and a member
	Text      string
}

func (f Finding) String() string {
	if f.Invariant == 0 {
		return fmt.Sprintf("%v: %s", f.Class, f.Text)
	}
	return fmt.Sprintf("%v: I%d %s: %s", f.Class, f.Invariant, f.Subject, f.Text)
}

// Result is what a check has found, and how much it has judged.
type Result struct {
	Findings []Finding // the worst first

	Confirmed, Redelivered, Rounds, States, Moves    int
	TimedRuns, LetterBursts, TimedConfirms, Arrivals int
	Unexcused                                        int // episodes in which no process could be taken for dead

	Durable DurableCounts
}

// Has reports whether there is a finding of one of some classes.
func (r *Result) Has(classes ...Class) bool {
	return slices.ContainsFunc(r.Findings, func(f Finding) bool { return slices.Contains(classes, f.Class) })
}

// Summary has the first findings of each invariant, one in a line, so that a frequent one hides no other.
func (r *Result) Summary() (text string) {
	const each = 4
	counts := map[Finding]int{}
	for _, f := range r.Findings {
		kind := Finding{Class: f.Class, Invariant: f.Invariant}
		counts[kind]++
		if counts[kind] <= each {
			text += f.String() + "\n"
		}
	}
	return text
}

func (r *Result) addf(class Class, invariant int, e Event, format string, args ...any) {
	what := e.Name
	if e.Queue != "" {
		what = e.Queue + "/" + e.Name
	}
	subject := fmt.Sprintf("%s at member %d, %s", what, e.Member, e.At.Format(timeFormat))
	r.Findings = append(r.Findings, Finding{class, invariant, subject, fmt.Sprintf(format, args...)})
}

func (r *Result) wrongf(invariant int, e Event, format string, args ...any) {
	r.addf(Safety, invariant, e, format, args...)
}

// Check judges a history. If its run has ended early, the checks that need empty queues are left out.
func Check(events []Event, rules Rules) Result {
	var r Result
	events, starved := explainStalls(&r, events)
	h := newRecord(events, rules)
	if !rules.OnlyReports {
		checkMessages(&r, h)
		checkLeases(&r, h)
		checkRounds(&r, h.events)
		checkDurableJobs(&r, h)
		checkReplicas(&r, h)
		checkRoutes(&r, h.events)
		checkPromotions(&r, h.events)
		checkLedger(&r, h.events)
		checkService(&r, h)
		checkPreconditions(&r, h)
	}
	reports := map[Kind]Class{Wrong: Safety, Late: h.lateClass(), Hangs: Denied, Missed: Harness}
	if starved {
		reports[Hangs] = Harness
	}
	for _, e := range h.events {
		if class, ok := reports[e.Kind]; ok {
			r.addf(class, 0, e, "%v", e)
		} else if e.Kind == LetterBurst {
			r.LetterBursts++
		}
	}
	slices.SortFunc(r.Findings, func(a, b Finding) int {
		return cmp.Or(cmp.Compare(a.Class, b.Class), cmp.Compare(a.Invariant, b.Invariant), cmp.Compare(a.String(), b.String()))
	})
	return r
}

func (h *record) lateClass() Class {
	if h.rules.RealTime {
		return Latency
	}
	return Denied
}

// explainStalls finds the stalls that the run has not inflicted. Each counts as a suspension of its process, and of no other.
func explainStalls(r *Result, events []Event) (explained []Event, starved bool) {
	explained = slices.Clip(events)
	for _, e := range events {
		if e.Kind != Stalls {
			continue
		}
		end := e.At.Add(time.Duration(e.Count) * time.Millisecond)
		if slices.ContainsFunc(events, func(s Event) bool {
			return s.Kind == Suspends && s.Process == e.Process && s.At.After(e.At.Add(-time.Second)) && s.At.Before(end)
		}) {
			continue
		}
		starved = true
		r.addf(Harness, 0, e, "the machine is starved: %v", e)
		e.Kind = Suspends
		explained = append(explained, e, Event{At: end, Process: e.Process, Member: e.Member, Kind: Resumes})
	}
	return explained, starved
}

// enoughJobs is the number of durable jobs among which no outcome can be missing by chance.
const enoughJobs = 200

func checkPreconditions(r *Result, h *record) {
	for _, kind := range h.rules.Expected {
		if h.complete && !slices.ContainsFunc(h.events, func(e Event) bool { return e.Kind == kind }) {
			r.addf(Harness, 0, Event{}, "a part of the checker had nothing to judge, since there is no event %q", kind)
		}
	}
	if h.complete && r.Durable.Jobs >= enoughJobs && !r.Durable.HasAllOutcomes() {
		r.addf(Harness, 0, Event{}, "the signals of durable jobs have not raced their timeouts: %+v", r.Durable)
	}
}
