package machine

import (
	"math"
	"slices"
	"time"

	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/invariant"
	"github.com/boursemq/bourse/internal/model"
	"github.com/boursemq/bourse/internal/wire"
)

// A client of package remote keeps running its handlers when its server goes. So its consumers have a lease, and are not detached with the
// session of their broker. They become orphans: they keep their deliveries, get no new ones, and are detached when the lease ends, unless
// the client has claimed them through another server (clientclaim.go).
//
// The client cancels its handlers less than a lease after its last contact with a server. A consumer becomes an orphan after that contact,
// so the client always gives up first.

// clientLease is the state of a consumer that outlives its server.
//
// Invariants, tested by checkLeases:
//  1. An orphan has no prefetch and no window, and is not being detached.
//  2. consumerSet.firstExpiry is the earliest until of all orphans.
//  3. No two consumers of a queue have the same key, except those that are being detached.
type clientLease struct {
	model.ClientLease
	generation uint64 // of the last claim

	orphan   bool
	lost     bool   // its server did not stop in order, so each delivery counts a failure when the lease ends
	renewals uint8  // how often a new broker has restarted the lease of this orphan
	starts   uint32 // how many brokers have started while it was an orphan, see skipEpochs

	// until is the end of the lease of an orphan. The deliveries up to keptTag miss no deadline before it, since their client could neither
	// settle nor extend them. For that it stays set after a claim.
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
	// maxRenewals keeps a server that restarts again and again from holding the jobs of a dead client for ever.
	maxRenewals    = 3
	maxWithdrawals = 128
	// maxLeasedPulls is the number of consumers from which a queue refuses leases for Get, so that subscriptions still have room.
	maxLeasedPulls = MaxConsumersFirst / 2
)

func (c *consumer) orphaned() bool { return c.lease != nil && c.lease.orphan }

// noteWithdrawal records how the queue has ended a delivery. l may be nil.
func (l *clientLease) noteWithdrawal(tag uint64, state model.TagState) {
	if l == nil {
		return
	}
	if n := len(l.withdrawn); n > 0 && l.withdrawn[n-1].tag == tag { // an abort is followed by the cancel that carries it out
		return
	}
	if len(l.withdrawn) == maxWithdrawals {
		l.forgotten = max(l.forgotten, l.withdrawn[0].tag)
		l.withdrawn = slices.Delete(l.withdrawn, 0, 1)
	}
	l.withdrawn = append(l.withdrawn, withdrawal{tag, state})
}

// postpones reports whether the deadline of a delivery has to move to l.until. l may be nil.
func (l *clientLease) postpones(tag uint64, deadline model.Instant) bool {
	return l != nil && tag <= l.keptTag && deadline < l.until
}

// AttachLeased is Attach for a new consumer with a lease. Its tags begin after LastTag. An overlay uses it without a lease, only for that.
type AttachLeased struct {
	Attach
	model.ClientLease
	LastTag uint64
}

// AppendTo appends the command.
func (c AttachLeased) AppendTo(dst []byte, at model.Instant) []byte {
	dst = appendClientLease(model.AppendHeader(dst, model.CmdAttachLeased, at), c.ClientLease)
	return c.appendFields(wire.AppendUvarint(dst, c.LastTag))
}

// autoExtendBit is set in the encoded length of a lease with AutoExtend. It is far above model.MaxClientLease.
const autoExtendBit = 1 << 48

func appendClientLease(dst []byte, l model.ClientLease) []byte {
	length := uint64(l.Length)
	if l.AutoExtend {
		length |= autoExtendBit
	}
	return wire.AppendUvarint(wire.AppendBytes(dst, l.Key[:]), length)
}

func decodeClientLease(r *wire.Reader) (l model.ClientLease) {
	key, encoded := r.Bytes(), r.Uvarint()
	length := encoded &^ autoExtendBit
	if len(key) != len(l.Key) || length > uint64(model.MaxClientLease) {
		r.Fail()
		return l
	}
	return model.ClientLease{Key: model.ClientKey(key), Length: time.Duration(length), AutoExtend: encoded&autoExtendBit != 0}
}

func decodeLastTag(r *wire.Reader) uint64 {
	tag := r.Uvarint()
	if tag > model.MaxClaimedTag {
		r.Fail()
	}
	return tag
}

func (m *Machine) attachLeased(c *AttachLeased, out []Effect) (uint64, []Effect) {
	q := m.Queues[c.Queue]
	switch {
	case q == nil:
	case q.consumers.find(c.Consumer) != nil || q.consumers.withKey(c.Key) != nil:
		return AnswerStale, out
	case c.Prefetch == 0 && len(q.consumers.all) >= maxLeasedPulls:
		return AnswerTooMany, out
	}
	return m.attachWith(c.Attach, func(added *consumer) {
		added.lastTag = c.LastTag
		if c.Length > 0 {
			added.lease = &clientLease{ClientLease: c.ClientLease}
		}
	}, out)
}

// withKey returns the consumer that can be claimed with a key, or nil.
func (r *consumerSet) withKey(key model.ClientKey) *consumer {
	for _, c := range r.all {
		if c.lease != nil && c.lease.Key == key && !c.requeue.detaches() {
			return c
		}
	}
	return nil
}

// Leave is the command with which a server that stops makes an orphan of a consumer. A consumer without a lease is detached.
type Leave Detach

// AppendTo appends the command.
func (c Leave) AppendTo(dst []byte, at model.Instant) []byte {
	return Detach(c).appendFields(model.AppendHeader(dst, model.CmdLeave, at))
}

// applyLeased is Apply for the commands of clients' leases. r is behind the header.
func (m *Machine) applyLeased(kind model.CommandKind, r *wire.Reader, out []Effect) (answer engine.Answer, _ []Effect) {
	//exhaustive:ignore
	switch kind {
	case model.CmdAttachLeased:
		c := AttachLeased{ClientLease: decodeClientLease(r), LastTag: decodeLastTag(r), Attach: decodeAttach(r)}
		mustDecode(kind, r.Done())
		answer.Code, out = m.attachLeased(&c, out)
	case model.CmdClaim:
		c := decodeClaim(r)
		mustDecode(kind, r.Done())
		answer, out = m.claim(&c, out)
	default:
		c := decodeDetach(r)
		mustDecode(kind, r.Done())
		if q := m.queue(c.Queue); q != nil {
			out = m.advance(q, q.leave(c.Consumer, c.Failed, out))
		}
	}
	m.NeedsCheckpoint = true
	return answer, out
}

// leave is detach for a consumer whose server has gone.
func (q *Queue) leave(id model.ConsumerID, lost bool, out []Effect) []Effect {
	c := q.consumers.find(id)
	switch {
	case c == nil || c.orphaned():
		return out
	case c.lease == nil || c.requeue.detaches():
		return q.detach(id, lost, out)
	}
	l := c.lease
	l.orphan = true
	l.lost = lost
	l.renewals = 0
	l.until = q.now + model.Instant(l.Length)
	l.keptTag = c.lastTag
	c.setPrefetch(0)
	q.consumers.forgetFailures(c) // or they would keep an earlier release from opening the directory
	q.consumers.fix(c)
	q.consumers.firstExpiry = earlier(q.consumers.firstExpiry, l.until)
	return out
}

// leaveAll calls leave for the consumers for which gone returns true.
func (q *Queue) leaveAll(gone func(model.ConsumerID) bool, lost bool, out []Effect) []Effect {
	for _, c := range slices.Clone(q.consumers.all) {
		if gone(c.id) {
			out = q.leave(c.id, lost, out)
		}
	}
	return out
}

// renewOrphans gives each orphan a whole lease from now, since its client could not claim it while no broker led the log.
func (q *Queue) renewOrphans() {
	for _, c := range q.consumers.all {
		if !c.orphaned() {
			continue
		}
		l := c.lease
		l.starts++
		if end := q.now + model.Instant(l.Length); l.renewals < maxRenewals && end > l.until {
			l.renewals++
			l.until = end
		}
	}
	q.consumers.findFirstExpiry()
}

// expireOrphans detaches the orphans whose lease is over.
func (q *Queue) expireOrphans(out []Effect) []Effect {
	for _, c := range slices.Clone(q.consumers.all) {
		if c.orphaned() && c.lease.until <= q.now {
			out = q.detach(c.id, c.lease.lost, out)
		}
	}
	return out
}

// endOrphanhood is called when c is claimed or detached.
func (r *consumerSet) endOrphanhood(c *consumer) {
	if c.orphaned() {
		c.lease.orphan = false
		r.findFirstExpiry()
	}
}

func (r *consumerSet) findFirstExpiry() {
	r.firstExpiry = 0
	for _, c := range r.all {
		if c.orphaned() {
			r.firstExpiry = earlier(r.firstExpiry, c.lease.until)
		}
	}
}

// skipEpochs is called when c stops being the single active consumer. The end of a lease elects the next one by a tick, which has no fsync,
// so a power cut can undo an epoch that a program has seen. c is then an orphan again, and has seen one more start.
func (q *Queue) skipEpochs(c *consumer) {
	if a := &q.singleActive; c.lease != nil {
		a.count += min(c.lease.starts, math.MaxUint32-a.count)
	}
}

// lossOf returns the last error of a delivery that was lost with c, and the note of its dead letter.
func (q *Queue) lossOf(c *consumer) (lastError, note string) {
	switch {
	case c.lease != nil:
		return model.ErrorSessionLost, model.ErrorSessionLost
	case q.rules.notesLostConsumer():
		return model.ErrorLost, model.ErrorLost
	}
	return model.ErrorLost, ""
}

func (q *Queue) hasLeases() bool {
	return slices.ContainsFunc(q.consumers.all, func(c *consumer) bool { return c.lease != nil })
}

// viewLeases returns the section of a snapshot that says for each consumer, in the order of attachment, whether it has a lease, and then
// has all fields of that.
func (q *Queue) viewLeases() func(*sectionWriter) {
	var b []byte
	for _, c := range q.consumers.all {
		b = wire.AppendBool(b, c.lease != nil)
		if c.lease != nil {
			b = c.lease.appendTo(b)
		}
	}
	return func(w *sectionWriter) { *w.buf = append(*w.buf, b...) }
}

func (l *clientLease) appendTo(dst []byte) []byte {
	dst = wire.AppendUvarint(appendClientLease(dst, l.ClientLease), l.generation)
	dst = append(wire.AppendBool(wire.AppendBool(dst, l.orphan), l.lost), l.renewals)
	dst = wire.AppendVarint(wire.AppendUvarint(dst, uint64(l.starts)), int64(l.until))
	dst = wire.AppendUvarint(wire.AppendUvarint(dst, l.keptTag), l.forgotten)
	dst = wire.AppendUvarint(dst, uint64(len(l.withdrawn)))
	for _, w := range l.withdrawn {
		dst = append(wire.AppendUvarint(dst, w.tag), byte(w.state))
	}
	return dst
}

func (*Machine) decodeLeases(q *Queue, r *wire.Reader, _ func(engine.Ref)) {
	for _, c := range q.consumers.all {
		if !r.Bool() {
			continue
		}
		l := &clientLease{
			ClientLease: decodeClientLease(r), generation: r.Uvarint(), orphan: r.Bool(), lost: r.Bool(), renewals: r.Byte(),
			starts: model.DecodeUint32(r), until: model.Instant(r.Varint()), keptTag: r.Uvarint(), forgotten: r.Uvarint(),
		}
		for range r.Count(2) {
			l.withdrawn = append(l.withdrawn, withdrawal{r.Uvarint(), model.TagState(r.Byte())})
		}
		c.lease = l
		if !c.hasValidLease() {
			r.Fail()
		}
	}
	q.consumers.findFirstExpiry()
}

func (c *consumer) hasValidLease() bool {
	l := c.lease
	invalid := func(w withdrawal) bool {
		return w.state < model.TagTimedOut || w.state > model.TagUndone || w.tag > c.lastTag
	}
	return l.Length > 0 && l.renewals <= maxRenewals && l.keptTag <= c.lastTag && len(l.withdrawn) <= maxWithdrawals &&
		!slices.ContainsFunc(l.withdrawn, invalid) && (!l.orphan || c.limit() == 0 && l.until != 0)
}

// checkLeases tests the invariants of clientLease.
func (q *Queue) checkLeases() {
	first := model.Instant(0)
	for _, c := range q.consumers.all {
		if c.lease == nil {
			continue
		}
		invariant.Check(c.hasValidLease() && !(c.orphaned() && c.requeue.detaches()), "lease 1: consumer %x has %+v", c.id, c.lease)
		invariant.Check(c.requeue.detaches() || q.consumers.withKey(c.lease.Key) == c, "lease 3: consumer %x shares its key", c.id)
		if c.orphaned() {
			first = earlier(first, c.lease.until)
		}
	}
	invariant.Check(first == q.consumers.firstExpiry, "lease 2: the first ends at %d, recorded %d", first, q.consumers.firstExpiry)
}
