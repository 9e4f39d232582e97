package watermillbourse_test

// Goal: test what the doc comments promise and watermill's suite does not cover. Method: an in-memory broker in a synctest bubble.

import (
	"context"
	"errors"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/ThreeDotsLabs/watermill"
	"github.com/ThreeDotsLabs/watermill/components/delay"
	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/watermillbourse"
)

// A bubble has a publisher, and a subscription of the topic "t".
type bubble struct {
	*testing.T
	b        *bourse.Broker
	pub      *watermillbourse.Publisher
	sub      *watermillbourse.Subscriber
	messages <-chan *message.Message
}

func inBubble(t *testing.T, opts watermillbourse.SubscriberOptions, f func(c bubble)) {
	synctest.Test(t, func(t *testing.T) {
		b, err := bourse.NewBroker(t.Context(), bourse.Options{InMemory: true})
		require.NoError(t, err)
		defer b.Close()
		sub := watermillbourse.NewSubscriber(b, opts)
		defer sub.Close()
		messages, err := sub.Subscribe(t.Context(), "t")
		require.NoError(t, err)
		f(bubble{t, b, watermillbourse.NewPublisher(b, watermillbourse.PublisherOptions{}), sub, messages})
	})
}

func (c bubble) publish(ids ...string) {
	for _, id := range ids {
		require.NoError(c, c.pub.Publish("t", message.NewMessage(id, nil)))
	}
}

func (c bubble) stats(queue string) bourse.QueueStats {
	synctest.Wait()
	s, err := c.b.QueueStatsContext(c.Context(), queue)
	require.NoError(c, err)
	return s
}

func TestCloseWaitsForWhatWasReceived(t *testing.T) {
	inBubble(t, watermillbourse.SubscriberOptions{Work: bourse.WorkOptions{Concurrency: 4}}, func(c bubble) {
		c.publish("1", "2", "3", "4")
		acked, nacked, _ := <-c.messages, <-c.messages, <-c.messages // the third is never settled, and the fourth not received
		start := time.Now()
		go func() {
			<-acked.Context().Done()
			<-time.After(time.Second)
			acked.Ack()
			nacked.Nack()
		}()
		require.NoError(c, c.sub.Close())
		require.Equal(c, 10*time.Second, time.Since(start))
		s := c.stats("default@t")
		require.Equal(c, []int{1, 0, 3}, []int{int(s.Acked), int(s.Failed), s.Ready})
	})
}

func TestNackFollowsTheQueue(t *testing.T) {
	queue := bourse.Queue{MaxRetries: 1, Retry: bourse.Backoff{Min: time.Minute}}
	inBubble(t, watermillbourse.SubscriberOptions{Queue: queue}, func(c bubble) {
		c.publish("1")
		start := time.Now()
		for failures := range 2 {
			msg := <-c.messages
			require.Equal(c, failures, watermillbourse.Delivery(msg).Failures)
			require.Equal(c, time.Duration(failures)*time.Minute, time.Since(start))
			msg.Nack()
		}
		require.Equal(c, 1, c.stats(bourse.ParkingQueue).Ready)
	})
}

func TestDeliverySettles(t *testing.T) {
	inBubble(t, watermillbourse.SubscriberOptions{}, func(c bubble) {
		c.publish("1")
		msg := <-c.messages
		require.NoError(c, watermillbourse.Delivery(msg).Reject("no such customer"))
		msg.Ack()
		require.Equal(c, 1, c.stats(bourse.ParkingQueue).Ready)
		require.Nil(c, watermillbourse.Delivery(message.NewMessage("2", nil)))
	})
}

func TestUnsettledMessageComesAgain(t *testing.T) {
	inBubble(t, watermillbourse.SubscriberOptions{Work: bourse.WorkOptions{Timeout: time.Minute}}, func(c bubble) {
		c.publish("1")
		<-time.After(time.Hour + time.Second) // nobody reads, which is no failure
		first, again := <-c.messages, <-c.messages
		require.Error(c, first.Context().Err())
		require.Equal(c, 1, watermillbourse.Delivery(again).Failures)
		again.Ack()
	})
}

func TestDelay(t *testing.T) {
	inBubble(t, watermillbourse.SubscriberOptions{}, func(c bubble) {
		start, msg := time.Now(), message.NewMessage("1", nil)
		delay.Message(msg, delay.For(time.Hour))
		require.NoError(c, c.pub.Publish("t", msg))
		(<-c.messages).Ack()
		require.Equal(c, time.Hour, time.Since(start))
	})
}

func TestMessageOfAnotherPublisher(t *testing.T) {
	inBubble(t, watermillbourse.SubscriberOptions{}, func(c bubble) {
		id, err := c.b.Enqueue(c.Context(), c.sub.Queue("t"), bourse.Message{Headers: map[string]any{
			"text": "é", "bytes": []byte("b"), "number": -7, "flag": true, "time": time.Unix(1, 5),
		}})
		require.NoError(c, err)
		msg := <-c.messages
		msg.Ack()
		require.Equal(c, id, msg.UUID)
		want := message.Metadata{"text": "é", "bytes": "b", "number": "-7", "flag": "true", "time": "1970-01-01T00:00:01.000000005Z"}
		require.Equal(c, want, msg.Metadata)
	})
}

func TestPublishStopsAtAnError(t *testing.T) {
	ended, cancel := context.WithCancel(t.Context())
	cancel()
	for text, bad := range map[string]*message.Message{
		"message: is nil":           nil,
		"ID":                        {UUID: strings.Repeat("x", 256)},
		"Headers":                   {Metadata: message.Metadata{"": "x"}},
		"which is not a valid time": {Metadata: message.Metadata{delay.DelayedUntilKey: "soon"}},
		"context canceled":          message.NewMessageWithContext(ended, "2", nil),
	} {
		inBubble(t, watermillbourse.SubscriberOptions{}, func(c bubble) {
			err := c.pub.Publish("t", message.NewMessage("1", nil), bad, message.NewMessage("3", nil))
			require.ErrorContains(c, err, text)
			require.Regexp(c, `^bourse: .*\(message 2 of 3 for topic "t"\)$`, err.Error())
			require.EqualValues(c, 1, c.stats("default@t").Enqueued)
		})
	}
}

func TestTopicWithoutGroup(t *testing.T) {
	b, err := bourse.NewBroker(t.Context(), bourse.Options{InMemory: true})
	require.NoError(t, err)
	defer b.Close()
	require.NoError(t, watermillbourse.NewPublisher(b, watermillbourse.PublisherOptions{}).Publish("t", message.NewMessage("1", nil)))
	stats, err := b.StatsContext(t.Context())
	require.NoError(t, err)
	require.EqualValues(t, 1, stats.Unroutable)

	refusal := errors.New("refused")
	prepare := func(from *message.Message, to *bourse.Message) error {
		to.Mandatory = true
		if from.UUID == "" {
			return refusal
		}
		return nil
	}
	strict := watermillbourse.NewPublisher(b, watermillbourse.PublisherOptions{Prepare: prepare})
	require.ErrorIs(t, strict.Publish("t", message.NewMessage("2", nil)), bourse.ErrUnroutable)
	require.ErrorIs(t, strict.Publish("t", message.NewMessage("", nil)), refusal)
}

func TestRefusals(t *testing.T) {
	inBubble(t, watermillbourse.SubscriberOptions{}, func(c bubble) {
		for text, opts := range map[string]watermillbourse.SubscriberOptions{
			"SubscriberOptions.ConsumerGroup": {ConsumerGroup: "a@b"},
			"SubscriberOptions.Queue.Name":    {Queue: bourse.Queue{Name: "q"}},
			"Priorities":                      {Queue: bourse.Queue{Priorities: 2}},
			"Concurrency":                     {Work: bourse.WorkOptions{Concurrency: -1}},
		} {
			sub := watermillbourse.NewSubscriber(c.b, opts)
			_, err := sub.Subscribe(c.Context(), "t")
			require.ErrorContains(c, err, text)
			require.NoError(c, sub.Close())
		}
		require.NoError(c, errors.Join(c.pub.Close(), c.sub.Close()))
		require.ErrorIs(c, c.pub.Publish("t", message.NewMessage("1", nil)), bourse.ErrClosed)
		require.ErrorIs(c, c.sub.SubscribeInitialize("t"), bourse.ErrClosed)
		_, err := c.sub.Subscribe(c.Context(), "t")
		require.ErrorIs(c, err, bourse.ErrClosed)
	})
}

// errorLogger passes on its errors, and then panics.
type errorLogger struct {
	watermill.NopLogger
	errs chan error
}

func (l errorLogger) Error(_ string, err error, _ watermill.LogFields) {
	l.errs <- err
	panic("a bad logger")
}

func TestSubscriptionEndsByItself(t *testing.T) {
	for _, end := range []struct {
		by   func(c bubble) error
		want error
	}{
		{func(c bubble) error { return c.b.Close() }, bourse.ErrClosed},
		{func(c bubble) error { return c.b.Shutdown(c.Context()) }, bourse.ErrClosed},
		{func(c bubble) error { return c.b.Delete(c.Context(), bourse.Queue{Name: "default@t"}) }, bourse.ErrQueueGone},
	} {
		logger := errorLogger{errs: make(chan error, 1)}
		inBubble(t, watermillbourse.SubscriberOptions{Logger: logger}, func(c bubble) {
			c.publish("1")
			msg := <-c.messages
			require.NoError(c, end.by(c))
			require.Nil(c, <-c.messages)
			require.Error(c, msg.Context().Err())
		})
		require.Len(t, logger.errs, 1)
		require.ErrorIs(t, <-logger.errs, end.want)
	}
}

func TestAbortEndsTheContextOfAMessage(t *testing.T) {
	for _, shards := range []int{0, 4} {
		inBubble(t, watermillbourse.SubscriberOptions{Queue: bourse.Queue{Shards: shards}}, func(c bubble) {
			c.publish("1")
			msg := <-c.messages
			require.NoError(c, c.b.Abort(c.Context(), c.sub.Queue("t"), msg.UUID))
			<-msg.Context().Done()
			require.ErrorIs(c, context.Cause(msg.Context()), bourse.ErrAborted)
			require.Zero(c, c.stats("default@t").Ready)
		})
	}
}

func TestPrunePrefixSparesTheBindings(t *testing.T) {
	for prefix, bindings := range map[string]int{"": 1, "shop.": 0} {
		inBubble(t, watermillbourse.SubscriberOptions{}, func(c bubble) {
			removed, err := c.b.Reconcile(c.Context(), bourse.ReconcileOptions{Prune: true, PrunePrefix: prefix})
			require.NoError(c, err)
			require.Len(c, removed, bindings)
			c.publish("1")
			stats, err := c.b.StatsContext(c.Context())
			require.NoError(c, err)
			require.EqualValues(c, bindings, stats.Unroutable)
		})
	}
}

func TestUnreadMessageDoesNotFail(t *testing.T) {
	inBubble(t, watermillbourse.SubscriberOptions{Queue: bourse.Queue{AckDeadline: time.Minute}}, func(c bubble) {
		c.publish("1")
		<-time.After(time.Hour + time.Second)
		msg := <-c.messages
		require.Zero(c, watermillbourse.Delivery(msg).Failures)
		msg.Ack()
	})
}

// PoisonQueue does this when it wraps the middleware Timeout.
func TestReceivedMessageIsPublishedAfterItsContext(t *testing.T) {
	inBubble(t, watermillbourse.SubscriberOptions{}, func(c bubble) {
		c.publish("1")
		received := <-c.messages
		for msg, want := range map[*message.Message]error{received: nil, message.NewMessage("2", nil): context.Canceled} {
			ctx, cancel := context.WithCancel(msg.Context())
			cancel()
			msg.SetContext(ctx)
			require.ErrorIs(c, c.pub.Publish("poison", msg), want)
		}
		received.Ack()
	})
}
