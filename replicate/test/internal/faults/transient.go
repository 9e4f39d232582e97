//go:build linux

package faults

// Config.FastTransient, and what must become of transient messages and exclusive queues. Package app has their workloads.
//
// In most runs with fresh seeds, a cluster also carries the manual's broadcast, requests with exclusive reply queues, transient messages to
// a replicated queue, and dead letters into and out of exclusive queues. With real processes an AMQP client reads the broadcast too. The
// seed gives FastTransient to all nodes, to none, or to some at each start; -fast all, some or none overrides that.
//
// This traffic is judged after each fault (I52 to I57), so a crash excuses only what was on its way. The fault absent owner kills, cuts off
// or suspends a node, and mostly broadcasts 12 MiB meanwhile.

import (
	"cmp"
	"fmt"
	"math"
	"math/rand/v2"
	"slices"
	"strings"
	"time"

	"github.com/boursemq/bourse/replicate/test/internal/faults/app"
	"github.com/boursemq/bourse/replicate/test/internal/faults/history"
)

// share says which nodes have Config.FastTransient.
type share string

const (
	allNodes  share = "all"
	someNodes share = "some" // it is drawn at each start
	noNodes   share = "none"
)

const (
	// fastConfirmLimit is how long a transient publish may take on a node that has the option and its lease.
	fastConfirmLimit = time.Second
	// electionTime is how long the queues that an absent node has led may be without a leader.
	electionTime = 2500 * time.Millisecond
	// durableLimit is how soon after that durable work must have gone on. The lease of the absent node has not ended by then.
	durableLimit = leastLease - electionTime
)

// transients follows that traffic through a run.
type transients struct {
	share   share
	random  *rand.Rand // for the option alone, so that it does not change the faults of a seed
	ledger  *history.Ledger
	read    int // the events that the ledger has
	archive int // the sequence number of the last message that was read from app.Archive
}

// drawTransient turns the workload on if the spec allows it. Other runs never have the option.
func (r *run) drawTransient() {
	if !r.Transient || !r.has(cluster) {
		return
	}
	t := transients{share: r.Fast, random: rand.New(rand.NewPCG(r.Seed, math.MaxUint64-2))}
	if t.share == "" {
		t.share = []share{allNodes, allNodes, allNodes, allNodes, allNodes, someNodes, someNodes, noNodes}[t.random.IntN(8)]
	}
	t.ledger = history.NewLedger(app.Archive, app.Notices)
	r.sayf("nodes with FastTransient: %s", t.share)
	r.transients = t
	r.plan.Transient = true
	// The AMQP server holds a mutex while it declares a queue, and waiting for a mutex would stop the clock of a bubble.
	r.plan.AMQPInbox = r.has(real)
	r.traits |= transient
}

// drawOption reports whether the node that starts next has the option.
func (t *transients) drawOption() bool {
	return t.share == allNodes || t.share == someNodes && t.random.IntN(2) == 0
}

// updateLedger reads the archive on one of some nodes, and passes the new events to the ledger.
func (r *run) updateLedger(readers []*member) {
	t := &r.transients
	reply := r.call(readers[0], app.Order{Verb: app.ReadArchive, Count: t.archive, Timeout: r.limit(lease)})
	t.archive = max(t.archive, reply.Count)
	events := r.observer.events()
	for _, e := range events[t.read:] {
		t.ledger.Add(e)
	}
	t.read = len(events)
}

// settleTransient waits until each process reads its exclusive queues, and all that was confirmed so far has arrived or is excused.
func (r *run) settleTransient() {
	if !r.has(transient) {
		return
	}
	ledger, since := r.transients.ledger, time.Now()
	var wrong, owed []string
	r.withinAfterSuspects(r.limit(serveLimit), func() bool {
		r.updateLedger(r.brokers())
		wrong, owed = ledger.Settle(since)
		for _, m := range r.workers() {
			if n := ledger.Listening(m.process.args.Process); n != r.plan.Inboxes(m.slot) {
				owed = append(owed, fmt.Sprintf("I21 %v reads %d exclusive queues, and not %d", m, n, r.plan.Inboxes(m.slot)))
			}
		}
		return len(wrong) > 0 || len(owed) == 0
	})
	if len(wrong) == 0 {
		wrong = owed
	}
	if len(wrong) > 0 {
		r.failf("%d things are wrong with transient traffic:\n%s", len(wrong), strings.Join(samples(wrong), "\n"))
	}
	r.outcome.Figures["transient traffic: arrivals"] = float64(ledger.Settled)
	r.outcome.Figures["transient traffic: excused losses"] = float64(ledger.Lost)
	r.outcome.Figures["transient traffic: ended queues"] = float64(ledger.Ends)
}

// checkTransient returns what has happened in the episode to the transient traffic of a spared member and should not have, or "".
func (r *run) checkTransient() string {
	if !r.has(transient) {
		return ""
	}
	e := &r.current
	events := r.observer.events()[e.events:]
	// The queue of a client also depends on its connection, and on a node that the history does not name.
	allWell := e.ends == 0 && !e.splits && every(r.members, func(m *member) bool { return e.fates[m] == survives })
	for _, m := range filter(r.members, func(m *member) bool { return e.fates[m] == survives }) {
		own := filter(events, func(event history.Event) bool { return event.Member == m.args.Member })
		// A balancer leads the next connection to another node, and an exclusive queue does not move with its client.
		moves := r.has(balanced) && slices.Contains(e.victims, m)
		for _, event := range own {
			byNode := m.args.Role == app.Node && !strings.HasPrefix(event.Queue, app.AMQPInbox)
			if event.Kind == history.Deaf && (byNode || allWell && !moves) {
				return fmt.Sprint("I55 an exclusive queue has ended, although its owner was spared: ", event)
			}
		}
		suspended := slices.ContainsFunc(own, func(event history.Event) bool { return event.Kind == history.Suspends })
		if m.args.Role == app.Node && !suspended {
			if complaint := r.checkFastConfirms(own); complaint != "" {
				return complaint
			}
		}
	}
	return ""
}

// checkFastConfirms judges the events of a node that has kept its lease.
func (r *run) checkFastConfirms(events []history.Event) string {
	limit := fastConfirmLimit
	if r.has(real) { // a publisher that waits for the lease of an owner still shows
		limit = lease / 2
	}
	began := map[string]time.Time{}
	for _, e := range events {
		at, judged := began[e.Name]
		switch {
		case e.Kind == history.Sends && history.Promise(e.Text) == history.Fast:
			// The broadcast queue of a node without the option is replicated and has a limit, so its messages are stored durably.
			if e.Queue != app.Broadcast || r.transients.share == allNodes {
				began[e.Name] = e.At
			}
		case judged && e.Kind == history.NotSent:
			return fmt.Sprint("I56 a transient publish has failed on a node with its lease: ", e)
		case judged && e.Kind == history.Sent && e.At.Sub(at) > limit:
			return fmt.Sprintf("I56 a transient publish has taken %v on a node with its lease: %v", e.At.Sub(at), e)
		case judged && e.Kind == history.Sent:
			r.outcome.Figures["transient traffic: timed confirms"]++
		}
	}
	return ""
}

// loseOwner kills a node, cuts it off or suspends it, for less or more than its lease. Another node may broadcast more meanwhile than the
// lowest memory limit holds. Durable work must go on.
func (r *run) loseOwner() {
	r.withoutChurn(func() {
		m := r.anyBroker()
		others := without(r.brokers(), m)
		r.strikes(m, "")
		r.current.splits = true
		began := time.Now()
		restore := r.takeAway(m)
		flooded := make(<-chan app.Reply)
		floods := !r.oneIn(4)
		if floods {
			flooded = r.send(pick(r, others...), app.Order{Verb: app.Flood, Count: 100, Bytes: 128 << 10, Duration: 2 * time.Second})
		}
		r.burst(others...)
		r.wait(electionTime)
		r.awaitDurableWork(others)
		for _, other := range others {
			r.survey(other)
		}
		r.last(max(0, cmp.Or(r.Duration, pick(r, 0, 0, lease/2, 3*lease/2))-time.Since(began)))
		restore()
		r.until("the flood is over", settleLimit, func() bool { return !floods || len(flooded) > 0 })
	})
}

func (r *run) takeAway(m *member) (restore func()) {
	switch way := r.random.IntN(3); {
	case way == 0:
		r.kill(m)
		return func() { r.start(m) }
	case way == 1 && r.has(real):
		return r.freeze(m)
	}
	return r.cutOff([]*member{m}, r.members)
}

// awaitDurableWork waits until each of some nodes has published a durable message from now on, which has arrived as a dead letter.
func (r *run) awaitDurableWork(nodes []*member) {
	from := len(r.observer.events())
	r.until("I57: durable publishes and dead letters go on without an owner", durableLimit, func() bool {
		r.burst(nodes...)
		r.updateLedger(nodes)
		publishers, served := map[string]int{}, map[int]bool{}
		for _, e := range r.observer.events()[from:] {
			if e.Kind == history.Sends && app.IsOfStream(e.Name, app.DurableStream) {
				publishers[e.Name] = e.Member
			}
			if e.Kind == history.Heard {
				served[publishers[e.Name]] = true
			}
		}
		return every(nodes, func(m *member) bool { return served[m.args.Member] })
	})
}
