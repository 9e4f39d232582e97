package history

import (
	"slices"
	"time"
)

// Hold is the time in which a handler has a timed job, and its context is live.
type Hold struct {
	Start Event // of the kind Starts
	End   Event // Completes, Loses, or Ended of its process; zero while the handler runs
}

// Runs reports whether the handler still has the job.
func (h Hold) Runs() bool { return h.End.Kind == "" }

// Holdings returns all holds of a history, in the order of their starts.
func Holdings(events []Event) []Hold {
	type handler struct{ process, run int }
	var all []Hold
	running := map[handler]int{} // the index in all
	for _, e := range events {
		key := handler{e.Process, e.Run}
		switch e.Kind {
		case Starts:
			running[key] = len(all)
			all = append(all, Hold{Start: e})
		case Completes, Loses:
			all[running[key]].End = e
			delete(running, key)
		case Ended:
			for other, i := range running {
				if other.process == e.Process {
					all[i].End = e
					delete(running, other)
				}
			}
		}
	}
	slices.SortStableFunc(all, func(a, b Hold) int { return a.Start.At.Compare(b.Start.At) })
	return all
}

// LeaseRules say how long two handlers may have one job.
type LeaseRules struct {
	Trust time.Duration // how long a client that has no server keeps its handlers running
	Slack time.Duration // how late the end of a handler may be reported
}

// checkLeases finds handlers that have kept a job after its queue has given it to another.
func checkLeases(r *Result, events []Event, rules Rules) {
	excuses := slices.DeleteFunc(slices.Clone(events), func(e Event) bool {
		return e.Kind != PowerFails && e.Kind != Suspends && e.Kind != Resumes
	})
	earlier := map[string][]Hold{} // by job
	for _, h := range Holdings(events) {
		r.TimedRuns++
		for _, first := range earlier[h.Start.Name] {
			deadline := dueEnd(first.Start, h.Start, excuses, rules).Add(rules.Leases.Slack)
			if first.Runs() || first.End.At.After(deadline) {
				r.wrongf(34, h.Start, "was delivered while member %d held it with a live context", first.Start.Member)
			}
		}
		earlier[h.Start.Name] = append(earlier[h.Start.Name], h)
	}
}

// dueEnd returns when the handler that began with first must have ended, given that another began with second.
func dueEnd(first, second Event, excuses []Event, rules Rules) time.Time {
	due := second.At
	suspended := false
	for _, e := range excuses {
		between := !e.At.Before(first.At) && !e.At.After(second.At)
		switch {
		case e.Kind == PowerFails:
			// A single process has forgotten the first delivery, so the second has no higher number.
			limit := e.At.Add(rules.Leases.Trust)
			if between && !rules.DurableDeliveries && second.Count <= first.Count && limit.After(due) {
				due = limit
			}
		case e.Process != first.Process:
		case e.Kind == Suspends:
			suspended = !e.At.After(second.At)
		case suspended && e.At.After(due): // a process can cancel nothing until it runs again
			due = e.At
		}
	}
	return due
}
