package history

// A message may be requeued or fail only for what has happened to the process that held it. A prefetch is invisible to a program, so the
// queues report each delivery.

import (
	"cmp"
	"slices"
	"time"
)

// unnoticed is how long a queue may go on delivering to a consumer that has ended, since restarts renew the lease of a client.
const unnoticed = 2 * time.Minute

// delivery is a Delivers event, with the process whose consumer has got the message.
type delivery struct {
	Event
	holder int
	since  time.Time // what has happened to the holder from then on can have ended the delivery
}

// record is a history in the order of time, with what several checks need.
type record struct {
	events     []Event
	rules      Rules
	complete   bool      // the queues were emptied and read
	stepped    time.Time // when the clock of a broker without replicas was first set; it may start with that time
	timeline   Timeline
	deliveries map[messageKey][]delivery
	breaks     map[int][]Event // by process: the ends of its subscriptions and connections
}

func newRecord(events []Event, rules Rules) *record {
	h := &record{events: slices.Clone(events), rules: rules, deliveries: map[messageKey][]delivery{}, breaks: map[int][]Event{}}
	slices.SortStableFunc(h.events, func(a, b Event) int { return a.At.Compare(b.At) })
	named, attached := map[string]int{}, map[messageKey]Event{}
	for _, e := range h.events {
		h.timeline.Add(e)
		switch e.Kind {
		case Emptied:
			h.complete = true
		case StepsClock:
			h.stepped = cmp.Or(h.stepped, e.At)
		case Dials:
			named[e.Name] = e.Process
		case Unsubscribed, Reconnects:
			h.breaks[e.Process] = append(h.breaks[e.Process], e)
		case Attaches:
			if e.Name != "" {
				e.Process = named[e.Name]
			}
			attached[messageKey{e.Queue, e.Call}] = e
		case Delivers:
			key, consumer := messageKey{e.Queue, e.Name}, attached[messageKey{e.Queue, e.Call}]
			h.deliveries[key] = append(h.deliveries[key], delivery{e, consumer.Process, later(consumer.At, e.At.Add(-unnoticed))})
		}
	}
	return h
}

// lacked reports whether the holder of a delivery has lacked a right before a time. The director notes the end of a process late.
func (h *record) lacked(d delivery, right Right, until time.Time) bool {
	return d.holder != 0 && !h.timeline.Entitled(d.holder, right, d.Queue, d.since, until.Add(h.rules.Slack))
}

// mayHaveMissed reports whether the holder of a delivery may have given it back before its program saw it.
func (h *record) mayHaveMissed(d delivery, until time.Time) bool {
	return h.lacked(d, Session, until) || slices.ContainsFunc(h.breaks[d.holder], func(e Event) bool {
		return (e.Kind == Reconnects || e.Queue == d.Queue) && !e.At.Before(d.since) && e.At.Before(until.Add(TrustPeriod))
	})
}

// mayBeUndone reports whether a broker without replicas has delivered a message, and has crashed between two moments. It may have forgotten
// deliveries, and may not have reported the last one.
func (h *record) mayBeUndone(key messageKey, a, b time.Time) bool {
	if b.Before(a) {
		a, b = b, a
	}
	return slices.ContainsFunc(h.deliveries[key], func(d delivery) bool {
		l := h.timeline.lives[d.Process]
		return l != nil && !l.is(Node) && (!l.closed || l.untold) && !l.ended.Before(a) && !l.ended.After(b.Add(h.rules.Slack))
	})
}

// checkUnseen judges the deliveries that lie between two that a program has got. before is zero for the first.
func (h *record) checkUnseen(r *Result, m message, before, got Event) {
	for number := before.Count + 1; number < got.Count; number++ {
		all := h.numbered(messageKey{got.Queue, got.Name}, number)
		switch {
		case len(all) == 0 && !h.mayBeUnreported(m, got.At):
			r.wrongf(4, got, "has come as delivery %d, and no queue has reported delivery %d", got.Count, number)
			return
		case len(all) > 0 && !slices.ContainsFunc(all, func(d delivery) bool { return h.mayHaveMissed(d, got.At) }):
			r.wrongf(4, got, "was requeued unseen after delivery %d, although nothing has happened to p%d", number, all[0].holder)
			return
		}
	}
}

// numbered returns the deliveries with one number. A suspect keeps its number until it starts, and a crash can undo a delivery.
func (h *record) numbered(key messageKey, number int) []delivery {
	return slices.DeleteFunc(slices.Clone(h.deliveries[key]), func(d delivery) bool { return d.Count != number })
}

// mayBeUnreported reports whether a delivery of a message may lack its report. If its broker has no replicas, that may have crashed first,
// or may have been unable to read the message.
func (h *record) mayBeUnreported(m message, until time.Time) bool {
	var from time.Time
	if m.has(Tried) {
		from = m[Tried][0].At
	}
	for process, l := range h.timeline.lives {
		if (l.is(Single) || l.is(Shared)) && l.runsAfter(from) && !h.timeline.Entitled(process, NoFailure, "", from, until) {
			return true
		}
	}
	return from.Before(h.rules.TracedFrom)
}

// checkFailures reports whether each failure that a message has at an arrival is excused by a holder. Its consumers fail no message.
func (h *record) checkFailures(r *Result, key messageKey, m message, arrival Event) bool {
	excused := 0
	for number := 1; number < arrival.Count && excused < arrival.Failures; number++ {
		// Without a quorum a program cannot settle what it works on, so that ack deadline may pass.
		seen := slices.ContainsFunc(m[Got], func(e Event) bool { return e.Count == number })
		all := h.numbered(key, number)
		if len(all) == 0 && h.mayBeUnreported(m, arrival.At) || slices.ContainsFunc(all, func(d delivery) bool {
			return h.lacked(d, NoFailure, arrival.At) || seen && h.lacked(d, Session, arrival.At)
		}) {
			excused++
		}
	}
	if excused < arrival.Failures {
		r.wrongf(46, arrival, "has %d failures, and only %d of its holders could be taken for dead", arrival.Failures, excused)
	}
	return excused >= arrival.Failures
}

// checkAck judges a message that has arrived after an Ack had returned nil. A shutdown without an error has stored all acks.
func (h *record) checkAck(r *Result, ack, arrival Event) {
	until := arrival.At.Add(h.rules.Slack)
	if l := h.timeline.lives[ack.Process]; l != nil && l.closed && !l.closeFails && l.ended.Before(until) {
		until = l.ended.Add(-1)
	}
	undone := func(e Event) bool { return e.Kind == Revived && !ack.At.Before(e.began()) && ack.At.Before(e.At) }
	if h.timeline.Entitled(ack.Process, NoFailure, ack.Queue, ack.At, until) && !slices.ContainsFunc(h.events, undone) {
		r.wrongf(47, arrival, "has come back, although its ack at member %d returned nil", ack.Member)
	}
}

// The waits of Queue.MaxCrashes, by the crashes of a suspect from its second on.
var (
	// With a backoff it waits up to 1.5 times the mean, and then for the probation of a process and one postponement.
	suspectWaits = []time.Duration{90 * time.Second, 8*time.Minute + 15*time.Second, 91 * time.Minute, 12*time.Hour + time.Minute}
	// Each other suspect may hold it back for so long.
	suspectHolds = []time.Duration{100 * time.Millisecond, time.Second, 10 * time.Second}
)

// SuspectsDelay returns how long the suspects of a queue may wait by now, and with them the messages behind them. A message is a suspect
// once it has been lost with two holders. The result is 0 if the queue has no suspect.
func SuspectsDelay(events []Event, rules Rules, queue string) (longest time.Duration) {
	suspects := newRecord(events, rules).suspects()
	for key, crashes := range suspects {
		if key.queue != queue {
			continue
		}
		var delay time.Duration
		for i := 0; i <= crashes-2 && rules.Queues[queue].Backoff; i++ {
			delay += suspectWaits[min(i, len(suspectWaits)-1)]
		}
		for _, others := range suspects {
			delay += suspectHolds[min(crashes-2, others-2, len(suspectHolds)-1)]
		}
		longest = max(longest, delay)
	}
	return longest
}

// suspects returns the messages that may have been lost with two or more holders and are not acked, with the number of those.
func (h *record) suspects() map[messageKey]int {
	acked := map[messageKey]Event{}
	for _, e := range h.events {
		if e.Kind == Acks {
			acked[messageKey{e.Queue, e.Name}] = e
		}
	}
	all := map[messageKey]int{}
	for key, deliveries := range h.deliveries {
		last, ack, end := deliveries[len(deliveries)-1], acked[key], h.events[len(h.events)-1].At
		if ack.Count == last.Count && h.timeline.Entitled(ack.Process, Session, key.queue, ack.At, ack.At.Add(Lease)) {
			continue
		}
		crashes := 0
		for i, d := range deliveries {
			until := end
			if i+1 < len(deliveries) {
				until = deliveries[i+1].At
			}
			crashes = min(crashes, d.Failures)
			if h.lacked(d, NoFailure, until) {
				crashes++
			}
		}
		if crashes >= 2 {
			all[key] = crashes
		}
	}
	return all
}
