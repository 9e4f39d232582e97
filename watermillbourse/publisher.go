package watermillbourse

import (
	"context"
	"errors"
	"fmt"
	"sync/atomic"

	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/boursemq/bourse"
)

// PublisherOptions configures a Publisher. The zero value is ready to use.
type PublisherOptions struct {
	// Prepare can modify each message before it is published, to set fields that watermill lacks: GroupID, Priority, TTL, Mandatory. It
	// runs inside Publish, which returns its error.
	Prepare func(from *message.Message, to *bourse.Message) error
}

// Publisher is a message.Publisher. Its methods may be called concurrently.
type Publisher struct {
	b      Broker
	opts   PublisherOptions
	closed atomic.Bool
}

var _ message.Publisher = (*Publisher)(nil)

// NewPublisher returns a Publisher for b.
func NewPublisher(b Broker, opts PublisherOptions) *Publisher { return &Publisher{b: b, opts: opts} }

// Publish publishes the messages sequentially and returns when all are durable. It stops at the first error, which identifies the message
// and wraps the error of bourse.Broker.Publish; the earlier messages are stored. A message's context cancels the wait for its confirm,
// unless the context comes from a Subscriber.
//
// UUID becomes Message.ID, Metadata becomes Headers and Payload becomes Body, subject to their limits. A delay set with watermill's delay
// package becomes DeliverAt. A message for a topic without a consumer group is dropped and counted in Stats.Unroutable, unless Prepare
// sets Mandatory.
func (p *Publisher) Publish(topic string, messages ...*message.Message) error {
	if p.closed.Load() {
		return fmt.Errorf("bourse: publish to topic %.255q: %w", topic, errClosed("publisher"))
	}
	for i, msg := range messages {
		if err := p.publish(topic, msg); err != nil {
			return fmt.Errorf("%w (message %d of %d for topic %.255q)", err, i+1, len(messages), topic)
		}
	}
	return nil
}

func (p *Publisher) publish(topic string, msg *message.Message) error {
	if msg == nil {
		return &bourse.InvalidError{Field: "message", Reason: "is nil"}
	}
	m, err := toBourse(topic, msg)
	if err == nil && p.opts.Prepare != nil {
		err = p.opts.Prepare(msg, &m)
	}
	if err != nil {
		return err
	}
	ctx := msg.Context()
	if Delivery(msg) != nil { // watermill's Timeout has already cancelled it when PoisonQueue publishes
		ctx = context.WithoutCancel(ctx)
	}
	if err := p.b.Publish(ctx, m); !errors.Is(err, bourse.ErrNoExchange) {
		return err
	}
	if err := p.b.Declare(ctx, bourse.Exchange{Name: Exchange}); err != nil {
		return err
	}
	return p.b.Publish(ctx, m)
}

// Close makes later calls of Publish return an error that matches bourse.ErrClosed. There is nothing to flush, and it returns nil.
func (p *Publisher) Close() error {
	p.closed.Store(true)
	return nil
}
