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

// TrustPeriod is how long a client without a server keeps its handlers running, at most.
const TrustPeriod = Lease * 3 / 4

// checkLeases finds handlers that have kept a job after its queue has given it to another.
func checkLeases(r *Result, h *record) {
	excuses := slices.DeleteFunc(slices.Clone(h.events), func(e Event) bool {
		return e.Kind != PowerFails && e.Kind != Suspends && e.Kind != Resumes
	})
	earlier := map[string][]Hold{} // by job
	for _, second := range Holdings(h.events) {
		r.TimedRuns++
		for _, first := range earlier[second.Start.Name] {
			end := first.End.At
			if first.Runs() {
				end = h.events[len(h.events)-1].At
			}
			if end.After(h.dueEnd(first.Start, second.Start, excuses).Add(h.rules.Slack)) {
				r.wrongf(34, second.Start, "was delivered while member %d held it with a live context", first.Start.Member)
			}
		}
		earlier[second.Start.Name] = append(earlier[second.Start.Name], second)
	}
}

// dueEnd returns when the handler that began with first must have ended, given that another began with second.
func (h *record) dueEnd(first, second Event, excuses []Event) time.Time {
	due := second.At
	suspended := false
	for _, e := range excuses {
		switch {
		case e.Kind == PowerFails:
			// The broker has forgotten the first delivery, so the second has no higher number.
			between := !e.At.Before(first.At) && !e.At.After(second.At)
			if between && second.Count <= first.Count && h.mayBeUndone(messageKey{first.Queue, first.Name}, first.At, e.At) {
				due = later(due, e.At.Add(TrustPeriod))
			}
		case e.Process != first.Process:
		case e.Kind == Suspends:
			suspended = !e.At.After(second.At)
		case suspended: // a process can cancel nothing until it runs again
			due = later(due, e.At)
		}
	}
	return due
}
