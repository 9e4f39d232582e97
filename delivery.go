package bourse

import (
	"cmp"
	"sync"
	"time"

	"github.com/boursemq/bourse/internal/backend"
	"github.com/boursemq/bourse/internal/model"
	"github.com/boursemq/bourse/internal/payload"
	"github.com/boursemq/bourse/internal/pool"
)

// Delivery is a message that was delivered to a consumer. The message is unacked until the ack deadline passes, or the consumer settles the
// delivery with Ack, AckSync, AckAndPublish, Nack, NackAfter, Reject or Release. A delivery can be settled once. Later calls return
// ErrUnknownDelivery, or ErrStaleDelivery if the deadline has passed.
//
// AckSync and AckAndPublish wait until the result is durable. The other methods return immediately, and their result is written with the
// next commit. A crash before that commit causes a redelivery, but closing the subscription or the broker does not.
type Delivery struct {
	// The consumer may keep and modify all fields. Messages of up to 4 KiB share an allocation of up to 400 KiB with other deliveries, so
	// copy whatever you keep for long, including strings.
	Message

	Queue      string
	Tag        uint64    // delivery tag, counted from 1 for each subscription
	Deliveries int       // number of deliveries including this one, and those that were requeued before a consumer saw them
	Failures   int       // number of earlier deliveries that failed
	EnqueuedAt time.Time // when it arrived in this queue
	Deaths     []Death   // dead-letter history, newest first

	b       *Broker // nil if a test constructed the Delivery
	unacked pool.Unacked
}

// describe adds the operation and the delivery to a non-nil err.
func (d *Delivery) describe(op string, err error) error {
	if err == nil {
		return nil
	}
	return errorf("%s delivery %d of %.255q: %w", op, d.Tag, d.Queue, err)
}

// Redelivered reports whether the message was delivered before, to any consumer.
func (d *Delivery) Redelivered() bool { return d.Deliveries > 1 }

// LastAttempt reports whether a failure of this delivery would dead-letter the message, by Message.MaxRetries or else by the current
// Queue.MaxRetries. It is never true with NoLimit. A crash or a missed deadline can end the last attempt before the handler sees an error.
func (d *Delivery) LastAttempt() bool {
	limit := d.MaxRetries
	if d.b != nil && (limit == 0 || d.Queue == ParkingQueue) {
		limit = d.unacked.Consumer.Settings().MaxRetries
	}
	return d.unacked.PastLastAttempt || model.OverLimit(uint32(d.Failures)+1, cmp.Or(limit, DefaultRetries))
}

// Epoch returns a fencing token for the consumer's side effects. It is 0 unless Queue.SingleActiveConsumer is set.
//
// All deliveries of a subscription have the same epoch. Each later active consumer has a higher one, even after a crash, a restart, or
// deleting and redeclaring the queue. An external resource can therefore fence off a replaced consumer by refusing epochs below the highest
// that it has seen. The broker does the same: that consumer's attempts to settle fail with ErrStaleDelivery or ErrUnknownDelivery.
func (d *Delivery) Epoch() uint64 {
	if d.b == nil {
		return 0
	}
	return d.unacked.Consumer.Epoch()
}

// blockDeliveries is the number of deliveries per allocation, since allocating each one would cost more than reading its message. It fills
// a size class of the allocator that has several objects per span.
const blockDeliveries = 15

// arena is preallocated memory for deliveries.
type arena struct {
	deliveries []Delivery
	taken      [1]backend.Delivery // a local variable would escape through the backend's interface
	payload.Slab
}

var arenas = sync.Pool{New: func() any { return new(arena) }}

// acquireArena returns an arena for the use of one goroutine, until release.
func acquireArena() *arena {
	s, _ := arenas.Get().(*arena) // the pool holds nothing else
	return s
}

func (a *arena) release() { arenas.Put(a) }

// delivery returns an empty Delivery for a message of size bytes. A large message gets its own allocation, so that keeping one delivery
// does not keep the bodies of its neighbours alive.
func (a *arena) delivery(size uint32) *Delivery {
	if size > payload.MostInSlab {
		return new(Delivery)
	}
	if len(a.deliveries) == 0 {
		a.deliveries = make([]Delivery, blockDeliveries)
	}
	d := &a.deliveries[0]
	a.deliveries = a.deliveries[1:]
	return d
}

// read reads the message of got into in. It returns ErrStaleDelivery if the delivery has ended meanwhile.
func (b *Broker) read(in *arena, c backend.Consumer, got *backend.Delivery) (*Delivery, error) {
	d := in.delivery(got.Size)
	details, err := c.Read(got, &in.Slab, d.plain())
	if err != nil {
		return nil, err
	}
	d.Queue = details.Queue
	d.Tag = details.Tag
	d.Deliveries = int(got.Deliveries)
	d.Failures = int(got.Failures)
	d.b = b
	d.EnqueuedAt = b.clock.TimeOf(got.Arrived)
	d.Deaths = deathsOf(details.Deaths)
	d.unacked.Open(c, got, d.ID)
	return d, nil
}
