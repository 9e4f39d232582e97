package history

import (
	"slices"
	"strings"
)

// checkRounds judges each round that has ended without a failed call. One process alone uses its queues, so every delivery is known.
func checkRounds(r *Result, events []Event) {
	rounds := map[int][]Event{}
	for _, e := range events {
		switch e.Kind {
		case Round:
			rounds[e.Process] = []Event{e}
		case Stored, Full, Never, Came, Nacked, Waiting, Unacked, Balance:
			rounds[e.Process] = append(rounds[e.Process], e)
		case Drained:
			r.Rounds++
			checkRound(r, rounds[e.Process])
		}
	}
}

// RoundDeadLetters is the queue of a round that gets the messages which exceed RoundRetries.
const RoundDeadLetters = "dead"

type roundCheck struct {
	*Result
	name     string
	outcomes map[messageKey]Kind
	waiting  []Event // in the order of their publishes
}

func checkRound(r *Result, events []Event) {
	c := roundCheck{Result: r, name: events[0].Name, outcomes: map[messageKey]Kind{}}
	came := map[string]bool{}
	for _, e := range events {
		key := messageKey{e.Queue, e.Name}
		switch {
		case e.Kind == Stored && c.outcomes[key] == "": // otherwise it is a duplicate
			c.outcomes[key] = Stored
			c.waiting = append(c.waiting, e)
		case e.Kind == Full, e.Kind == Never:
			c.outcomes[key] = e.Kind
		case e.Kind == Nacked && e.Count > RoundRetries:
			c.waiting = append(c.waiting, Event{Member: e.Member, Queue: RoundDeadLetters, Name: e.Name})
		case e.Kind == Came:
			came[e.Name] = true
			c.checkDelivery(e)
		case e.Kind == Unacked && e.Count > RoundPrefetch:
			r.wrongf(11, e, "a consumer holds %d messages", e.Count)
		case e.Kind == Waiting && e.Count > RoundLength:
			r.wrongf(15, e, "%d messages wait", e.Count)
		case e.Kind == Balance && e.Count != 0:
			r.wrongf(16, e, "the counters are off by %d", e.Count)
		}
	}
	for _, e := range c.waiting {
		switch {
		case e.Queue == RoundDeadLetters:
			r.wrongf(10, e, "is lost on its way")
		case came[e.Name]:
			r.wrongf(22, e, "is only in other queues of its route")
		default:
			r.wrongf(1, e, "is lost")
		}
	}
}

func (c *roundCheck) checkDelivery(e Event) {
	at := slices.IndexFunc(c.waiting, func(w Event) bool { return w.Queue == e.Queue && w.Name == e.Name })
	switch {
	case !strings.HasPrefix(e.Name, c.name):
		c.wrongf(23, e, "is of a deleted queue")
	case e.Count > RoundRetries+1:
		c.wrongf(7, e, "came after its last retry")
	case at >= 0:
		c.checkTurn(e, at)
		c.waiting = slices.Delete(c.waiting, at, at+1)
	case e.Queue == RoundDeadLetters:
		c.wrongf(10, e, "came without a death of its own")
	case e.Count == 1:
		invariants := map[Kind]int{"": 2, Full: 3, Never: 12, Stored: 14}
		c.wrongf(invariants[c.outcomes[messageKey{e.Queue, e.Name}]], e, "must not come")
	}
}

// checkTurn judges the first delivery of the waiting message with the index at.
func (c *roundCheck) checkTurn(e Event, at int) {
	priority := c.waiting[at].Count
	for i, other := range c.waiting {
		switch {
		case other.Queue != e.Queue || e.Queue == RoundDeadLetters:
		case other.Count > priority:
			c.wrongf(9, e, "came before %s", other.Name)
		case other.Count == priority && i < at:
			c.wrongf(8, e, "came before %s", other.Name)
		}
	}
}
