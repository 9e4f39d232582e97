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
	"math"
	"math/rand/v2"
	"time"

	"github.com/boursemq/bourse"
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
	// electionTime is how long the queues that an absent node has led may be without a leader.
	electionTime = 2500 * time.Millisecond
	// durableLimit is how soon after that durable work must have gone on. The lease of the absent node has not ended by then.
	durableLimit = lease*7/10 - electionTime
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
	t.ledger = history.NewLedger()
	r.sayf("nodes with FastTransient: %s", t.share)
	r.transients = t
	r.plan.Transient = true
	r.plan.AllFast = t.share == allNodes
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
	var deaf []*member
	r.within(r.limit(serveLimit), func() bool {
		r.updateLedger(r.brokers())
		deaf = filter(r.workers(), func(m *member) bool { return ledger.Listening(m.process.args.Process) != r.plan.Inboxes(m.slot) })
		return len(ledger.Settle(since)) == 0 && len(deaf) == 0
	})
	// A real process may have got a confirm just before, of which the director has not heard.
	r.observer.note(nil, history.Event{Kind: history.Settled, Count: int((time.Since(since) + r.slack()).Milliseconds())})
	if len(deaf) > 0 || len(ledger.Settle(since)) > 0 {
		r.hangf("I21: transient traffic is owed, or %v do not read their exclusive queues", deaf)
	}
}

// loseOwner kills a node, cuts it off or suspends it, for less or more than its lease. Another node may broadcast more meanwhile than the
// lowest memory limit holds. Durable work must go on.
func (r *run) loseOwner() {
	r.withoutChurn(func() {
		r.awaitNoAbandonedInboxes()
		m := r.strike(r.anyBroker())
		others := without(r.brokers(), m)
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

// awaitNoAbandonedInboxes waits for the end of the sessions that clients have left in earlier faults. A flood would fill their exclusive
// queues, and with them the memory of a healthy node.
func (r *run) awaitNoAbandonedInboxes() {
	r.until("each exclusive queue has a reader", settleLimit, func() bool {
		inboxes := len(filter(r.survey(r.brokers()[0]).Queues, func(q bourse.QueueStats) bool { return app.IsInbox(q.Name) }))
		for _, m := range r.workers() {
			inboxes -= r.plan.Inboxes(m.slot)
		}
		return inboxes <= 0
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
