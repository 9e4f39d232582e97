package bourse

import (
	"sync"
	"time"

	"github.com/boursemq/bourse/internal/backend"
	"github.com/boursemq/bourse/internal/machine"
	"github.com/boursemq/bourse/internal/payload"
	"github.com/boursemq/bourse/internal/pool"
)

// Delivery is a message that was delivered to a consumer. The message is unacked until the consumer settles the
// delivery with Ack, AckSync, AckAndPublish, Nack, NackAfter, Reject or Release, or until its deadline passes.
//
// A delivery can be settled once. Later calls return ErrUnknownDelivery, or ErrStaleDelivery if the delivery was taken
// back because its deadline passed.
//
// AckSync and AckAndPublish wait until the result is durable; the other methods return at once. What they say is in the
// log with the next commit, and a crash before that brings the message back. Closing the subscription or the broker
// right after the call does not.
type Delivery struct {
	// The receiver may keep and change Headers, Body and the other fields. Deliveries of messages up to 4 KiB share
	// memory with their neighbours, up to 400 KiB: copy what you keep for long, strings too.
	Message

	Queue      string
	Tag        uint64    // its number on this subscription: 1, 2, 3, ...
	Deliveries int       // times it was sent to a consumer, from 1, including those that returned before the consumer took them
	Failures   int       // deliveries that failed before this one
	EnqueuedAt time.Time // when it arrived in this queue
	Deaths     []Death   // its history of deaths, newest first

	b     *Broker // nil if a test has made the delivery
	lease pool.Lease
}

// describe adds the delivery and the operation to err, unless that is nil.
func (d *Delivery) describe(op string, err error) error {
	if err == nil {
		return nil
	}
	return errorf("%s delivery %d of %.255q: %w", op, d.Tag, d.Queue, err)
}

// Redelivered reports whether the message was delivered before, to this or to another consumer.
func (d *Delivery) Redelivered() bool { return d.Deliveries > 1 }

// Epoch is a fencing token for the effects of a consumer outside of the broker. It is 0 unless
// Queue.SingleActiveConsumer is set.
//
// All deliveries of a subscription have the same epoch. A subscription that becomes active later has a higher one, also
// after a crash, a restart, or deleting and declaring the queue again. So a resource can remember the highest epoch
// that it has seen, and refuse requests with a lower one. It is then safe from a consumer that was replaced and does
// not know it yet. The broker does the same: if such a consumer settles its deliveries the error is ErrStaleDelivery or
// ErrUnknownDelivery, and nothing changes.
func (d *Delivery) Epoch() uint64 {
	if d.b == nil {
		return 0
	}
	return d.lease.Consumer.Epoch()
}

// blockDeliveries is how many deliveries are allocated together, since one allocation for each would cost more than reading the message.
// Deliveries with large bodies are
// allocated one by one: otherwise whoever keeps one would keep the bodies of its neighbours. This number fills a size
// class of the allocator of which a span holds several, as does blockConfirms.
const blockDeliveries = 17

// space is memory for future deliveries.
type space struct {
	deliveries []Delivery
	payload.Slab
}

var spaces = sync.Pool{New: func() any { return new(space) }}

// borrowSpace returns a space for one goroutine, until giveBack.
func borrowSpace() *space {
	s, _ := spaces.Get().(*space) // the pool holds nothing else
	return s
}

func (s *space) giveBack() { spaces.Put(s) }

// delivery returns an empty Delivery for a message whose command has size bytes.
func (s *space) delivery(size uint32) *Delivery {
	if size > payload.MostInSlab {
		return new(Delivery)
	}
	if len(s.deliveries) == 0 {
		s.deliveries = make([]Delivery, blockDeliveries)
	}
	d := &s.deliveries[0]
	s.deliveries = s.deliveries[1:]
	return d
}

// read reads the message of got into memory from in. The error is ErrStaleDelivery if the delivery has ended meanwhile.
func (b *Broker) read(in *space, c backend.Consumer, got *backend.Delivery) (*Delivery, error) {
	d := in.delivery(got.Size)
	details, err := c.Read(*got, &in.Slab, (*machine.Message)(&d.Message))
	if err != nil {
		return nil, err
	}
	d.Queue, d.Tag, d.Deliveries, d.Failures = details.Queue, details.Tag, int(got.Deliveries), int(got.Failures)
	d.b, d.EnqueuedAt, d.Deaths = b, b.clock.TimeOf(got.Arrived), deathsOf(details.Deaths)
	d.lease.Open(c, got, d.ID)
	return d, nil
}

// readOne is read with a space that it borrows.
func (b *Broker) readOne(c backend.Consumer, got *backend.Delivery) (*Delivery, error) {
	in := borrowSpace()
	defer in.giveBack()
	return b.read(in, c, got)
}
