package amqp

import (
	"cmp"
	"slices"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/internal/model"
)

// unacked is a delivery that the client has to settle.
type unacked struct {
	tag      uint64
	delivery *bourse.Delivery // nil once it is settled
	source   *source          // nil for basic.get
	due      model.Instant    // when its consumer timeout ends; 0: at its ack deadline
	limited  bool             // see terms
	delays   bool             // likewise
	quorum   bool             // likewise
	renewed  bool             // its ack deadline has been extended towards due
	held     bool             // an open transaction has settled it
}

// sortForSettling puts deliveries into the order in which a classic queue would settle them all at once: by priority, and for a requeue
// then by position. They are settled one by one, and an idle consumer gets each at once. A quorum queue keeps the order of the tags.
func sortForSettling(all []unacked, v settlement) {
	if len(all) < 2 || v == ack {
		return
	}
	slices.SortStableFunc(all, func(a, b unacked) int {
		x, y := a.delivery, b.delivery
		if order := cmp.Compare(x.Queue, y.Queue); order != 0 || a.quorum {
			return order
		}
		if order := cmp.Compare(y.Priority, x.Priority); order != 0 || v == reject {
			return order
		}
		return x.EnqueuedAt.Compare(y.EnqueuedAt)
	})
}

// retriesAtTail reports whether a nack moves the message to the tail of its queue, see amqpargs.RequeueAtTail.
func (u *unacked) retriesAtTail() bool { return u.quorum && !u.limited }

// giveUp requeues u, and counts a failure. Of all backoffs, only a delayed retry applies, as in RabbitMQ.
func (u *unacked) giveUp() error {
	if u.delays {
		return u.delivery.Nack()
	}
	return u.delivery.NackAfter(0)
}

// unackedList holds the unacked deliveries of a channel, sorted by tag. Settled entries stay as holes until they make up half of the list.
// A ring buffer indexed by tag would grow without bound behind one delivery that is never settled.
type unackedList struct {
	lastTag uint64
	entries []unacked
	holes   int
	memory  []unacked // the array that entries is a part of

	// The deliveries from batchTag on were put into one batch of the connection's output, the first of them at batchOffset.
	batchTag, batchOffset uint64
}

// noteOutput records where the delivery with lastTag begins in the output. started is output.started.
func (l *unackedList) noteOutput(offset, started uint64) {
	if l.batchOffset < started {
		l.batchTag = l.lastTag
		l.batchOffset = offset
	}
}

// firstUnwritten returns the lowest tag of which the writer has not begun to write anything.
func (l *unackedList) firstUnwritten(started uint64) uint64 {
	if l.batchOffset < started {
		return l.lastTag + 1
	}
	return l.batchTag
}

// add appends u, which has the highest tag. Acks take entries from the front, so the list moves through its array, and returns to the start
// when it reaches the end. The array is replaced if the list has become much shorter, or fills more than half of it.
func (l *unackedList) add(u unacked) {
	if n := len(l.entries); n == cap(l.entries) {
		if size := len(l.memory); size <= 2*n || size > max(8*n, keptUnacked) {
			l.memory = make([]unacked, 3*n+1)
		}
		copy(l.memory, l.entries)
		clear(l.memory[n:])
		l.entries = l.memory[:n]
	}
	l.entries = append(l.entries, u)
}

// keptUnacked is the size of an array that unackedList keeps however short the list is.
const keptUnacked = 256

// find returns the delivery with that tag, or nil. The result is valid until the list changes.
func (l *unackedList) find(tag uint64) *unacked {
	i, found := 0, len(l.entries) > 0 && l.entries[0].tag == tag // most clients ack in order
	if !found {
		i, found = slices.BinarySearchFunc(l.entries, tag, func(u unacked, tag uint64) int { return cmp.Compare(u.tag, tag) })
	}
	if !found || l.entries[i].delivery == nil {
		return nil
	}
	return &l.entries[i]
}

// upTo appends the tags up to and including last, except those that a transaction holds. A last of 0 means all tags.
func (l *unackedList) upTo(tags []uint64, last uint64) []uint64 {
	for i := range l.entries {
		u := &l.entries[i]
		if last != 0 && u.tag > last {
			break
		}
		if u.delivery != nil && !u.held {
			tags = append(tags, u.tag)
		}
	}
	return tags
}

// take removes a delivery, which must exist.
func (l *unackedList) take(tag uint64) unacked {
	entry := l.find(tag)
	u := *entry
	*entry = unacked{tag: tag}
	for l.holes++; len(l.entries) > 0 && l.entries[0].delivery == nil; l.holes-- {
		l.entries = l.entries[1:]
	}
	if l.holes > len(l.entries)/2 {
		l.entries = slices.DeleteFunc(l.entries, func(u unacked) bool { return u.delivery == nil })
		l.holes = 0
	}
	return u
}
