package amqp

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"strings"
	"sync"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/amqp/internal/frame"
	"github.com/boursemq/bourse/internal/model"
)

// Most clients read a content header that exceeds their frame_max, but some close their connection. The message then returns to the head of
// its queue, and ends the next connection too. A classic queue has no retry limit that would stop this, so the listener parks a message on
// which several connections have closed.

const (
	maxHeaderCloses   = 3      // one or two may be a coincidence
	maxCountedHeaders = 10_000 // messages in a closeCounts
)

// exceedsFrame reports whether the content header of out is larger than the client's frame_max.
func (c *connection) exceedsFrame(out *outgoing) bool {
	return frame.HeaderFrameBytes(out.properties) > c.frameMax
}

// oversizedHeader is the oldest unacked delivery of a connection whose header exceeds frame_max. A client that cannot read it never sees
// the later ones. connection.mu guards it.
type oversizedHeader struct {
	channel *channel // nil: there has been none
	tag     uint64
	message messageKey
	bytes   int
	read    bool // the client has settled this delivery or a later one, so it reads such headers
}

// messageKey identifies a message across its deliveries. Publishers choose the ID, and may repeat it.
type messageKey struct {
	queue, id  string
	enqueuedAt int64
}

func (o *oversizedHeader) noteSent(ch *channel, tag uint64, out *outgoing) {
	if o.read || o.unacked() != nil {
		return
	}
	d := out.delivery
	key := messageKey{queue: d.Queue, id: strings.Clone(d.ID), enqueuedAt: d.EnqueuedAt.UnixNano()} // the ID shares the message's memory
	*o = oversizedHeader{channel: ch, tag: tag, message: key, bytes: frame.HeaderFrameBytes(out.properties)}
}

func (o *oversizedHeader) noteSettled(ch *channel, tag uint64) {
	if o.channel == ch && tag >= o.tag {
		o.read = true
	}
}

// unacked returns the delivery, or nil if it has ended.
func (o *oversizedHeader) unacked() *bourse.Delivery {
	if o.channel == nil {
		return nil
	}
	if u := o.channel.unacked.find(o.tag); u != nil {
		return u.delivery
	}
	return nil
}

// reportsError reports whether the connection.close of a client names an error. Some clients send 0 in place of 200.
func reportsError(m *frame.Method) bool { return m.Code >= 300 }

// blameOversized is called when the client has vanished or has reported an error, before its deliveries are requeued.
func (c *connection) blameOversized() {
	c.mu.Lock()
	o := c.oversized
	d := o.unacked()
	blamed := d != nil && !o.read && o.tag < o.channel.unacked.firstUnwritten(c.out.started)
	c.mu.Unlock()
	if !blamed {
		return
	}
	c.stopDelivering()
	closes := c.vhost.badHeaders.add(o.message)
	log := c.log().With("vhost", c.vhost.name, "queue", d.Queue, "id", o.message.id, "header_bytes", o.bytes, "frame_max", c.frameMax,
		"closes", closes, "cure", "raise the client's frame_max, or publish smaller headers")
	if closes < maxHeaderCloses || d.Queue == bourse.ParkingQueue {
		log.Warn("an AMQP connection has closed on a message whose header exceeds its frame_max")
		return
	}
	note := fmt.Sprintf("%s%d AMQP connections have closed on its header of %d bytes; raise their frame_max of %d, and replay it",
		model.OversizedNote, closes, o.bytes, c.frameMax)
	if err := c.park(d, note); err != nil {
		log.Warn("cannot park a message whose header exceeds the frame_max of its AMQP consumers", "err", err)
		return
	}
	c.vhost.badHeaders.forget(o.message)
	log.Error("parked a message, since AMQP connections keep closing on its header, which exceeds their frame_max")
}

// park rejects d with a note that begins with model.OversizedNote. An older release would treat that like any reject, and might drop d.
func (c *connection) park(d *bourse.Delivery, note string) error {
	ctx, cancel := c.timers.within(context.Background(), closeTimeout) // that of c has ended
	defer cancel()
	if upgraded, err := c.vhost.hasSafeDefaults(ctx); !upgraded {
		return cmp.Or(err, errors.New("the server or a member of the cluster is of an older release"))
	}
	return d.RejectContext(ctx, note)
}

// closeCounts counts the connections that have closed on each message. The zero value is ready, and safe for concurrent use.
type closeCounts struct {
	mu     sync.Mutex // guards counts; leaf lock
	counts map[messageKey]int
}

// add counts one more, and returns the count.
func (cs *closeCounts) add(message messageKey) int {
	cs.mu.Lock()
	defer cs.mu.Unlock()
	if len(cs.counts) == 0 || len(cs.counts) >= maxCountedHeaders { // bounded, since other consumers may have taken the messages
		cs.counts = map[messageKey]int{}
	}
	cs.counts[message]++
	return cs.counts[message]
}

func (cs *closeCounts) forget(message messageKey) {
	cs.mu.Lock()
	defer cs.mu.Unlock()
	delete(cs.counts, message)
}
