package replicate

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"
)

// Goal: what publishers, consumers and the author of the faults have seen fits together. Method: one pass over the history of each
// message. The checker has histories of its own, each of which is bad in one way.

// The kinds of events. Times are those of the computer, which all processes share.
const (
	eventTried     = "tried"     // a publish began
	eventConfirmed = "confirmed" // it was confirmed, perhaps after some attempts
	eventGot       = "got"       // a consumer got the message; count is Delivery.Deliveries
	eventAcks      = "acks"      // the consumer is about to ack it
	eventDone      = "done"      // AckSync returned nil; count as for got
	eventLost      = "lost"      // a consumer was told that its session is over; count: milliseconds since it sent its last good ack
	eventWrong     = "wrong"     // a consumer got what nobody has sent
)

type event struct {
	at    time.Time
	node  int
	kind  string
	name  string
	count int
}

// fault is the time within which consumers of a node have ended, with their process or their session. Nothing else excuses a second
// delivery: no election, pause or broken link by itself. Whether one of these costs a session depends on the speed of the computer.
type fault struct {
	node     int
	kind     string
	from, to time.Time
}

// unnoticed is how long a queue may go on sending to consumers that have ended.
const unnoticed = 12 * leastLease

type history struct {
	events []event
	faults []fault
}

// verdict is what a check has found.
type verdict struct {
	confirmed, again int // messages that were confirmed, and those that came more than once
	lost             int // consumers that have lost their session
	wrong            []string

	rounds, compared, fires, routes int // what checkProbes has judged
}

// check finds out what is wrong with the history. whole: all queues were drained at the end.
func (h *history) check(whole bool) (v verdict) {
	type message struct{ tried, confirmed, got, acks, done []event }
	all := map[string]*message{}
	var probes []event
	for _, e := range h.events {
		if e.kind == eventWrong {
			v.wrong = append(v.wrong, fmt.Sprintf("I2 node %d: %s", e.node, e.name))
			continue
		}
		if e.kind == eventLost {
			h.faults = append(h.faults, fault{e.node, e.kind, e.at.Add(-time.Duration(e.count) * time.Millisecond), e.at})
			v.lost++
			continue
		}
		if !slices.Contains([]string{eventTried, eventConfirmed, eventGot, eventAcks, eventDone}, e.kind) {
			probes = append(probes, e)
			continue
		}
		m := all[e.name]
		if m == nil {
			m = &message{}
			all[e.name] = m
		}
		switch e.kind {
		case eventTried:
			m.tried = append(m.tried, e)
		case eventConfirmed:
			m.confirmed = append(m.confirmed, e)
		case eventGot:
			m.got = append(m.got, e)
		case eventAcks:
			m.acks = append(m.acks, e)
		case eventDone:
			m.done = append(m.done, e)
		}
	}
	v.checkProbes(probes)
	bad := func(invariant, name, format string, args ...any) {
		v.wrong = append(v.wrong, invariant+" "+name+": "+fmt.Sprintf(format, args...))
	}
	for name, m := range all {
		slices.SortFunc(m.got, func(a, b event) int { return a.count - b.count })
		if len(m.confirmed) > 0 {
			v.confirmed++
		}
		if len(m.got) > 1 {
			v.again++
		}
		switch {
		case len(m.tried) == 0:
			bad("I2", name, "came, and nobody has published it")
		case whole && len(m.confirmed) > 0 && len(m.acks) == 0:
			bad("I1", name, "was confirmed, and is lost after %d deliveries", len(m.got))
		case len(m.confirmed) > 1:
			bad("I13", name, "has %d outcomes", len(m.confirmed))
		case len(m.done) > 1:
			bad("I6", name, "was done %d times", len(m.done))
		}
		for i, d := range m.got {
			if len(m.done) > 0 && (d.count > m.done[0].count || d.at.After(m.done[0].at) && !h.disturbed(d.node, m.done[0].at, d.at)) {
				bad("I5", name, "came to node %d after its ack", d.node)
			}
			before := event{}
			if i > 0 {
				before = m.got[i-1]
			}
			switch {
			case before.count == d.count:
				bad("I7", name, "was delivered twice for the time number %d, to node %d and to node %d", d.count, before.node, d.node)
			case before.count == d.count-1 && i > 0 && !h.disturbed(before.node, before.at, d.at):
				bad("I4", name, "came to node %d, and then to node %d for no reason", before.node, d.node)
			case before.count < d.count-1 && len(m.tried) > 0 && !h.disturbed(0, m.tried[0].at.Add(-unnoticed), d.at):
				bad("I4", name, "was sent to consumers that did not get it, for no reason")
			}
		}
	}
	slices.Sort(v.wrong)
	return v
}

// disturbed reports whether a node, or any if it is 0, had a fault between two moments, in whichever order these are.
func (h *history) disturbed(node int, a, b time.Time) bool {
	if b.Before(a) {
		a, b = b, a
	}
	return slices.ContainsFunc(h.faults, func(f fault) bool {
		return (node == 0 || f.node == node) && f.from.Before(b) && f.to.After(a)
	})
}

// parseHistory reads a line for each second: node, kind, name, count; or a fault of a node, which lasts for a second and a half.
func parseHistory(t *testing.T, text string) *history {
	start := time.Unix(1000, 0)
	h := &history{}
	for i, line := range strings.Split(text, ";") {
		e := event{at: start.Add(time.Duration(i) * time.Second)}
		if _, err := fmt.Sscan(line, &e.node, &e.kind, &e.name, &e.count); err != nil {
			t.Fatalf("%q: %v", line, err)
		}
		if e.kind == "fault" {
			h.faults = append(h.faults, fault{e.node, e.name, e.at.Add(-time.Millisecond), e.at.Add(1500 * time.Millisecond)})
			continue
		}
		h.events = append(h.events, e)
	}
	return h
}

func TestHistories(t *testing.T) {
	for _, c := range [][2]string{
		// and heard nothing more
		{"1 tried a 0;1 confirmed a 0;2 got a 1;2 acks a 0", ""},
		{"1 tried a 0;1 confirmed a 0;2 got a 1;2 acks a 0;2 done a 1", ""},
		// its publisher died
		{"1 tried a 0;2 got a 1;2 done a 1", ""},
		{"1 tried a 0;1 confirmed a 0;2 got a 1;2 fault kill 0;3 got a 2;3 acks a 0", ""},
		{"1 tried a 0;1 confirmed a 0;2 fault kill 0;3 got a 2;3 acks a 0", ""},
		{"1 tried a 0;2 got a 1;2 fault pause 0;3 got a 2;3 done a 2;2 fault cut 0;2 got b 1", "b: came, and nobody has published it"},
		// a paused node learns late that its session is over
		{"1 tried a 0;2 got a 1;3 got a 2;3 done a 2;2 lost all 3500", ""},
		// its session was still good at the second delivery
		{"1 tried a 0;2 got a 1;3 got a 2;3 done a 2;2 lost all 500", "a: came to node 2, and then to node 3 for no reason"},
		{"1 tried a 0;2 got a 1;2 done a 1;2 fault kill 0;2 got a 2", "a: came to node 2 after its ack"},
		{"1 tried a 0;1 confirmed a 0", "a: was confirmed, and is lost after 0 deliveries"},
		{"1 tried a 0;1 confirmed a 0;2 got a 1", "a: was confirmed, and is lost after 1 deliveries"},
		{"2 got a 1;2 done a 1", "a: came, and nobody has published it"},
		{"1 tried a 0;2 got a 1;2 fault x 0;3 got a 2;3 done a 2;2 done a 1", "a: was done 2 times"},
		{
			"1 tried a 0;2 got a 1;2 done a 1;1 fault x 0;3 got a 2",
			"a: came to node 3 after its ack|a: came to node 2, and then to node 3 for no reason",
		},
		{"1 tried a 0;2 got a 1;1 fault x 0;3 got a 2;3 done a 2", "a: came to node 2, and then to node 3 for no reason"},
		{"1 tried a 0;2 got a 1;2 fault x 0;3 got a 1;3 done a 1", "a: was delivered twice for the time number 1, to node 2 and to node 3"},
		{"1 tried a 0;3 got a 2;3 done a 2", "a: was sent to consumers that did not get it, for no reason"},
		{"1 tried a 0;3 got a 1;3 done a 1;3 wrong body 0", "node 3: body"},
	} {
		text, want := c[0], c[1]
		got := parseHistory(t, text).check(true).wrong
		for i := range got {
			_, got[i], _ = strings.Cut(got[i], " ") // the invariant
		}
		slices.Sort(got)
		wants := strings.Split(want, "|")
		slices.Sort(wants)
		if strings.Join(got, "|") != strings.Join(wants, "|") {
			t.Errorf("%s\n\tfound %q\n\twant  %q", text, got, wants)
		}
	}
	if v := parseHistory(t, "1 tried a 0;1 confirmed a 0").check(false); v.confirmed != 1 || len(v.wrong) > 0 {
		t.Errorf("before the end: %+v", v)
	}
}
