package server

import (
	"slices"
	"sync/atomic"
	"time"

	"github.com/boursemq/bourse/internal/backend"
	"github.com/boursemq/bourse/internal/model"
	"github.com/boursemq/bourse/internal/wire"
	"github.com/boursemq/bourse/remote/internal/link"
	"github.com/boursemq/bourse/remote/internal/protocol"
)

// transit tracks the deliveries of a consumer that are waiting in the link, whole or in part. They have left the backend's buffer, and
// the client does not know them yet, so only the server can extend them. It is owned by the sender, except for asked.
type transit struct {
	deliveries []transitDelivery // oldest first; those at the front may have left the link since
	lastEvent  uint64            // the link's position after the last event that ends work and had to wait

	asked atomic.Pointer[extension] // not nil while the consumer is in outbox.extending
}

type transitDelivery struct {
	ticket   backend.Ticket
	deadline model.Instant
	position uint64 // the link's, after its frame
}

// extension holds the arguments of an OpExtendWaiting.
type extension struct {
	by    time.Duration
	limit model.Instant
}

// noteTransit records a delivery that has just been given to the link, if it has to wait there.
func (d *consumer) noteTransit(got *backend.Delivery) {
	position := d.s.link.Position()
	if !d.s.link.Passed(position) {
		d.transit.deliveries = append(d.transiting(), transitDelivery{ticket: got.Ticket, deadline: got.Deadline, position: position})
	}
}

// transiting returns the deliveries that are still waiting in the link, and forgets the others.
func (d *consumer) transiting() []transitDelivery {
	t := &d.transit
	first := slices.IndexFunc(t.deliveries, func(waiting transitDelivery) bool { return !d.s.link.Passed(waiting.position) })
	if first < 0 {
		t.deliveries = nil
	} else {
		t.deliveries = t.deliveries[first:]
	}
	return t.deliveries
}

// inTransit reports whether a delivery may still be waiting in the link. Tags ascend, separately for a queue and its overlay.
func (d *consumer) inTransit(t backend.Ticket) bool {
	waiting := d.transiting()
	return len(waiting) > 0 && (waiting[0].ticket.Overlay != t.Overlay || waiting[0].ticket.Tag <= t.Tag)
}

// askExtension makes the sender call extendInTransit. It runs on the reader.
func (d *consumer) askExtension(by time.Duration, limit model.Instant) {
	c := d.s
	if d.transit.asked.Swap(&extension{by: by, limit: limit}) != nil {
		return
	}
	c.mu.Lock()
	c.outbox.extending = append(c.outbox.extending, d)
	c.mu.Unlock()
	c.notify()
}

// extendInTransit extends the waiting deliveries that are due. Their frames have the old deadlines, so a frame with the new ones overtakes
// them.
func (d *consumer) extendInTransit() {
	asked, waiting := d.transit.asked.Swap(nil), d.transiting()
	for i := range waiting {
		got := &waiting[i]
		if got.deadline > asked.limit || d.closed.Load() || d.Check(got.ticket) != nil {
			continue
		}
		until, err := d.Extend(got.ticket, asked.by)
		if err != nil {
			return // the client asks again with its next scan
		}
		got.deadline = until
		extended := protocol.Extended{Ticket: got.ticket, Deadline: until, Recall: until - model.Instant(asked.by/3)}
		d.s.link.End(extended.AppendTo(wire.AppendUvarint(d.s.link.BeginAs(link.Prompt, protocol.FrameExtended), d.id)))
	}
}
