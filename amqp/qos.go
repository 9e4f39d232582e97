package amqp

import (
	"cmp"
	"slices"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/amqp/internal/frame"
)

// A limit can cover several sources: that of a channel covers all its consumers, and that of a consumer all shards of its queue. This file
// decides which source may send. credit.go keeps the others from holding messages meanwhile.

// noLimit is the room of a source that no limit covers.
const noLimit = 1 << 30

func (ch *channel) onQos(m *frame.Method) error {
	c := ch.conn
	if m.PrefetchSize != 0 {
		return refuse(notImplemented, "prefetch_size!=0 (%d)", m.PrefetchSize)
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	// Celery wants its prefetch to apply to the whole channel, but sets the global flag only if the server calls itself RabbitMQ.
	if m.Global || c.client.product == "py-amqp" && c.server.opts.Product != "RabbitMQ" {
		ch.shared = int(m.PrefetchCount)
	} else {
		ch.prefetch = int(m.PrefetchCount)
		ch.shared = 0 // as in RabbitMQ
	}
	ch.sendLocked(&frame.Method{ID: frame.BasicQosOk})
	for _, s := range ch.sources.all {
		s.reviewLocked()
	}
	return nil
}

// fullWindowLocked returns the most that one source of k may ever have unacked.
func (k *consumer) fullWindowLocked() int {
	if k.noAck {
		return noAckWindow
	}
	return min(cmp.Or(k.prefetch, bourse.MaxPrefetch), cmp.Or(k.channel.shared, bourse.MaxPrefetch))
}

// ownRoomLocked returns how many more deliveries the prefetch of k allows.
func (k *consumer) ownRoomLocked() int {
	if k.prefetch == 0 {
		return noLimit
	}
	return k.prefetch - k.unacked
}

// sharedRoomLocked returns how many more deliveries the channel's prefetch allows. As in RabbitMQ, it also holds back a no-ack consumer.
func (k *consumer) sharedRoomLocked() int {
	ch := k.channel
	if ch.shared == 0 || k.direct {
		return noLimit
	}
	return ch.shared - ch.consumed
}

func (k *consumer) roomLocked() int { return min(k.ownRoomLocked(), k.sharedRoomLocked()) }

// roomLocked returns how many deliveries s may send now. Each source that is ahead of it in the channel's line has a right to one.
// Without that, the queue whose message was acked would always refill the room first.
func (s *source) roomLocked() int {
	k := s.consumer
	own, shared := k.ownRoomLocked(), k.sharedRoomLocked()
	for _, ahead := range k.channel.line {
		if ahead == s || own <= 0 || shared <= 0 {
			break
		}
		if ahead.consumer == k {
			own--
		}
		if ahead.consumer.ownRoomLocked() > 0 {
			shared--
		}
	}
	return min(own, shared)
}

// joinLineLocked records that s has a message and no room for it.
func (s *source) joinLineLocked() {
	if ch := s.consumer.channel; !s.inLine {
		s.inLine = true
		ch.line = append(ch.line, s)
	}
}

// leaveLineLocked passes the turn of s, if it has one, to the other sources.
func (s *source) leaveLineLocked() {
	if ch := s.consumer.channel; s.inLine {
		s.inLine = false
		ch.line = slices.DeleteFunc(ch.line, func(other *source) bool { return other == s })
		s.consumer.reviewLocked()
	}
}

// sharesLimitLocked reports whether a delivery of k takes room from another source.
func (k *consumer) sharesLimitLocked() bool {
	return k.channel.shared > 0 && len(k.channel.sources.all) > 1 || k.prefetch > 0 && len(k.sources) > 1
}

// reviewLocked is called when the room of k has changed. It reviews all sources that this concerns.
func (k *consumer) reviewLocked() {
	if k.channel.shared > 0 {
		for _, s := range k.channel.sources.all {
			s.reviewLocked()
		}
		return
	}
	for _, s := range k.sources {
		s.reviewLocked()
	}
}
