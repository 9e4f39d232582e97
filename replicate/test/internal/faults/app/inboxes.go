package app

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"sync/atomic"
	"time"

	amqp091 "github.com/rabbitmq/amqp091-go"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/replicate/test/internal/faults/history"
)

// The exclusive queues of a process: one for broadcasts, one for replies and notices, and that of an AMQP client.

const amqpInbox, replyInbox = "amqp-inbox", "replies"

// Inboxes returns the number of the exclusive queues that the process with a slot reads while all is well.
func (p *Plan) Inboxes(slot int) int {
	if p.hasAMQPInbox(slot) {
		return 3
	}
	return 2
}

// IsInbox reports whether a queue is one of those exclusive queues.
func IsInbox(queue string) bool {
	return strings.HasPrefix(queue, Broadcast+".") || strings.HasPrefix(queue, replyInbox+".") || strings.HasPrefix(queue, amqpInbox)
}

func (p *Plan) hasAMQPInbox(slot int) bool { return p.AMQPInbox && slot == 0 }

// startInboxes returns where the name of the current reply queue is. It is nil while there is none.
func (a *app) startInboxes(ctx context.Context, slot int) *atomic.Pointer[string] {
	// This is the queue of "Broadcast to all instances" in docs/reference/queues.md.
	broadcasts := bourse.Queue{
		Name: Broadcast, Transient: true, Exclusive: true, AutoDelete: true, MaxMessages: 10_000, Overflow: bourse.DropHead,
		MaxRetries: bourse.NoRetry, DeadLetter: bourse.DeadLetter{Discard: true},
	}
	a.keepListening(ctx, broadcasts, Broadcast, func(queue string) error {
		handle := func(_ context.Context, d *bourse.Delivery) error {
			a.hear(queue, d.Body, d.Deliveries)
			return nil
		}
		return a.broker.Work(ctx, queue, handle, bourse.WorkOptions{Concurrency: 1}) // a second handler would hide the order
	})

	current := new(atomic.Pointer[string])
	replies := lasting(replyInbox, "")
	replies.Transient = true
	replies.Exclusive = true
	replies.AutoDelete = true
	replies.DeadLetter.RoutingKey = Archive
	a.keepListening(ctx, replies, Notices, func(queue string) error {
		current.Store(&queue)
		defer current.Store(nil)
		return a.readReplies(ctx, queue)
	})

	if a.Plan.hasAMQPInbox(slot) {
		a.running.Go(func() { a.listenByAMQP(ctx) })
	}
	return current
}

// keepListening runs the loop of the manual: it reads a queue of its own, and declares a new one when that is lost.
func (a *app) keepListening(ctx context.Context, queue bourse.Queue, exchange string, read func(queue string) error) {
	prefix := queue.Name
	a.running.Go(func() {
		for turn := 0; ctx.Err() == nil; turn++ {
			queue.Name = fmt.Sprint(prefix, ".", a.Process, ".", turn)
			err := a.broker.Declare(ctx, queue, bourse.Binding{Exchange: exchange, Queue: queue.Name})
			if err == nil {
				a.emit(history.Event{Kind: history.Listens, Queue: queue.Name, Name: exchange})
				err = read(queue.Name)
				a.emit(history.Event{Kind: history.Deaf, Queue: queue.Name, Count: a.byClient(), Text: errorText(err)})
			}
			if err == nil || errors.Is(err, bourse.ErrClosed) {
				a.judgeLoopEnd(ctx, queue.Name, err)
				return
			}
			moved := a.Role == Client && errors.Is(err, bourse.ErrLocked) // the queue belongs to the session of its last server
			if !moved && !errors.Is(err, bourse.ErrQueueGone) && !errors.Is(err, bourse.ErrNotFound) {
				a.expect("the loop on "+queue.Name, err)
			}
			sleep(ctx, time.Second)
		}
	})
}

func (a *app) hear(queue string, body []byte, deliveries int) (name string) {
	name = a.postedName(queue, body)
	a.emit(history.Event{Kind: history.Heard, Queue: queue, Name: name, Count: deliveries})
	return name
}

func (a *app) readReplies(ctx context.Context, queue string) error {
	return a.consumeEach(ctx, queue, DefaultPrefetch, func(d *bourse.Delivery) error {
		name := a.hear(queue, d.Body, d.Deliveries)
		if began, err := time.Parse(time.RFC3339Nano, fmt.Sprint(d.Headers[sentHeader])); err == nil {
			a.emit(history.Event{Kind: history.Served, Name: requests, At: began})
		}
		if IsOfStream(name, rejected) {
			return d.Reject(errPlanned.Error())
		}
		return d.Ack()
	})
}

func (a *app) listenByAMQP(ctx context.Context) {
	c := &amqpClient{app: a, next: a.Process}
	for turn := 0; c.connect(ctx); turn++ {
		c.listen(fmt.Sprint(amqpInbox, ".", a.Process, ".", turn))
		c.close()
		sleep(ctx, retryPause)
	}
}

// listen reads the broadcasts from an exclusive queue, until the queue or the connection ends.
func (c *amqpClient) listen(queue string) {
	if _, err := c.channel.QueueDeclare(queue, false, true, true, false, nil); err != nil {
		return
	}
	if err := c.channel.QueueBind(queue, "", Broadcast, false, nil); err != nil {
		return
	}
	closed := c.channel.NotifyClose(make(chan *amqp091.Error, 1))
	deliveries, err := c.channel.Consume(queue, "", true, false, false, false, nil)
	if err != nil {
		return
	}
	c.app.emit(history.Event{Kind: history.Listens, Queue: queue, Name: Broadcast})
	for d := range deliveries {
		c.app.hear(queue, d.Body, 1)
	}
	why := "the server has cancelled the consumer"
	if len(closed) > 0 {
		why = fmt.Sprint(<-closed)
	}
	c.app.emit(history.Event{Kind: history.Deaf, Queue: queue, Count: history.ByClient, To: peerOf(c.socket).Addr(), Text: why})
}
