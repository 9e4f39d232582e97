package ledger

import (
	"slices"
	"time"

	"github.com/boursemq/bourse/internal/model"
)

// clientLease is the state of a consumer that outlives its server.
//
// Invariants, tested by ConsumerSet.Check:
//  1. An unclaimed consumer has no prefetch and no window, and is not being detached.
//  2. ConsumerSet.firstExpiry is the earliest until of all unclaimed consumers.
//  3. No two consumers of a queue have the same key, except those that are being detached.
type clientLease struct {
	model.ClientLease
	generation uint64 // of the last claim

	unclaimed bool
	lost      bool   // its server did not stop in order, so each delivery counts a failure when the lease ends
	renewals  uint8  // how often a new broker has restarted the lease of this unclaimed consumer
	starts    uint32 // how many brokers have started while it was unclaimed, see skipEpochs

	// until is the end of the lease of an unclaimed consumer. The deliveries up to keptTag miss no deadline before it, since their client
	// could neither settle nor extend them. For that it stays set after a claim.
	until   model.Instant
	keptTag uint64

	withdrawn []withdrawal // the latest ones, oldest first
	forgotten uint64       // the highest tag that was dropped from withdrawn
}

// withdrawal is a delivery that the queue has ended. A client that has missed the effect learns of it from its claim.
type withdrawal struct {
	tag   uint64
	state model.TagState
}

const (
	// MaxRenewals keeps a server that restarts again and again from holding the jobs of a dead client for ever.
	MaxRenewals    = 3
	MaxWithdrawals = 128
)

// Unclaimed reports whether c has lost its server, and keeps its deliveries until it is claimed or its lease ends.
func (c *Consumer) Unclaimed() bool { return c.lease != nil && c.lease.unclaimed }

// HasLease reports whether c outlives its server.
func (c *Consumer) HasLease() bool { return c.lease != nil }

// BeginLease lets the tags of the new consumer c begin after lastTag, and gives it the lease l unless that has no length.
func (r *ConsumerSet) BeginLease(c *Consumer, l model.ClientLease, lastTag uint64) {
	c.lastTag = lastTag
	if l.Length > 0 {
		r.setLease(c, &clientLease{ClientLease: l})
	}
}

// AckDeadline returns how long c has for a delivery, in a queue with the ack deadline ofQueue.
func (c *Consumer) AckDeadline(ofQueue time.Duration) time.Duration {
	if c.lease == nil {
		return ofQueue
	}
	return max(ofQueue, c.lease.MinAckDeadline())
}

// NodeLease is the usual lease of a node, which only the metadata group knows. Logs depend on this value.
const NodeLease = 10 * time.Second

// LossTimeout returns the time within which the queue normally learns that c has died.
func (c *Consumer) LossTimeout() time.Duration {
	if c.lease != nil {
		return 2 * max(c.lease.Length, NodeLease)
	}
	return 2 * NodeLease
}

// NoteWithdrawal records how the queue has ended a delivery, if c has a lease.
func (c *Consumer) NoteWithdrawal(tag uint64, state model.TagState) {
	l := c.lease
	if l == nil {
		return
	}
	if n := len(l.withdrawn); n > 0 && l.withdrawn[n-1].tag == tag { // an abort is followed by the cancel that carries it out
		return
	}
	if len(l.withdrawn) == MaxWithdrawals {
		l.forgotten = max(l.forgotten, l.withdrawn[0].tag)
		l.withdrawn = slices.Delete(l.withdrawn, 0, 1)
	}
	l.withdrawn = append(l.withdrawn, withdrawal{tag, state})
}

// Postpones reports whether the deadline of a delivery has to move, and to when, because the client could not settle it meanwhile.
func (c *Consumer) Postpones(tag uint64, deadline model.Instant) (to model.Instant, ok bool) {
	if l := c.lease; l != nil && tag <= l.keptTag && deadline < l.until {
		return l.until, true
	}
	return 0, false
}

// AwaitClaim leaves c, which has a lease, unclaimed. lost says that its server did not stop in order.
func (r *ConsumerSet) AwaitClaim(c *Consumer, lost bool, now model.Instant) {
	l := c.lease
	l.unclaimed = true
	l.lost = lost
	l.renewals = 0
	l.until = now + model.Instant(l.Length)
	l.keptTag = c.lastTag
	c.setPrefetch(0)
	r.forgetFailures(c)
	r.Fix(c)
	r.firstExpiry = model.Earlier(r.firstExpiry, l.until)
}

// LeaseEnded reports whether c is unclaimed and its lease is over, and whether its deliveries then count a failure.
func (c *Consumer) LeaseEnded(now model.Instant) (ended, lost bool) {
	if !c.Unclaimed() || c.lease.until > now {
		return false, false
	}
	return true, c.lease.lost
}

// RenewUnclaimed gives each unclaimed consumer a whole lease from now, since no client could claim one while no broker led the log.
func (r *ConsumerSet) RenewUnclaimed(now model.Instant) {
	for _, c := range r.all {
		if !c.Unclaimed() {
			continue
		}
		l := c.lease
		l.starts++
		if end := now + model.Instant(l.Length); l.renewals < MaxRenewals && end > l.until {
			l.renewals++
			l.until = end
		}
	}
	r.findFirstExpiry()
}

// endUnclaimed is called when c is claimed or detached.
func (r *ConsumerSet) endUnclaimed(c *Consumer) {
	if c.Unclaimed() {
		c.lease.unclaimed = false
		r.findFirstExpiry()
	}
}

func (r *ConsumerSet) findFirstExpiry() {
	r.firstExpiry = 0
	for _, c := range r.all {
		if c.Unclaimed() {
			r.firstExpiry = model.Earlier(r.firstExpiry, c.lease.until)
		}
	}
}

// Takeover is what a server says when it takes over a consumer.
type Takeover struct {
	ID         model.ConsumerID // the new id
	Length     time.Duration    // of the lease
	Generation uint64           // rises with each claim of the client
	Prefetch   int32
	LastTag    uint64 // the highest tag that the client has seen
}

// Generation returns that of the last claim of c, which has a lease.
func (c *Consumer) Generation() uint64 { return c.lease.generation }

// TagStates returns the model.TagState of each of the ascending tags that a client claims, as if c held none of them. It records the tags
// that a power cut has undone.
func (c *Consumer) TagStates(tags []uint64) []byte {
	states, l := make([]byte, len(tags)), c.lease
	for i, tag := range tags {
		switch {
		case tag > c.lastTag:
			states[i] = byte(model.TagUndone)
		case tag <= l.forgotten:
			states[i] = byte(model.TagUnknown)
		default:
			states[i] = byte(model.TagSettled)
		}
	}
	for _, w := range l.withdrawn {
		if i, named := slices.BinarySearch(tags, w.tag); named {
			states[i] = byte(w.state)
		}
	}
	for _, tag := range tags {
		if tag > c.lastTag { // the answer may be lost, and the next claim would take this delivery for a settled one
			c.NoteWithdrawal(tag, model.TagUndone)
		}
	}
	return states
}

// Claim hands c over to another server. The caller must call Order.
func (r *ConsumerSet) Claim(c *Consumer, x Takeover, now model.Instant) {
	r.endUnclaimed(c)
	c.lastTag = max(c.lastTag, x.LastTag)
	if r.byID != nil {
		delete(r.byID, c.id)
		r.byID[x.ID] = c
	}
	r.amqp += int(bit(x.ID.OfAMQP())) - int(bit(c.id.OfAMQP()))
	c.id = x.ID
	l := c.lease
	l.Length = x.Length
	l.generation = x.Generation
	l.until = now + model.Instant(x.Length/2) // the client now sends what it could not
	l.keptTag = c.lastTag
	if c.Receives() {
		c.setPrefetch(x.Prefetch)
	}
	r.Fix(c)
}
