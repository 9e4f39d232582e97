package amqp

import (
	"bytes"
	"cmp"
	"errors"
	"strings"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/amqp/internal/frame"
	"github.com/boursemq/bourse/internal/rabbitmq/amqpnote"
)

// incoming is the message that a channel is receiving.
type incoming struct {
	want     frame.Type // type of the next frame; 0 if a method is expected
	message  bourse.Message
	size     int // of the body, as announced
	received int
	pieces   [][]byte // of a body that spans frames
	reserved int64
}

// minPieceBytes is the smallest allocation for a piece of a body. Without it, tiny frames would cost more memory than is reserved for them.
const minPieceBytes = 512

// messageBytes estimates the memory of a message without its properties and body. headerBytes estimates what each header adds.
const (
	messageBytes = 1 << 10
	headerBytes  = 96
)

func (ch *channel) onPublish(m *frame.Method) error {
	if m.Immediate {
		return refuse(notImplemented, "immediate=true")
	}
	exchange := escape(m.Exchange)
	if err := ch.conn.permit(mayWrite, ch.conn.vhost.exchange(exchange)); err != nil {
		return err
	}
	if ch.tx != nil { // the error is due now, and not only at the commit
		if err := ch.conn.vhost.checkPublish(exchange); err != nil {
			return err
		}
	}
	// A direct reply is never returned: it is not the responder's fault if the requester has gone.
	reply := m.Exchange == "" && strings.HasPrefix(m.RoutingKey, replyPrefix)
	ch.incoming = incoming{
		want:    frame.TypeHeader,
		message: bourse.Message{Exchange: exchange, RoutingKey: escape(m.RoutingKey), Mandatory: m.Mandatory && !reply},
	}
	return nil
}

// onContent handles a content header or body frame that follows basic.publish.
func (ch *channel) onContent(t frame.Type, payload []byte) (err error) {
	in := &ch.incoming
	switch {
	case in.want == 0:
		return refuse(unexpectedFrame, "expected a method frame, got content")
	case t != in.want:
		return refuse(unexpectedFrame, "expected a content frame of type %d, got type %d", in.want, t)
	case t == frame.TypeHeader:
		err = ch.onHeader(payload)
		if err != nil && exceptionOf(err).code == preconditionFailed { // RabbitMQ checks the exchange before the properties
			err = cmp.Or(ch.conn.vhost.checkPublish(in.message.Exchange), err)
		}
	default:
		err = ch.onBody(payload)
	}
	if err != nil || in.received < in.size {
		return err
	}
	if in.pieces != nil {
		in.message.Body = bytes.Join(in.pieces, nil)
		in.pieces = nil
	}
	if ch.tx != nil {
		ch.tx.messages = append(ch.tx.messages, in.message)
		ch.tx.reserved += in.reserved
		*in = incoming{}
		return nil
	}
	defer ch.dropIncoming()
	return ch.publish(in)
}

func (ch *channel) dropIncoming() {
	ch.conn.unreserve(ch.incoming.reserved)
	ch.incoming = incoming{}
}

func (ch *channel) reserve(n int) error {
	err := ch.conn.reserve(int64(n))
	if err == nil {
		ch.incoming.reserved += int64(n)
	}
	return err
}

func (ch *channel) onHeader(payload []byte) error {
	c, in := ch.conn, &ch.incoming
	size, encoded, err := frame.ParseHeader(payload)
	var p frame.Properties
	if err == nil {
		frame.ClearUnusedFlags(encoded)
		err = p.Parse(encoded)
	}
	switch limit := c.server.opts.MaxBodyBytes; {
	case err != nil:
		return err
	case size > uint64(limit):
		return refuse(preconditionFailed, "message size %d is larger than configured max size %d", size, limit)
	case p[frame.UserID] != nil && string(p[frame.UserID]) != c.user && !c.access.Load().Impersonate:
		return refuse(preconditionFailed, "user_id property set to '%s' but authenticated user was '%s'", p[frame.UserID], c.user)
	}
	// The properties are stored once, and most headers a second time. A header or a key takes three bytes at least.
	const mostParts = bourse.MaxHeaders + bourse.MaxMoreKeys
	overhead := messageBytes + 2*len(encoded) + headerBytes*min(len(p[frame.Headers])/3, mostParts)
	if limit := c.server.budget.limits.transaction; ch.tx != nil && ch.tx.reserved+int64(overhead)+int64(size) > limit {
		return refuse(contentTooLarge, "the messages of this transaction exceed %d bytes; commit more often", limit)
	}
	if err := ch.reserve(overhead); err != nil {
		return err
	}
	changed, err := ch.readRouting(&in.message, &p)
	if err != nil {
		return err
	}
	if changed {
		encoded = p.Append(nil)
	}
	in.message.Properties = storedForm(encoded)
	in.want = frame.TypeBody
	in.size = int(size)
	return setProperties(&in.message, &p)
}

// readRouting applies the properties that affect routing: reply-to, and the headers CC, BCC, x-delay, x-opt-delivery-time and bourse.group.
// It reports whether it has changed p.
func (ch *channel) readRouting(m *bourse.Message, p *frame.Properties) (changed bool, err error) {
	c, hidden, grouped := ch.conn, false, false
	for name, v := range frame.Table(p[frame.Headers]).All() {
		switch string(name) {
		case "CC", "BCC":
			err = addKeys(m, string(name), v)
			hidden = hidden || string(name) == "BCC"
		case "x-delay":
			x, lookupErr := c.vhost.findExchange(m.Exchange)
			if !errors.Is(lookupErr, bourse.ErrNoQuorum) { // That one is for an exchange that this node lacks, which the publish reports.
				err = unlessGone(lookupErr)
			}
			if !x.Delayed && typeOf(x) == amqpnote.Delayed { // see upgrade.go
				c.vhost.upgrades.done.Store(false)
				err = setDelay(m, v)
			}
		case "x-opt-delivery-time":
			err = setDeliveryTime(m, v, c.timers.now())
		case bourse.GroupHeader:
			if !grouped {
				err = setGroup(m, p[frame.Headers])
			}
			grouped = true
		}
		if err != nil {
			return false, err
		}
	}
	if hidden {
		p[frame.Headers] = without(p[frame.Headers], "BCC")
	}
	if string(p[frame.ReplyTo]) != replyQueue {
		return hidden, nil
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	if ch.replies == nil {
		return false, refuse(preconditionFailed, "fast reply consumer does not exist")
	}
	p[frame.ReplyTo] = []byte(ch.replies.queue)
	return true, nil
}

// onBody stores a piece of the body. It reserves memory for the bytes that have arrived, and not for the announced size.
func (ch *channel) onBody(payload []byte) error {
	in := &ch.incoming
	missing := in.size - in.received
	if len(payload) > missing {
		return refuse(frameError, "the body is longer than the %d bytes that its header announced", in.size)
	}
	if len(payload) == 0 { // An empty piece would replace a body that then arrives in one frame.
		return nil
	}
	in.received += len(payload)
	if last := len(in.pieces) - 1; last >= 0 && len(payload) <= cap(in.pieces[last])-len(in.pieces[last]) {
		in.pieces[last] = append(in.pieces[last], payload...)
		return nil
	}
	room := min(max(len(payload), minPieceBytes), missing)
	if err := ch.reserve(room); err != nil {
		return err
	}
	if len(payload) == in.size {
		in.message.Body = bytes.Clone(payload) // unlike make, Clone does not zero the memory first
		return nil
	}
	in.pieces = append(in.pieces, append(make([]byte, 0, room), payload...))
	return nil
}

// publish passes a complete message to the broker, and leaves the outcome to the confirmer.
func (ch *channel) publish(in *incoming) error {
	c, m := ch.conn, &in.message
	p := publish{exchange: m.Exchange, bytes: len(m.Body) + len(m.Properties)}
	if m.Exchange == "" && len(m.MoreKeys) == 0 {
		p.queue = m.RoutingKey
	}
	if m.Mandatory {
		p.returned = &returned{routingKey: m.RoutingKey, stored: m.Properties, body: m.Body}
	}
	c.mu.Lock()
	for c.ctx.Err() == nil && (c.pending >= maxPending || c.pendingBytes >= maxPendingBytes) {
		c.changed.Wait()
	}
	c.mu.Unlock()

	p.confirm = c.publish(m)
	if err := p.confirm.Err(); err != nil { // an immediate exception must stop the publishes that follow
		if _, err := ch.classifyPublish(p.exchange, err, ch.confirming); err != nil {
			return err
		}
	}
	if ch.confirming {
		ch.published++
		p.tag = ch.published
	}
	if !ch.confirmer {
		ch.confirmer = true
		c.goroutines.Go(ch.confirm) // ends when the channel is torn down and its publishes are done; connection.serve waits
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	ch.publishes = append(ch.publishes, p)
	ch.pending++
	c.pending++
	c.pendingBytes += p.bytes
	ch.toConfirm.Signal()
	return nil
}
