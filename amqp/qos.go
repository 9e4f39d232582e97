package amqp

import (
	"cmp"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/amqp/internal/frame"
)

// wantedWindow returns the prefetch that k's subscriptions need. It runs on the reader, which alone changes channel.shared, so it takes no
// lock.
func (k *consumer) wantedWindow() int {
	if k.noAck {
		return noAckWindow
	}
	return min(cmp.Or(k.prefetch, bourse.MaxPrefetch), cmp.Or(k.channel.shared, bourse.MaxPrefetch))
}

func (ch *channel) onQos(m *frame.Method) error {
	c := ch.conn
	if m.PrefetchSize != 0 {
		return refuse(notImplemented, "prefetch_size!=0 (%d)", m.PrefetchSize)
	}
	// Celery wants its prefetch to apply to the whole channel, but sets the global flag only if the server calls itself RabbitMQ.
	if !m.Global && (c.client.product != "py-amqp" || c.server.opts.Product == "RabbitMQ") {
		ch.prefetch = int(m.PrefetchCount)
		ch.send(&frame.Method{ID: frame.BasicQosOk})
		return nil
	}
	c.mu.Lock()
	ch.shared = int(m.PrefetchCount)
	ch.sendLocked(&frame.Method{ID: frame.BasicQosOk})
	ch.waiting = wakeAll(ch.waiting)
	var consumers []*consumer
	for _, k := range ch.consumers {
		consumers = append(consumers, k)
	}
	c.mu.Unlock()
	for _, k := range consumers {
		if err := k.resize(); err != nil {
			return err
		}
	}
	return nil
}

// resize updates the prefetch of k's subscriptions after the channel's prefetch has changed.
func (k *consumer) resize() error {
	want := k.wantedWindow()
	if want == k.window {
		return nil
	}
	k.window = want
	ctx, cancel := k.channel.conn.call()
	defer cancel()
	for _, s := range k.sources {
		// If the subscription has ended, its pump reports that.
		if err := s.subscription.SetPrefetch(ctx, want); err != nil && !isAny(err, bourse.ErrQueueGone, bourse.ErrClosed) {
			return err
		}
	}
	return nil
}
