package history

import (
	"slices"
	"strconv"
	"strings"
	"time"
)

const (
	// unnoticed is how long a queue may go on delivering to a consumer that has ended.
	unnoticed = 2 * time.Minute
	// longestReconnect is how long a subscription can outlive its connection.
	longestReconnect = 7500 * time.Millisecond
	// clockSlack is how far a broker's time may be from that of the history.
	clockSlack = time.Second
)

type messageKey struct{ queue, name string }

// message has the events of one message in one queue.
type message map[Kind][]Event

func (m message) has(kinds ...Kind) bool {
	return slices.ContainsFunc(kinds, func(k Kind) bool { return len(m[k]) > 0 })
}

type consumerKey struct{ process, consumer int }

// subscription records how long a subscription was valid: at least until good, and at most until end.
type subscription struct {
	queue     string
	good, end time.Time
}

type messageCheck struct {
	*Result
	rules         Rules
	messages      map[messageKey]message
	subscriptions map[consumerKey]*subscription
	ends          []time.Time             // of processes
	reconnects    []time.Time             // of clients, and of nodes whose lease had lapsed
	interrupted   map[int][]*subscription // of the members that are down
}

func checkMessages(r *Result, events []Event, rules Rules) {
	c := messageCheck{Result: r, rules: rules, messages: map[messageKey]message{}, subscriptions: map[consumerKey]*subscription{}}
	c.interrupted = map[int][]*subscription{}
	for _, e := range events {
		c.add(e)
	}
	sources := map[messageKey]bool{} // what may arrive in a dead-letter queue
	for key, m := range c.messages {
		if target := rules.Queues[key.queue].DeadLetters; target != "" && m.has(Tried) && !m.has(Refused) {
			sources[messageKey{target, key.name}] = true
		}
	}
	for key, m := range c.messages {
		c.checkOutcome(key, m, sources[key])
		if !m.has(Outlives) {
			c.checkDeliveries(key, m)
		}
	}
	c.checkOrder(events)
}

func (c *messageCheck) add(e Event) {
	consumer := consumerKey{e.Process, e.Consumer}
	switch e.Kind {
	case Subscribes:
		c.subscriptions[consumer] = &subscription{queue: e.Queue, good: e.At}
		// While all members are down, no queue can notice that a consumer has ended.
		for _, s := range c.interrupted[e.Member] {
			s.end = e.At
		}
		delete(c.interrupted, e.Member)
	case Reconnects:
		c.reconnects = append(c.reconnects, e.At)
	case Log:
		// The consumers of such a node keep their subscriptions, and have given back what was sent to them meanwhile.
		if strings.Contains(e.Text, "has a quorum again, and its consumers go on") {
			c.reconnects = append(c.reconnects, e.At)
		}
	case Unsubscribed:
		c.subscriptions[consumer].end = e.At
	case Ended:
		c.ends = append(c.ends, e.At)
		for key, s := range c.subscriptions {
			// A subscription that was closed just before may have found no quorum to tell.
			if key.process == e.Process && (s.end.IsZero() || e.At.Sub(s.end) < unnoticed) {
				s.end = e.At
				c.interrupted[e.Member] = append(c.interrupted[e.Member], s)
			}
		}
	case Tried, Confirmed, Refused, Outlives, Got, Fails, Acks, Done, Found:
		key := messageKey{e.Queue, e.Name}
		if c.messages[key] == nil {
			c.messages[key] = message{}
		}
		m := c.messages[key]
		m[e.Kind] = append(m[e.Kind], e)
		if s := c.subscriptions[consumer]; s != nil && e.Kind == Done {
			c.noteGoodAck(s, m, e)
		}
	}
}

// noteGoodAck records that a subscription was valid when it sent an ack that has succeeded.
func (c *messageCheck) noteGoodAck(s *subscription, m message, done Event) {
	for _, sent := range m[Acks] {
		if sent.Process == done.Process && sent.Consumer == done.Consumer && sent.At.After(s.good) {
			s.good = sent.At
		}
	}
}

// checkOutcome compares the publish of a message with where it has ended up.
func (c *messageCheck) checkOutcome(key messageKey, m message, deadLetter bool) {
	dead := c.messages[messageKey{c.rules.Queues[key.queue].DeadLetters, key.name}]
	arrivals := slices.Concat(m[Got], m[Found])
	if m.has(Confirmed) {
		c.Confirmed++
	}
	if deadLetter {
		c.DeadLettered++
	}
	c.Found += len(m[Found])
	switch {
	case len(arrivals) > 0 && !m.has(Tried) && !deadLetter:
		c.wrongf(2, arrivals[0], "has arrived, and nobody has published it")
	case len(arrivals) > 0 && m.has(Refused):
		c.wrongf(3, arrivals[0], "has arrived, although its publish was refused: %s", m[Refused][0].Text)
	case m.has(Confirmed) && !m.has(Acks, Found) && !dead.has(Acks):
		c.wrongf(1, m[Confirmed][0], "was confirmed, and is lost after %d deliveries", len(m[Got]))
	case m.has(Tried) && m.has(Got) && !m.has(Acks, Found) && !dead.has(Acks): // a delivery promises as much as a confirm
		c.wrongf(1, m[Got][0], "was delivered, and is lost without an ack")
	case m.has(Confirmed) && m.has(Refused):
		c.wrongf(13, m[Confirmed][0], "was both confirmed and refused")
	case len(m[Found]) > 1:
		c.wrongf(14, m[Found][1], "is stored %d times", len(m[Found]))
	case m.has(Done) && dead.has(Got):
		c.wrongf(10, m[Done][0], "was both acked and dead-lettered")
	}
	if m.has(Found) && m.has(Tried) && m[Tried][0].Text != "" {
		queue, name, _ := strings.Cut(m[Tried][0].Text, "/")
		if !c.messages[messageKey{queue, name}].has(Found) {
			c.wrongf(22, m[Found][0], "is stored without %s of the same transaction", m[Tried][0].Text)
		}
	}
}

func (c *messageCheck) checkDeliveries(key messageKey, m message) {
	rules, limited := c.rules.Queues[key.queue]
	got := slices.Clone(m[Got])
	slices.SortStableFunc(got, func(a, b Event) int { return a.Count - b.Count })
	if len(got) > 1 {
		c.Redelivered++
	}
	if len(m[Done]) > 1 {
		c.wrongf(6, m[Done][1], "has %d durable acks", len(m[Done]))
	}
	var before Event
	for _, d := range got {
		if d.Count == 0 { // AMQP does not number deliveries
			continue
		}
		if m.has(Done) && (d.Count > m[Done][0].Count || d.Count == m[Done][0].Count && d.At.After(m[Done][0].At)) {
			c.wrongf(5, d, "was delivered after its ack")
		}
		if limited && rules.MaxRetries >= 0 && d.Failures > rules.MaxRetries {
			c.wrongf(7, d, "was delivered after %d failures", d.Failures)
		}
		if m.has(Tried) && !c.rules.ClockStepped && d.At.Sub(m[Tried][0].At) < rules.Delay-clockSlack {
			c.wrongf(12, d, "was delivered before it was due")
		}
		c.checkSuccessor(m, before, d)
		before = d
	}
}

// checkSuccessor judges a delivery by the one before it, which is the zero Event for the first.
func (c *messageCheck) checkSuccessor(m message, before, d Event) {
	if before.Count > 0 && !c.rules.DurableDeliveries && c.processEnded(before.At, d.At) {
		return
	}
	failed := slices.ContainsFunc(m[Fails], func(e Event) bool { return e.Count == before.Count })
	holder := c.subscriptions[consumerKey{before.Process, before.Consumer}]
	switch {
	case d.Count == before.Count:
		c.wrongf(7, d, "has two deliveries with the number %d", d.Count)
	case d.Failures < before.Failures || d.Failures-before.Failures > d.Count-before.Count:
		c.wrongf(7, d, "had %d failures at delivery %d, and %d at delivery %d", before.Failures, before.Count, d.Failures, d.Count)
	case holder != nil && !failed && holder.good.After(d.At):
		c.wrongf(4, d, "was redelivered while member %d held it in a valid subscription", before.Member)
	case d.Consumer != 0 && d.Count > before.Count+1 && m.has(Tried) && !c.mayHaveMissed(m[Tried][0].At, d.At):
		c.wrongf(4, d, "was sent to consumers that did not get it, although none has ended")
	}
}

// processEnded reports whether a process has ended around two moments, in whichever order these are.
func (c *messageCheck) processEnded(a, b time.Time) bool {
	if b.Before(a) {
		a, b = b, a
	}
	return slices.ContainsFunc(c.ends, func(end time.Time) bool { return end.After(a.Add(-clockSlack)) && !end.After(b.Add(clockSlack)) })
}

// mayHaveMissed reports whether a consumer may have missed a delivery between two moments: it has ended, or it has outlived a connection.
func (c *messageCheck) mayHaveMissed(from, to time.Time) bool {
	around := func(at time.Time) bool { return at.After(from) && at.Before(to.Add(longestReconnect)) }
	return c.subscriptionEnded(from.Add(-unnoticed), to) || slices.ContainsFunc(c.reconnects, around)
}

// subscriptionEnded reports whether some subscription may have ended between two moments.
func (c *messageCheck) subscriptionEnded(from, to time.Time) bool {
	for _, s := range c.subscriptions {
		if !s.good.After(to) && s.end.After(from) {
			return true
		}
	}
	return false
}

// checkOrder judges the queues that nobody consumes. The name of a message is that of its publisher, a dot, and a rising number.
func (c *messageCheck) checkOrder(events []Event) {
	type sequence struct {
		queue, publisher string
		shard            int
	}
	last := map[sequence]int{}
	for _, e := range events {
		m := c.messages[messageKey{e.Queue, e.Name}]
		dot := strings.LastIndexByte(e.Name, '.')
		if e.Kind != Found || dot < 0 || !m.has(Confirmed) || m[Confirmed][0].Text == Unordered {
			continue
		}
		key := sequence{e.Queue, e.Name[:dot], e.Count}
		number, _ := strconv.Atoi(e.Name[dot+1:])
		if number < last[key] {
			c.wrongf(8, e, "is stored behind number %d", last[key])
		}
		last[key] = number
	}
}

// Unordered is the Text of a Confirmed event for a message whose place in its queue does not follow from its name.
const Unordered = "unordered"
