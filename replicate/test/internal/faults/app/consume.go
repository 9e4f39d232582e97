package app

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/replicate/test/internal/faults/history"
)

// grace is short, since the long job never ends by itself.
const grace = 20 * time.Millisecond

func (a *app) startConsumers(ctx context.Context, slot int) {
	queues := append([]Queue{{Queue: bourse.Queue{Name: DeadLetters}}}, a.Plan.Queues...)
	if a.Plan.Streams {
		queues = append(queues, Queue{Queue: bourse.Queue{Name: jobs}, Work: true})
	}
	for _, q := range queues {
		switch {
		case q.Work:
			a.running.Go(func() { a.work(ctx, q) })
		case q.Shards > 0:
			for shard := range q.Shards {
				a.keepSubscribed(ctx, q, bourse.ShardName(q.Name, shard), false)
			}
		default:
			a.keepSubscribed(ctx, q, q.Name, false)
			if q.Slow && slot < 2 {
				a.keepSubscribed(ctx, q, q.Name, true)
			}
		}
	}
	a.running.Go(func() { a.drainBacklog(ctx) })
}

func (a *app) keepSubscribed(ctx context.Context, q Queue, name string, slow bool) {
	a.running.Go(func() {
		a.keepCalling(ctx, "a subscription to "+name, func() error { return a.subscribe(ctx, q, name, slow) })
	})
}

func (a *app) drainBacklog(ctx context.Context) {
	for a.modes.await(ctx, func(m Mode) bool { return m.Drain }) {
		draining, cancel := context.WithCancel(ctx)
		a.keepSubscribed(draining, Queue{Queue: bourse.Queue{Name: Backlog}}, Backlog, false)
		a.modes.await(ctx, func(m Mode) bool { return !m.Drain })
		cancel()
	}
}

// subscribe consumes until the subscription ends. A slow consumer holds each message for a while, so that faults find work under way.
func (a *app) subscribe(ctx context.Context, q Queue, name string, slow bool) error {
	consumer := int(a.consumers.Add(1))
	ends := func() { a.emit(history.Event{Kind: history.Unsubscribed, Queue: q.Name, Consumer: consumer}) }
	defer ends()
	prefetch := 64
	if slow {
		prefetch = 1
	}
	s, err := a.broker.Subscribe(ctx, name, bourse.SubscribeOptions{Prefetch: prefetch})
	if err != nil {
		return err
	}
	defer func() { _ = s.Close() }() // its error is that of the subscription
	for id := s.ID(); ; {
		batch, err := s.NextBatch(ctx, prefetch)
		if err != nil {
			return err
		}
		if s.ID() != id { // its node has lost its session, so the queue knows it as another consumer
			id = s.ID()
			ends()
			consumer = int(a.consumers.Add(1))
		}
		var events []history.Event
		for _, d := range batch {
			events = append(events, a.got(q.Name, d, consumer))
		}
		if slow && !sleep(ctx, time.Second) {
			return nil
		}
		a.settle(ctx, q, batch, events)
	}
}

// consumeEach passes the deliveries of a subscription to f, until either fails.
func (a *app) consumeEach(ctx context.Context, queue string, prefetch int, f func(*bourse.Delivery) error) error {
	s, err := a.broker.Subscribe(ctx, queue, bourse.SubscribeOptions{Prefetch: prefetch})
	if err != nil {
		return err
	}
	defer func() { _ = s.Close() }() // its error is that of the subscription
	for d, err := range s.All(ctx) {
		if err != nil {
			return err
		}
		if err := f(d); err != nil {
			return err
		}
	}
	return nil
}

// got reports a delivery, and returns the event.
func (a *app) got(queue string, d *bourse.Delivery, consumer int) history.Event {
	e := history.Event{Queue: queue, Name: a.nameOf(queue, d.Body), Consumer: consumer, Count: d.Deliveries, Failures: d.Failures}
	a.emitAs(history.Got, e)
	return e
}

func (a *app) emitAs(kind history.Kind, e history.Event) {
	e.Kind = kind
	a.emit(e)
}

var errPlanned = errors.New("as planned")

// plannedFailure returns the error that a handler returns for a delivery, and whether that is a rejection.
func plannedFailure(q Queue, e history.Event) (rejects bool, err error) {
	switch draw := draws(e.Name+q.Name).Uint64() % 16; {
	case !q.Fails:
		return false, nil
	case draw == 0:
		return true, bourse.Reject(errPlanned)
	case draw == 1 && q.MaxRetries >= 0, draw < 4 && e.Failures == 0:
		return false, errPlanned
	}
	return false, nil
}

// settle acks a batch, apart from its planned failures. The last ack waits until it is durable, and with it those before.
func (a *app) settle(ctx context.Context, q Queue, batch []*bourse.Delivery, events []history.Event) {
	var acks []int
	for i, d := range batch {
		rejects, failure := plannedFailure(q, events[i])
		switch {
		case rejects:
			a.emitAs(history.Fails, events[i])
			a.expect("Reject", d.Reject(failure.Error()))
		case failure != nil:
			a.emitAs(history.Fails, events[i])
			a.expect("Nack", d.Nack())
		default:
			acks = append(acks, i)
		}
	}
	done := true
	for n, i := range acks {
		a.emitAs(history.Acks, events[i]) // first, since the ack may take effect although this process never hears of it
		var err error
		if n < len(acks)-1 {
			err = batch[i].Ack()
		} else {
			err = batch[i].AckSync(ctx)
		}
		a.expect("an ack", err)
		done = done && err == nil // the subscription may go on, so the other deliveries need their acks too
	}
	if !done {
		return
	}
	for _, i := range acks {
		a.emitAs(history.Done, events[i])
	}
}

// work runs jobs. It subscribes again by itself, but fails if it begins while the broker is out of reach.
func (a *app) work(ctx context.Context, q Queue) {
	handle := func(_ context.Context, d *bourse.Delivery) error { return a.handle(ctx, q, d) }
	opts := bourse.WorkOptions{Concurrency: 4, Grace: grace}
	if draws(fmt.Sprint(a.Plan.Seed, q.Name)).Uint64()%2 == 0 { // four handlers would seldom be busy enough to look ahead
		opts.Concurrency = 1
		opts.AutoPrefetch = true
	} else if draws(fmt.Sprint(a.Plan.Seed, q.Name, "many")).Uint64()%2 == 0 {
		handle = a.handleMany(q)
	}
	a.keepCalling(ctx, "Work on "+q.Name, func() error { return a.broker.Work(ctx, q.Name, handle, opts) })
}

// handleMany is handle for calls of several jobs. A call returns its last error, which no other job must get.
func (a *app) handleMany(q Queue) bourse.Handler {
	kind := bourse.Kind[struct{}]{Name: q.Name, Codec: noArguments{}}
	return kind.HandleMany(bourse.Many{Size: 3, Wait: 5 * time.Millisecond}, func(ctx context.Context, all []bourse.Job[struct{}]) error {
		var last error
		for _, j := range all {
			if err := a.handle(ctx, q, j.Delivery); err != nil {
				j.Fail(err)
				last = err
			} else {
				j.Succeed()
			}
		}
		return last
	}).Handler
}

// noArguments is the codec of jobs whose handler reads the body itself.
type noArguments struct{}

func (noArguments) Encode(struct{}) ([]byte, error) { return nil, nil }

func (noArguments) Decode([]byte) (struct{}, error) { return struct{}{}, nil }

// handle ends a job in a way that follows from its name.
func (a *app) handle(ctx context.Context, q Queue, d *bourse.Delivery) error {
	e := a.got(q.Name, d, 0)
	if _, failure := plannedFailure(q, e); failure != nil {
		a.emitAs(history.Fails, e)
		return failure
	}
	a.emitAs(history.Acks, e)
	var err error
	switch way := draws(e.Name+"ack").Uint64() % 3; {
	case way == 0:
		return nil
	case way == 1 && q.Name == jobs:
		// The job is retried until it is acked, and it is acked only in this way. So its result is due from now on.
		a.emit(history.Event{Kind: history.Tried, Queue: results, Name: e.Name})
		a.emit(history.Event{Kind: history.Confirmed, Queue: results, Name: e.Name, Text: history.Unordered})
		err = d.AckAndPublish(ctx, bourse.Message{RoutingKey: results, Mandatory: true, Body: d.Body})
	default:
		err = d.AckSync(ctx)
	}
	if err != nil {
		a.expect("the ack of a job", err)
		return bourse.RetryAfter(err, retryPause)
	}
	a.emitAs(history.Done, e)
	return nil
}

// readKept reports the messages of the queues that nobody consumes.
func (a *app) readKept(ctx context.Context) error {
	for queue, shards := range a.Plan.unconsumed() {
		for shard := range max(shards, 1) {
			name := queue
			if shards > 0 {
				name = bourse.ShardName(queue, shard)
			}
			for m, err := range a.broker.Browse(ctx, name, bourse.BrowseOptions{}) {
				if err != nil {
					return err
				}
				a.emit(history.Event{Kind: history.Found, Queue: queue, Name: a.nameOf(queue, m.Body), Count: shard})
			}
		}
	}
	return nil
}
