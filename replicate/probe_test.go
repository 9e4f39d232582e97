package replicate

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"
)

// Goal: the rest of what a cluster promises holds under faults too, beside what history.check says of the queue that all nodes share.
// Method: each node goes through rounds on queues of its own, and reports what its replicas hold. Findings begin with the number of the
// invariant in the README of this module.

// The events of a round. A name is a queue, or "queue/id". An id begins with the name of its round.
const (
	eventRound   = "round"   // the queues were deleted, and declared again
	eventStored  = "stored"  // a publish was confirmed; count is the priority
	eventRefused = "refused" // a publish was refused
	eventNever   = "never"   // a publish was confirmed that has expired, or is not due in this round
	eventCame    = "came"    // count is Delivery.Deliveries
	eventFailed  = "failed"  // the delivery got a nack
	eventWaiting = "waiting" // count messages wait in a queue with probeLength
	eventHolds   = "holds"   // a consumer with probePrefetch holds count messages
	eventBalance = "balance" // count is what has arrived, less what has gone and what is there
	eventDrained = "drained" // the queues are empty, no call has failed, and the session is the same
)

// Other events.
const (
	eventState   = "state"  // name is "shard/index", count a hash of the machine there
	eventLeads   = "leads"  // name is "shard/term", count the leader
	eventRises   = "rises"  // count is a number that must never fall for this name and node
	eventFired   = "fired"  // the queue of the schedule has a message with this id
	eventBinds   = "binds"  // the node begins to change its binding, the name
	eventBound   = "bound"  // the call has returned; count is 1 if the binding exists
	eventAsks    = "asks"   // a publish begins that needs the binding
	eventRouted  = "routed" // count is 1 if it has found that
	eventHealed  = "healed" // the last fault is over
	probeRetries = 1

	probeLength, probePrefetch = 3, 2
)

func (v *verdict) bad(invariant int, e event, text string) {
	v.wrong = append(v.wrong, fmt.Sprintf("I%d node %d: %s %s", invariant, e.node, e.name, text))
}

// checkProbes judges the events above. Those of one node are in their order.
func (v *verdict) checkProbes(events []event) {
	rounds, first, own, healed := map[int][]event{}, map[string]int{}, map[string]event{}, map[int]event{}
	changes := slices.DeleteFunc(slices.Clone(events), func(e event) bool { return e.kind != eventBinds && e.kind != eventBound })
	for _, e := range events {
		key := fmt.Sprint(e.node, e.kind, e.name)
		before, again := own[key]
		own[key] = e
		switch e.kind {
		case eventRound:
			rounds[e.node] = []event{e}
		case eventDrained:
			v.checkRound(rounds[e.node])
			v.rounds++
			delete(healed, e.node)
		case eventHealed:
			healed[e.node] = e
		case eventState, eventLeads:
			if count, ok := first[e.kind+e.name]; again && e.kind == eventState && before.count != e.count {
				v.bad(19, e, "differs after a restart")
			} else if ok && count != e.count {
				v.bad(map[string]int{eventState: 17, eventLeads: 18}[e.kind], e, "differs between replicas")
			} else if ok && e.kind == eventState {
				v.compared++
			}
			first[e.kind+e.name] = e.count
		case eventRises:
			if e.count < before.count {
				v.bad(18, e, "has gone back")
			}
		case eventFired:
			if v.fires++; again {
				v.bad(10, e, "has fired twice")
			}
		case eventRouted:
			v.checkRoute(changes, own[fmt.Sprint(e.node, eventAsks, e.name)].at, e)
		default:
			rounds[e.node] = append(rounds[e.node], e)
		}
	}
	for _, e := range healed {
		v.bad(21, e, "has not come back to work")
	}
}

// checkRoute judges a publish during which its binding was not being changed.
func (v *verdict) checkRoute(changes []event, asked time.Time, e event) {
	var last event
	for _, c := range changes {
		if c.name == e.name && !c.at.After(e.at) {
			last = c
		}
	}
	if last.kind == eventBound && last.at.Before(asked) {
		if v.routes++; last.count != e.count {
			v.bad(20, e, "was routed by a binding of the past")
		}
	}
}

func (v *verdict) checkRound(round []event) {
	told, came := map[string]string{}, map[string]bool{}
	var waiting []event // in the order of their publishes
	for _, e := range round {
		_, id, _ := strings.Cut(e.name, "/")
		switch e.kind {
		case eventStored, eventRefused, eventNever:
			if told[e.name] == "" && e.kind == eventStored { // else it is a duplicate
				waiting = append(waiting, e)
			}
			told[e.name] = e.kind
		case eventFailed:
			if e.count > probeRetries {
				waiting = append(waiting, event{node: e.node, name: "dead/" + id})
			}
		case eventCame:
			came[id] = true
			waiting = v.checkCame(e, round[0].name, told[e.name], waiting)
		}
		for invariant, broken := range map[int]bool{
			11: e.kind == eventHolds && e.count > probePrefetch,
			15: e.kind == eventWaiting && e.count > probeLength,
			16: e.kind == eventBalance && e.count != 0,
		} {
			if broken {
				v.bad(invariant, e, fmt.Sprint(e.kind, " ", e.count))
			}
		}
	}
	for _, e := range waiting {
		switch queue, id, _ := strings.Cut(e.name, "/"); {
		case queue == "dead":
			v.bad(10, e, "is lost on its way")
		case came[id]:
			v.bad(22, e, "is only in other queues of its route")
		default:
			v.bad(1, e, "is lost")
		}
	}
}

// checkCame judges a delivery, and returns what waits after it. told is the outcome of its publish.
func (v *verdict) checkCame(e event, round, told string, waiting []event) []event {
	queue, id, _ := strings.Cut(e.name, "/")
	at := slices.IndexFunc(waiting, func(w event) bool { return w.name == e.name })
	switch {
	case !strings.HasPrefix(id, round):
		v.bad(23, e, "is of a deleted queue")
	case e.count > probeRetries+1:
		v.bad(7, e, "came after its last retry")
	case at >= 0:
		for i, w := range waiting {
			switch {
			case !strings.HasPrefix(w.name, queue+"/") || queue == "dead":
			case w.count > waiting[at].count:
				v.bad(9, e, "came before "+w.name)
			case w.count == waiting[at].count && i < at:
				v.bad(8, e, "came before "+w.name)
			}
		}
		return slices.Delete(waiting, at, at+1)
	case queue == "dead":
		v.bad(10, e, "came without a death of its own")
	case e.count == 1:
		v.bad(map[string]int{"": 2, eventRefused: 3, eventNever: 12, eventStored: 14}[told], e, "must not come")
	}
	return waiting
}

// Each history breaks one invariant, and only that one is named.
func TestEachInvariantIsChecked(t *testing.T) {
	round := func(text string) string {
		return "1 round r 0;1 " + strings.ReplaceAll(text, ";", ";1 ") + ";1 drained r 0"
	}
	const dies = "stored a/r1 0;came a/r1 1;failed a/r1 1;came a/r1 2;failed a/r1 2"
	for text, want := range map[string]string{
		round(dies + ";came dead/r1 1;holds b 2;waiting b 3;balance b 0"): "",
		"1 round r 0;1 stored a/r1 0;" + round("never a/r1 0"):            "", // the first round was given up
		"1 bound k 1;2 asks k 0;1 binds k 0;1 bound k 0;2 routed k 1":     "",
		round("stored a/r1 0"):                                              "I1",
		round("came a/r1 1"):                                                "I2",
		round("refused a/r1 0;came a/r1 1"):                                 "I3",
		"1 tried a 0;2 got a 1;3 got a 2":                                   "I4",
		"1 tried a 0;2 got a 1;2 done a 1;2 fault kill 0;2 got a 2":         "I5",
		"1 tried a 0;2 got a 1;2 fault x 0;3 got a 2;3 done a 2;2 done a 1": "I6",
		round(dies + ";came a/r1 3;came dead/r1 1"):                         "I7",
		round("stored a/r1 0;stored a/r2 0;came a/r2 1;came a/r1 1"):        "I8",
		round("stored a/r1 0;stored a/r2 1;came a/r1 1;came a/r2 1"):        "I9",
		round(dies): "I10",
		round(dies + ";came dead/r1 1;came dead/r1 1"):                     "I10",
		"1 fired s 0;2 fired s 0;1 fired s 0":                              "I10",
		round("holds b 3"):                                                 "I11",
		round("never a/r1 0;came a/r1 1"):                                  "I12",
		"1 tried a 0;1 confirmed a 0;1 confirmed a 0;2 got a 1;2 acks a 0": "I13",
		round("stored a/r1 0;stored a/r1 0;came a/r1 1;came a/r1 1"):       "I14",
		round("waiting b 4"):                                               "I15",
		round("balance b -1"):                                              "I16",
		"1 state 3/64 7;2 state 3/64 7;2 state 3/128 8;3 state 3/64 8":     "I17",
		"1 leads 3/5 1;2 leads 3/5 2":                                      "I18",
		"1 rises session 5;2 rises session 4;1 rises session 3":            "I18",
		"1 state 3/64 7;1 fault kill 0;1 state 3/64 8":                     "I19",
		"1 binds k 0;1 bound k 0;2 asks k 0;2 routed k 1":                  "I20",
		"1 healed all 0;2 healed all 0;" + round("holds b 0"):              "I21",
		round("stored a/r1 0;stored b/r1 0;came a/r1 1"):                   "I22",
		round("came a/earlier1 1"):                                         "I23",
	} {
		found, named := parseHistory(t, text).check(true).wrong, ""
		for _, line := range found {
			named += strings.Fields(line)[0]
		}
		if named != want {
			t.Errorf("%s\n\tfound %q, want %q", text, found, want)
		}
	}
}
