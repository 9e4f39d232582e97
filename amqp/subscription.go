package amqp

import (
	"context"
	"errors"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/amqp/internal/frame"
	"github.com/boursemq/bourse/internal/outbound"
)

// source is one broker subscription of a consumer. Closing a subscription requeues its deliveries, but in AMQP unacked deliveries outlive
// basic.cancel. So a source ends in three steps: it is stopped, it is cancelled once its pump has ended, and it is closed when its last
// delivery is settled.
type source struct {
	// These fields do not change once the pump has started.
	consumer     *consumer
	subscription *bourse.Subscription
	ctx          context.Context
	stop         context.CancelFunc
	wake         chan struct{} // capacity 1; sent by wakeAll, received by the pump, never closed
	done         chan struct{} // closed when the pump has ended

	retired bool // the consumer is cancelled and the pump has ended; owned by the reader
	behind  bool // the pump has waited, so the next deliveries may have waited too; owned by the pump
	unacked int  // guarded by connection.mu
}

// subscribe gives k a source for each of its targets. The caller has to start them.
func (k *consumer) subscribe() (err error) {
	c := k.channel.conn
	ctx, cancel := c.call()
	defer cancel()
	k.window = k.wantedWindow()
	opts := bourse.SubscribeOptions{Prefetch: k.window, Priority: k.priority, Exclusive: k.exclusive}
	for _, target := range k.targets {
		s := &source{consumer: k, wake: make(chan struct{}, 1), done: make(chan struct{})}
		s.subscription, err = c.broker.Subscribe(ctx, target, opts)
		if err != nil {
			break
		}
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
		return refuse(accessRefused, "%v in exclusive use", r)
	}
	return r.explain(err)
}

func (k *consumer) startLocked() {
	ch := k.channel
	for _, s := range k.sources {
		s.ctx, s.stop = context.WithCancel(ch.conn.delivering)
		if ch.closing || ch.consumers[k.tag] != k {
			s.stop()
		}
		ch.sources[s] = true
		ch.pumps.Go(s.pump) // ends with s.ctx or the subscription; retire and channel.tearDown wait
	}
}

// pump is the goroutine that forwards the deliveries of s to the client.
func (s *source) pump() {
	defer close(s.done)
	ch := s.consumer.channel
	c := ch.conn
	s.forward(s.ctx, s.awaitTurnLocked)
	switch err := s.subscription.Err(); {
	case errors.Is(err, bourse.ErrQueueGone):
		s.onQueueGone()
	case err != nil:
		ch.fail(err, 0)
	case c.server.running.Err() != nil: // Shutdown may wait long for the client's acks; in other cases the reader closes s next
		_ = s.subscription.Drain(ended) // stops prefetching, and requeues the prefetched messages
	}
}

// forward sends deliveries while turnLocked returns true. It takes them one by one, so that at most one body waits outside the write
// buffer. A large body is charged to the broker's budget, which can evict it from memory while it waits.
func (s *source) forward(ctx context.Context, turnLocked func() bool) {
	k, ch := s.consumer, s.consumer.channel
	c := ch.conn
	m := frame.Method{ID: frame.BasicDeliver, ConsumerTag: k.tag}
	var account outbound.Account
	ctx = outbound.WithAccount(ctx, &account)
	c.mu.Lock()
	for turnLocked() {
		c.mu.Unlock()
		out, ok := s.next(ctx, &account)
		account.Release()
		if !ok {
			return
		}
		c.mu.Lock()
		s.behind = s.behind || out.body != nil // it may have waited for the budget
		turn, alive := s.awaitSendLocked(out.delivery, turnLocked)
		if turn && alive {
			ch.deliverLocked(&m, &out, s, k.noAck)
			continue
		}
		c.mu.Unlock()
		out.requeue()
		if !turn {
			return
		}
		c.mu.Lock()
	}
	c.mu.Unlock()
}

// awaitSendLocked waits again until s may send, since another pump may have used up the room while d was read. It releases the lock while
// it waits. turn is false if the pump has to end, and alive is false if d has missed its deadline during a wait.
func (s *source) awaitSendLocked(d *bourse.Delivery, turnLocked func() bool) (turn, alive bool) {
	k, ch := s.consumer, s.consumer.channel
	for restarted := false; ; restarted = true {
		if !turnLocked() && (!k.cancelled || !s.hasTurnLocked()) {
			return false, true
		}
		if !s.behind || k.noAck || !ch.hasWaited(d) {
			s.behind = restarted
			ch.checkRedeliveryLocked(d)
			return ch.openLocked(), true
		}
		s.behind = false
		ch.conn.mu.Unlock()
		alive = ch.restartTimeout(d)
		ch.conn.mu.Lock()
		if !alive {
			s.behind = true
			return true, false
		}
	}
}

// next returns the next delivery, or false if the pump has to end. account must be the account that ctx carries.
func (s *source) next(ctx context.Context, account *outbound.Account) (out outgoing, ok bool) {
	ch := s.consumer.channel
	for {
		d, err := s.subscription.Next(ctx)
		if err == nil {
			out, err = ch.prepare(d, account)
			if err == nil {
				return out, true
			}
		}
		account.Release()
		switch {
		case ctx.Err() != nil || s.subscription.Err() != nil:
		case errors.Is(err, bourse.ErrStorage): // the broker deals with the message, and the next one may be intact
			ch.conn.log().Error("cannot read a message for an AMQP consumer", "queue", s.consumer.queue, "err", err)
			continue
		case errors.Is(err, bourse.ErrQueueGone):
			s.onQueueGone()
		default:
			ch.fail(err, 0)
		}
		return outgoing{}, false
	}
}

// atLimitLocked reports whether k has reached its own prefetch or the channel's. As in RabbitMQ, the channel's prefetch also holds back a
// no-ack consumer.
func (k *consumer) atLimitLocked() bool {
	ch := k.channel
	return k.prefetch > 0 && k.unacked >= k.prefetch || ch.shared > 0 && ch.consumed >= ch.shared && !k.direct
}

func (s *source) hasTurnLocked() bool {
	ch := s.consumer.channel
	return ch.openLocked() && !s.consumer.atLimitLocked() && ch.conn.out.hasRoomLocked()
}

// awaitTurnLocked waits for room in the prefetch and in the write buffer. It returns false if the pump has to end.
func (s *source) awaitTurnLocked() bool {
	ch := s.consumer.channel
	c := ch.conn
	for s.ctx.Err() == nil && ch.openLocked() {
		switch {
		case s.consumer.atLimitLocked():
			ch.waiting = append(ch.waiting, s)
		case !c.out.hasRoomLocked():
			c.out.waiting = append(c.out.waiting, s)
		default:
			return true
		}
		s.behind = true
		c.mu.Unlock()
		alive := true
		select {
		case <-s.wake:
		case <-s.ctx.Done():
		case <-s.subscription.Done():
			alive = false
		}
		c.mu.Lock()
		if !alive {
			break
		}
	}
	return false
}

// wakeAll wakes the pumps, and returns the emptied slice.
func wakeAll(waiting []*source) []*source {
	for _, s := range waiting {
		select {
		case s.wake <- struct{}{}:
		default:
		}
	}
	clear(waiting)
	return waiting[:0]
}

// onQueueGone cancels the consumer, unless the client or the pump of another shard has done that.
func (s *source) onQueueGone() {
	k, ch := s.consumer, s.consumer.channel
	c := ch.conn
	c.mu.Lock()
	delete(ch.sources, s)
	first := ch.consumers[k.tag] == k
	if first {
		ch.removeConsumerLocked(k)
		for _, other := range k.sources {
			delete(ch.sources, other) // the broker ends their subscriptions
		}
	}
	c.mu.Unlock()
	if !first {
		return
	}
	c.vhost.forgetIfGone(k.queue)
	if c.client.cancelNotify {
		ch.send(&frame.Method{ID: frame.BasicCancel, ConsumerTag: k.tag, NoWait: true})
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
		s.finish(min(stats.Unacked, k.window))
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

// finish sends up to n deliveries that the queue has already assigned to s, for example because of the channel's earlier publishes and
// acks. RabbitMQ delivers these before cancel-ok, and a requeue would mark them as redelivered.
func (s *source) finish(n int) {
	turns := 2 * n // forward asks before and after it takes a delivery
	s.forward(new(noWait), func() bool {
		turns--
		return turns >= 0 && s.hasTurnLocked() && s.consumer.channel.conn.delivering.Err() == nil
	})
}

// leave cancels s after its channel has ended, which deletes a durable auto-delete queue if s was its last consumer. During a shutdown of
// the server it does nothing: the consumer has not chosen to leave, so the queue must survive.
func (s *source) leave() {
	k := s.consumer
	c := k.channel.conn
	c.mu.Lock()
	cancelled := k.cancelled
	c.mu.Unlock()
	if k.endsQueue && !cancelled && c.server.running.Err() == nil && s.subscription.Err() == nil {
		c.vhost.cleanUp(c.vhost.queue(k.queue), s.subscription.Cancel)
	}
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
	c.mu.Lock()
	open := ch.sources[s]
	delete(ch.sources, s)
	if open && k.noAck {
		c.flushLocked() // the writer acks what it has written
	}
	c.mu.Unlock()
	if open {
		_ = s.subscription.Close() // if the broker has failed, it requeues at its next start
		c.vhost.forgetIfGone(k.queue)
	}
}
