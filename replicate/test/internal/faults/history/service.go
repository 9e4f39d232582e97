package history

import "time"

// fastConfirmLimit is how long a transient publish may take on a node that has Config.FastTransient and its lease.
const fastConfirmLimit = time.Second

// stuckTime is how long an exclusive queue without a reader may hold up its publishers. A client's next queue has none while its binding
// waits for a dead node.
const stuckTime = 3 * time.Second

// checkService finds what has happened to a process although it was entitled to be spared.
func checkService(r *Result, h *record) {
	deniedf := func(invariant int, e Event, format string, args ...any) {
		r.addf(h.lateClass(), invariant, e, format, args...)
	}
	entitled := func(process int, right Right, queue string, from, to time.Time) bool {
		return h.timeline.Entitled(process, right, queue, from, to.Add(h.rules.Slack))
	}
	started, sent := map[string]Event{}, map[string]Event{} // by the name of a job, and of a transient message
	var healed time.Time
	confirmLimit := fastConfirmLimit
	for _, e := range h.events {
		switch e.Kind {
		case Loses, Cancelled:
			if entitled(e.Process, Session, e.Queue, e.At, e.At) {
				deniedf(36, e, "has lost its handler, although p%d was spared: %s", e.Process, e.Text)
			}
		case Starts:
			if first, again := started[e.Name]; again && entitled(first.Process, Session, e.Queue, first.At, e.At) {
				deniedf(36, e, "has run twice, although p%d was spared", first.Process)
			}
			started[e.Name] = e
		case Disconnected:
			server := h.timeline.processAt(e.To, e.began())
			if entitled(e.Process, Connections, "", e.At, e.At) && entitled(server, Connections, "", e.At, e.At) {
				deniedf(36, e, "has lost its AMQP connection to p%d, although both were spared: %s", server, e.Text)
			}
		case Deaf:
			right := Session
			if e.Count == ByClient {
				right = Connections
				confirmLimit = fastConfirmLimit + stuckTime
			}
			server := h.timeline.processAt(e.To, e.At) // of an AMQP client
			if entitled(e.Process, right, e.Queue, e.At, e.At) && (server == 0 || entitled(server, right, e.Queue, e.At, e.At)) {
				deniedf(55, e, "has ended, although its owner was spared: %s", e.Text)
			}
		case Sends:
			if e.Quick {
				sent[e.Name] = e
			}
		case Sent, NotSent:
			began, quick := sent[e.Name]
			if !quick || !entitled(e.Process, Session, began.Queue, began.At, e.At) {
				continue
			}
			r.TimedConfirms++
			if took := e.At.Sub(began.At); e.Kind == NotSent || took > confirmLimit {
				deniedf(56, e, "is %s after %v, on a node with its lease: %s", e.Kind, took, e.Text)
			}
		case Healed:
			if !healed.IsZero() && h.timeline.sparesAll(healed, e.At) {
				r.Unexcused++
			}
			healed = e.At
			confirmLimit = fastConfirmLimit
		}
	}
}

// sparesAll reports whether no broker could be taken for dead in a stretch of time.
func (t *Timeline) sparesAll(from, to time.Time) bool {
	for process, l := range t.lives {
		if !l.is(Client) && l.runsAfter(from) && !t.Entitled(process, NoFailure, "", from, to) {
			return false
		}
	}
	return true
}
