package watermillbourse

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"strings"
	"sync"

	"github.com/ThreeDotsLabs/watermill"
	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/boursemq/bourse"
)

// SubscriberOptions configures a Subscriber. The zero value is ready to use.
type SubscriberOptions struct {
	// ConsumerGroup names the subscribers that compete for a topic's messages. It must not contain "@". Default: "default".
	ConsumerGroup string
	// Queue holds the settings of the group's queues; leave Name empty. If a queue exists with other settings, the error matches
	// bourse.ErrPrecondition; change the queue with bourse.Broker.Update. MaxRetries defaults to NoLimit, because watermill expects a
	// redelivery after every Nack. Without Retry, the redelivery is immediate.
	Queue bourse.Queue
	// Work holds the settings of each subscription. A message counts as a running handler until its Ack or Nack. Concurrency is therefore
	// the limit on unacked messages (default 1), and Grace is how long they can still be acked after the subscription ends.
	Work bourse.WorkOptions
	// Logger is told why a subscription ended unexpectedly, for example because its queue was deleted. Default: slog.Default().
	Logger watermill.LoggerAdapter
}

// Subscriber is a message.Subscriber and a message.SubscribeInitializer. Its methods may be called concurrently.
type Subscriber struct {
	b    Broker
	opts SubscriberOptions

	life    context.Context // ends with Close
	end     context.CancelFunc
	mu      sync.Mutex // keeps Subscribe from adding to running after Close
	running sync.WaitGroup
}

var (
	_ message.Subscriber           = (*Subscriber)(nil)
	_ message.SubscribeInitializer = (*Subscriber)(nil)
)

// NewSubscriber returns a Subscriber for b. The options are validated by Subscribe and SubscribeInitialize.
func NewSubscriber(b Broker, opts SubscriberOptions) *Subscriber {
	opts.ConsumerGroup = cmp.Or(opts.ConsumerGroup, "default")
	opts.Queue.MaxRetries = cmp.Or(opts.Queue.MaxRetries, bourse.NoLimit)
	if opts.Logger == nil {
		opts.Logger = watermill.NewSlogLogger(slog.Default())
	}
	life, end := context.WithCancel(context.Background())
	return &Subscriber{b: b, opts: opts, life: life, end: end}
}

// Queue returns the name of this consumer group's queue for topic, in the form group@topic.
func (s *Subscriber) Queue(topic string) string { return s.opts.ConsumerGroup + "@" + topic }

// SubscribeInitialize declares and binds the queue for topic. From then on the queue collects the topic's messages, even without a
// subscriber. It returns the errors of bourse.Broker.Declare, and bourse.ErrClosed after Close.
//
// Reconcile with Prune removes the binding, unless PrunePrefix excludes the queue.
func (s *Subscriber) SubscribeInitialize(topic string) error {
	if s.life.Err() != nil {
		return subscribeError(topic, errClosed("subscriber"))
	}
	return s.declare(s.life, topic)
}

func (s *Subscriber) declare(ctx context.Context, topic string) error {
	queue := s.opts.Queue
	switch {
	case strings.Contains(s.opts.ConsumerGroup, "@"): // two groups could otherwise get the same queue name
		return &bourse.InvalidError{Field: "SubscriberOptions.ConsumerGroup", Reason: `must not contain "@"`}
	case queue.Name != "":
		return &bourse.InvalidError{Field: "SubscriberOptions.Queue.Name", Reason: "must be empty: it is set to ConsumerGroup@topic"}
	}
	queue.Name = s.Queue(topic)
	return s.b.Declare(ctx, bourse.Exchange{Name: Exchange}, queue, bourse.Binding{Exchange: Exchange, Queue: queue.Name, Key: topic})
}

func subscribeError(topic string, err error) error {
	return fmt.Errorf("bourse: subscribe to topic %.255q: %w", topic, err)
}

// Subscribe does the same as SubscribeInitialize, and returns a channel of the topic's messages. Ack removes a message. Nack counts as a
// failure, and the message is redelivered according to Queue.Retry and Queue.MaxRetries.
//
// A message's context has the values of ctx. It is cancelled by Ack or Nack, at the end of the subscription, and whenever the context of
// a bourse.Handler would be.
//
// The subscription ends when ctx is done, on Close, when the broker closes, or when its queue is deleted. In the first two cases,
// messages already received can still be acked within Work.Grace; all others are requeued without counting a failure. The channel is then
// closed.
//
// Subscribe returns the errors of SubscribeInitialize and of bourse.Broker.StartWork.
func (s *Subscriber) Subscribe(ctx context.Context, topic string) (<-chan *message.Message, error) {
	s.mu.Lock()
	if s.life.Err() != nil {
		s.mu.Unlock()
		return nil, subscribeError(topic, errClosed("subscriber"))
	}
	s.running.Add(1)
	s.mu.Unlock()

	ctx, stop := context.WithCancel(ctx)
	detach := context.AfterFunc(s.life, stop)
	sub := &subscription{Subscriber: s, topic: topic, ctx: ctx, out: make(chan *message.Message)}
	finish := func() {
		detach()
		stop()
		sub.closeChannel()
		s.running.Done()
	}
	w, err := sub.start()
	if err != nil {
		finish()
		return nil, err
	}
	go func() { // ends with ctx or with the Work; Close waits for finish
		err := sub.follow(w)
		finish()
		if err != nil {
			defer func() { _ = recover() }() // there is nowhere to report a logger that panics
			s.opts.Logger.Error("Subscription ended unexpectedly", err, watermill.LogFields{"topic": topic, "queue": s.Queue(topic)})
		}
	}()
	return sub.out, nil
}

// Close ends all subscriptions, waits until their channels are closed, and returns nil. This takes up to Work.Grace if a received message
// is neither acked nor nacked. The queues remain and keep collecting messages.
func (s *Subscriber) Close() error {
	s.mu.Lock()
	s.end()
	s.mu.Unlock()
	s.running.Wait()
	return nil
}

// subscription is one call of Subscribe: a Work whose handler passes each delivery through the channel.
type subscription struct {
	*Subscriber
	topic string
	ctx   context.Context // ends when the subscription is to end

	// A Work waits for its handlers only for a limited time, so a handler may still try to send when the channel is closed.
	outMu sync.RWMutex // guards the fields below; handlers take the read lock
	out   chan *message.Message
	ended bool
}

func (s *subscription) start() (*bourse.Worker, error) {
	if err := s.declare(s.ctx, s.topic); err != nil {
		return nil, err
	}
	return s.b.StartWork(s.ctx, s.Queue(s.topic), s.handle, s.opts.Work)
}

// follow waits for w to end, and starts another Work if the broker has ended it and has been reopened. It returns the error that ended the
// subscription, or nil if ctx did.
func (s *subscription) follow(w *bourse.Worker) (err error) {
	for err == nil && s.ctx.Err() == nil {
		<-w.Done()
		err = w.Err()
		if s.ctx.Err() == nil && (err == nil || errors.Is(err, bourse.ErrClosed) || errors.Is(err, bourse.ErrStorage)) {
			w, err = s.start()
		}
	}
	if w != nil {
		<-w.Done()
	}
	if s.ctx.Err() != nil {
		return nil
	}
	return err
}

var errNack = errors.New("nacked")

func (s *subscription) handle(ctx context.Context, d *bourse.Delivery) error {
	msgCtx, cancel := context.WithCancel(ctx)
	defer cancel()
	defer context.AfterFunc(s.ctx, cancel)()
	msg := fromBourse(msgCtx, d)
	// Wait for a receiver for at most a quarter of the ack deadline, so that an unread message is released before it would fail. It may
	// have used two thirds of the deadline in the prefetch buffer.
	withTimeout := bourse.Timeout(cmp.Or(s.opts.Queue.AckDeadline, bourse.DefaultDeadline) / 4)
	received := false
	_ = withTimeout(func(ctx context.Context, _ *bourse.Delivery) error { received = s.send(ctx, msg); return nil })(msgCtx, d)
	if !received {
		return d.Release(0) // nobody has seen it, so it has not failed
	}
	select {
	case <-msg.Acked():
	case <-msg.Nacked():
	case <-ctx.Done():
	}
	select {
	case <-msg.Acked():
		return nil
	default:
		// After the end of the subscription this is context.Canceled, which a Work does not count as a failure.
		return cmp.Or(s.ctx.Err(), ctx.Err(), errNack)
	}
}

func (s *subscription) send(ctx context.Context, msg *message.Message) (received bool) {
	s.outMu.RLock()
	defer s.outMu.RUnlock()
	if s.ended {
		return false
	}
	select {
	case s.out <- msg:
		return true
	case <-ctx.Done():
		return false
	}
}

// closeChannel is called after ctx has ended, which unblocks all senders.
func (s *subscription) closeChannel() {
	s.outMu.Lock()
	defer s.outMu.Unlock()
	s.ended = true
	close(s.out)
}
