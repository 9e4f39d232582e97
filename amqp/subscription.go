package amqp

import (
	"context"
	"errors"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/amqp/internal/frame"
	"github.com/boursemq/bourse/internal/backend"
)

// source is one broker subscription of a consumer. Closing a subscription requeues its deliveries, but in AMQP unacked deliveries outlive
// basic.cancel. So a source ends in three steps: it is stopped, it is cancelled once its pump has ended, and it is closed when its last
// delivery is settled.
type source struct {
	// These fields do not change once the pump has started.
	consumer     *consumer
	subscription *bourse.Subscription
	wake         chan struct{} // capacity 1; sent by wakeLocked and wakeAll, received by the pump, never closed
	done         chan struct{} // closed when the pump has ended

	retired   bool // the consumer is cancelled and the pump has ended; owned by the reader
	suspended bool // by suspendSources; owned by the reader
	behind    bool // the pump has waited, so the next deliveries may have waited too; owned by the pump, like restarted
	restarted bool // held has just got a new deadline
	refused   bool // it has reached a message that the client may not have; owned by the pump, like parked

	parked parkedCheck

	properties [64]byte // memory for the properties of held; owned by the pump

	// These fields are guarded by connection.mu.
	stopped      bool
	taking       bool            // the pump waits for a delivery
	inLine       bool            // it is in channel.line
	awaitsOutput bool            // it is in output.waiting
	ctx          context.Context // of the pump's waits; only the pump replaces it
	interrupt    context.CancelFunc
	held         outgoing // taken from the subscription, and not sent yet
	index        int      // in channel.sources
	unacked      int
	credit       credit
}

// subscribe gives k a source for each of its targets. The caller has to start them.
func (k *consumer) subscribe() (err error) {
	c := k.channel.conn
	ctx, cancel := c.call()
	defer cancel()
	c.mu.Lock()
	window := k.fullWindowLocked()
	if room := k.roomLocked(); room <= 0 || !k.noAck {
		window = min(window, max(room, 1))
	}
	c.mu.Unlock()
	opts := bourse.SubscribeOptions{Prefetch: window, Priority: k.priority, Exclusive: k.exclusive}
	for _, target := range k.targets {
		s := &source{consumer: k, wake: make(chan struct{}, 1), done: make(chan struct{})}
		s.subscription, err = c.broker.Subscribe(backend.ForAMQP(ctx), target, opts)
		if err != nil {
			break
		}
		backend.ConsumerOf(s.subscription).ExemptUnsent(true)
		s.credit = credit{window: window, prefetch: window}
		k.sources = append(k.sources, s)
	}
	if err == nil {
		return nil
	}
	for _, s := range k.sources {
		_ = s.subscription.Close() // err says more
	}
	r := c.vhost.queue(k.queue)
	if errors.Is(err, bourse.ErrInUse) {
		return r.inExclusiveUse()
	}
	return r.explain(err)
}

func (k *consumer) startLocked() {
	ch := k.channel
	for _, s := range k.sources {
		s.ctx, s.interrupt = context.WithCancel(ch.conn.delivering)
		if ch.closing || ch.consumers[k.tag] != k {
			s.stopLocked()
		}
		ch.sources.add(s)
		ch.pumps.Go(s.pump) // ends with stopLocked, connection.delivering or the subscription; retire and tearDown wait
	}
}

// stopLocked ends the pump.
func (s *source) stopLocked() {
	s.stopped = true
	s.interrupt()
}

// onQueueGone cancels the consumer, unless the client or the pump of another shard has done that.
func (s *source) onQueueGone(why error) {
	k, ch := s.consumer, s.consumer.channel
	c := ch.conn
	c.mu.Lock()
	ch.sources.remove(s)
	first := ch.consumers[k.tag] == k
	if first {
		ch.removeConsumerLocked(k)
		for _, other := range k.sources {
			ch.sources.remove(other) // the broker ends their subscriptions
		}
	}
	c.mu.Unlock()
	if !first {
		return
	}
	c.vhost.forgetIfGone(c.delivering, k.queue)
	if c.client.cancelNotify {
		ch.send(&frame.Method{ID: frame.BasicCancel, ConsumerTag: k.tag, NoWait: true})
	}
	if errors.Is(why, bourse.ErrMemoryFull) { // basic.cancel has no field for a reason
		ch.fail(refuse(preconditionFailed, "exclusive queue deleted: it was beyond its share of the memory limit, "+
			"and its consumer settled nothing: '%s'", k.queue), 0)
	}
}

// retire completes a basic.cancel. It waits for k's pumps, which must have been stopped, and ends the subscriptions. A subscription with
// unacked deliveries is only cancelled, and stays open until they are settled.
func (k *consumer) retire() (first error) {
	c := k.channel.conn
	ctx, cancel := c.call()
	defer cancel()
	stats, _ := c.broker.CurrentStats(ctx, k.queue) // after an error there is nothing to send
	for _, s := range k.sources {
		<-s.done
		s.finish(min(stats.Unacked, s.credit.window))
		if s.prepareEnd() {
			s.requeueUnsent()
		}
		s.requeueHeld()
		s.retired = true
		if k.endsQueue || !s.idle() {
			if err := s.subscription.Cancel(ctx); first == nil && s.subscription.Err() == nil {
				first = err
			}
		}
		s.closeIfIdle()
	}
	return first
}

// leave cancels s after its channel has ended, which deletes a durable auto-delete queue if s was its last consumer. During a shutdown of
// the server it does nothing: the consumer has not chosen to leave, so the queue must survive.
func (s *source) leave() {
	k := s.consumer
	c := k.channel.conn
	if k.endsQueue && !s.isCancelled() && c.server.running.Err() == nil && s.subscription.Err() == nil {
		c.vhost.cleanUp(c.vhost.queue(k.queue), s.subscription.Cancel)
	}
}

func (s *source) isCancelled() bool {
	c := s.consumer.channel.conn
	c.mu.Lock()
	defer c.mu.Unlock()
	return s.consumer.cancelled
}

func (ch *channel) closeIdleSources(settled []unacked) {
	for _, u := range settled {
		if u.source != nil && u.source.retired {
			u.source.closeIfIdle()
		}
	}
}

func (s *source) idle() bool {
	c := s.consumer.channel.conn
	c.mu.Lock()
	defer c.mu.Unlock()
	return s.unacked == 0
}

func (s *source) closeIfIdle() {
	if s.idle() {
		s.close()
	}
}

// close ends the subscription, which requeues its unacked deliveries. The pump must have ended.
func (s *source) close() {
	k, ch := s.consumer, s.consumer.channel
	c := ch.conn
	s.requeueHeld()
	c.mu.Lock()
	open := ch.sources.has(s)
	ch.sources.remove(s)
	if open && k.noAck {
		c.flushLocked() // the writer acks what it has written
	}
	c.mu.Unlock()
	if open {
		_ = s.subscription.Close() // if the broker has failed, it requeues at its next start
		c.vhost.forgetIfGone(c.delivering, k.queue)
	}
}
