package history

import (
	"slices"
	"strconv"
	"strings"
	"time"
)

// clockSlack is how far a broker's time may be from that of the history.
const clockSlack = time.Second

type messageKey struct{ queue, name string }

// message has the events of one message in one queue.
type message map[Kind][]Event

func (m message) has(kinds ...Kind) bool {
	return slices.ContainsFunc(kinds, func(k Kind) bool { return len(m[k]) > 0 })
}

type consumerKey struct{ process, consumer int }

type messageCheck struct {
	*Result
	*record
	messages map[messageKey]message
	valid    map[consumerKey]time.Time // a subscription has been valid at least until then
}

func checkMessages(r *Result, h *record) {
	c := messageCheck{Result: r, record: h, messages: map[messageKey]message{}, valid: map[consumerKey]time.Time{}}
	for _, e := range h.events {
		c.add(e)
	}
	sources := map[messageKey]bool{} // what may arrive in a dead-letter queue
	for key, m := range c.messages {
		if target := h.rules.Queues[key.queue].DeadLetters; target != "" && m.has(Tried) && !m.has(Refused) {
			sources[messageKey{target, key.name}] = true
		}
	}
	for key, m := range c.messages {
		c.checkOutcome(key, m, sources[key])
		if !m.has(Outlives) {
			c.checkDeliveries(key, m)
		}
		if h.rules.Queues[key.queue].Faultless {
			c.checkFaultless(key, m)
		}
	}
	c.checkOrder(h.events)
}

func (c *messageCheck) add(e Event) {
	if !slices.Contains([]Kind{Tried, Confirmed, Refused, Outlives, Delivers, Got, Fails, Acks, Acked, Done, Found}, e.Kind) {
		return
	}
	key := messageKey{e.Queue, e.Name}
	if c.messages[key] == nil {
		c.messages[key] = message{}
	}
	m := c.messages[key]
	m[e.Kind] = append(m[e.Kind], e)
	// A subscription was valid when it sent an ack that has succeeded.
	consumer := consumerKey{e.Process, e.Consumer}
	for _, sent := range m[Acks] {
		if e.Kind == Done && e.Consumer != 0 && sent.Process == e.Process && sent.Consumer == e.Consumer {
			c.valid[consumer] = later(c.valid[consumer], sent.At)
		}
	}
}

// checkOutcome compares the publish of a message with where it has ended up.
func (c *messageCheck) checkOutcome(key messageKey, m message, deadLetter bool) {
	dead := c.messages[messageKey{c.rules.Queues[key.queue].DeadLetters, key.name}]
	arrivals := slices.Concat(m[Got], m[Found])
	missing := c.complete && !m.has(Acks, Found) && !dead.has(Acks)
	if m.has(Confirmed) {
		c.Confirmed++
	}
	switch {
	case len(arrivals) > 0 && !m.has(Tried) && !deadLetter:
		c.wrongf(2, arrivals[0], "has arrived, and nobody has published it")
	case len(arrivals) > 0 && m.has(Refused):
		c.wrongf(3, arrivals[0], "has arrived, although its publish was refused: %s", m[Refused][0].Text)
	case m.has(Confirmed) && missing:
		c.wrongf(1, m[Confirmed][0], "was confirmed, and is lost after %d deliveries", len(m[Got]))
	case m.has(Tried) && m.has(Got) && missing: // a delivery promises as much as a confirm
		c.wrongf(1, m[Got][0], "was delivered, and is lost without an ack")
	case m.has(Confirmed) && m.has(Refused):
		c.wrongf(13, m[Confirmed][0], "was both confirmed and refused")
	case len(m[Found]) > 1:
		c.wrongf(14, m[Found][1], "is stored %d times", len(m[Found]))
	case m.has(Done) && dead.has(Got):
		c.wrongf(10, m[Done][0], "was both acked and dead-lettered")
	}
	if c.complete && m.has(Found) && m.has(Tried) && m[Tried][0].Text != "" {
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
		if m.has(Tried) && c.stepped.IsZero() && d.At.Sub(m[Tried][0].At) < rules.Delay-clockSlack {
			c.wrongf(12, d, "was delivered before it was due")
		}
		c.checkSuccessor(key, m, before, d)
		before = d
	}
}

// checkSuccessor judges a delivery by the one before it, which is the zero Event for the first.
func (c *messageCheck) checkSuccessor(key messageKey, m message, before, d Event) {
	if before.Count > 0 && c.mayBeUndone(key, before.At, d.At) {
		return
	}
	failed := slices.ContainsFunc(m[Fails], func(e Event) bool { return e.Count == before.Count })
	_, traced := c.rules.Queues[key.queue]
	switch {
	case d.Count == before.Count:
		c.wrongf(7, d, "has two deliveries with the number %d", d.Count)
	case d.Failures < before.Failures || d.Failures-before.Failures > d.Count-before.Count:
		c.wrongf(7, d, "had %d failures at delivery %d, and %d at delivery %d", before.Failures, before.Count, d.Failures, d.Count)
	case !failed && c.valid[consumerKey{before.Process, before.Consumer}].After(d.At):
		c.wrongf(4, d, "was redelivered while member %d held it in a valid subscription", before.Member)
	case d.Consumer != 0 && traced: // Work and the loops also give back what waits too long in their buffers
		c.checkUnseen(c.Result, m, before, d)
	}
}

// checkFaultless judges a message whose consumers fail none.
func (c *messageCheck) checkFaultless(key messageKey, m message) {
	rules := c.rules.Queues[key.queue]
	arrivals := slices.Concat(m[Got], m[Delivers])
	if dead := c.messages[messageKey{rules.DeadLetters, key.name}]; dead.has(Got) {
		letter := dead[Got][0]
		letter.Failures = rules.MaxRetries + 1
		letter.Count = 1
		for _, e := range arrivals {
			letter.Count = max(letter.Count, e.Count)
		}
		letter.Count += 2 // its last delivery may be unreported
		arrivals = append(arrivals, letter)
	}
	for _, e := range arrivals {
		for _, ack := range m[Acked] {
			if e.Kind == Got && e.At.After(ack.At) {
				c.checkAck(c.Result, ack, e)
			}
		}
		if !c.checkFailures(c.Result, key, m, e) {
			return
		}
	}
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
