package bourse_test

// This file has the examples of consuming: subscriptions, acks and workers. Their helpers are in example_test.go.

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/boursemq/bourse"
)

// With a subscription, you write the receive loop yourself. The prefetch limits the number of unacked deliveries.
func ExampleBroker_Subscribe() {
	b := memory(bourse.Queue{Name: "jobs"})
	defer b.Close()
	s, err := b.Subscribe(ctx, "jobs", bourse.SubscribeOptions{Prefetch: 10})
	check(err)
	defer s.Close()
	check(b.Publish(ctx, bourse.Message{RoutingKey: "jobs", Body: []byte("a"), Headers: map[string]any{"n": 1}}))
	d, err := s.Next(ctx)
	check(err)
	fmt.Printf("%d: %s, n=%v\n", d.Tag, d.Body, d.Headers["n"])
	check(d.Ack())
	fmt.Println(errors.Is(d.Ack(), bourse.ErrUnknownDelivery)) // a delivery is settled only once
	// Output:
	// 1: a, n=1
	// true
}

// A consumer can receive and ack many messages at once.
func ExampleSubscription_AckUpTo() {
	b := memory(bourse.Queue{Name: "jobs"})
	defer b.Close()
	check(b.PublishBatch(ctx, []bourse.Message{{RoutingKey: "jobs"}, {RoutingKey: "jobs"}, {RoutingKey: "jobs"}}))
	s, err := b.Subscribe(ctx, "jobs", bourse.SubscribeOptions{})
	check(err)
	batch, err := s.NextBatch(ctx, 100)
	check(err)
	fmt.Println(len(batch))
	check(s.AckUpTo(batch[1].Tag))
	check(s.Close()) // gives the third back
	jobs := must(b.QueueStatsContext(ctx, "jobs"))
	fmt.Println(jobs.Acked, jobs.Ready)
	// Output:
	// 3
	// 2 1
}

// All lets you receive messages in a range loop.
func ExampleSubscription_All() {
	b := memory(bourse.Queue{Name: "jobs"})
	defer b.Close()
	check(b.PublishBatch(ctx, []bourse.Message{{RoutingKey: "jobs", Body: []byte("a")}, {RoutingKey: "jobs", Body: []byte("b")}}))
	s, err := b.Subscribe(ctx, "jobs", bourse.SubscribeOptions{AutoAck: true})
	check(err)
	for d, err := range s.All(ctx) {
		check(err)
		fmt.Printf("%s\n", d.Body)
		if d.Tag == 2 {
			check(s.Close()) // ends the loop
		}
	}
	// Output:
	// a
	// b
}

// Get takes one message without a subscription.
func ExampleBroker_Get() {
	b := memory(bourse.Queue{Name: "jobs"})
	defer b.Close()
	check(b.Publish(ctx, bourse.Message{RoutingKey: "jobs", Body: []byte("a")}))
	d, err := b.Get(ctx, "jobs")
	check(err)
	fmt.Printf("%s\n", d.Body)
	check(d.Ack())
	_, err = b.Get(ctx, "jobs")
	fmt.Println(errors.Is(err, bourse.ErrEmpty))
	// Output:
	// a
	// true
}

// AckSync returns when the ack is durable, so no crash can cause a redelivery.
func ExampleDelivery_AckSync() {
	b := memory(bourse.Queue{Name: "jobs"})
	defer b.Close()
	check(b.Publish(ctx, bourse.Message{RoutingKey: "jobs"}))
	d, err := b.Get(ctx, "jobs")
	check(err)
	check(d.AckSync(ctx))
	jobs := must(b.QueueStatsContext(ctx, "jobs"))
	fmt.Println(jobs.Acked, jobs.Unacked)
	// Output: 1 0
}

// The subscription with the higher priority gets the messages as long as its prefetch has room. The standby subscription gets the rest.
func ExampleSubscribeOptions_priority() {
	ctx := context.Background()
	b := memory(bourse.Queue{Name: "jobs"})
	defer b.Close()
	spare, err := b.Subscribe(ctx, "jobs", bourse.SubscribeOptions{Priority: -1})
	check(err)
	main, err := b.Subscribe(ctx, "jobs", bourse.SubscribeOptions{Prefetch: 2})
	check(err)
	for _, body := range []string{"one", "two", "three"} {
		check(b.Publish(ctx, bourse.Message{RoutingKey: "jobs", Body: []byte(body)}))
	}
	for _, s := range []*bourse.Subscription{main, main, spare} {
		d, err := s.Next(ctx)
		check(err)
		fmt.Println(s == main, string(d.Body))
		check(d.Ack())
	}
	// Output:
	// true one
	// true two
	// false three
}

// Drain stops a consumer gracefully. The consumer gets no more deliveries and finishes those that it has. Its prefetched messages go to
// other consumers at once.
func ExampleSubscription_Drain() {
	b := memory(bourse.Queue{Name: "jobs"})
	defer b.Close()
	for _, job := range []string{"a", "b", "c"} {
		check(b.Publish(ctx, bourse.Message{RoutingKey: "jobs", Body: []byte(job)}))
	}
	sub, err := b.Subscribe(ctx, "jobs", bourse.SubscribeOptions{})
	check(err)
	begun, goOn := make(chan struct{}), make(chan struct{})
	go func() {
		for d, err := range sub.All(ctx) { // ends with Drain
			check(err)
			close(begun)
			<-goOn
			fmt.Printf("%s is done\n", d.Body)
			check(d.Ack())
		}
	}()
	<-begun
	drained := make(chan error)
	go func() {
		bounded, cancel := context.WithTimeout(ctx, time.Minute)
		defer cancel()
		drained <- sub.Drain(bounded)
	}()
	other, err := b.Subscribe(ctx, "jobs", bourse.SubscribeOptions{})
	check(err)
	d, err := other.Next(ctx)
	check(err)
	fmt.Printf("%s is with another\n", d.Body)
	close(goOn)
	check(<-drained)
	// Output:
	// b is with another
	// a is done
}

// A consumer that is busy and does not call Next can watch Done, to learn that its subscription has ended and its deliveries are requeued.
func ExampleSubscription_Done() {
	b := memory(bourse.Queue{Name: "jobs"})
	defer b.Close()
	check(b.Publish(ctx, bourse.Message{RoutingKey: "jobs", Body: []byte("a")}))
	sub, err := b.Subscribe(ctx, "jobs", bourse.SubscribeOptions{})
	check(err)
	d, err := sub.Next(ctx)
	check(err)
	check(b.Delete(ctx, bourse.Queue{Name: "jobs"})) // somebody does, elsewhere
	select {
	case <-sub.Done():
		fmt.Printf("%s is given up: %v\n", d.Body, sub.Err())
	case <-time.After(time.Minute):
		fmt.Printf("%s is done\n", d.Body)
	}
	// Output:
	// a is given up: bourse: queue gone
}

// ledger is a resource outside the broker. It remembers the highest epoch that has written to it.
type ledger struct{ epoch uint64 }

func (l *ledger) write(d *bourse.Delivery) {
	if d.Epoch() < l.epoch {
		fmt.Printf("%s: refused, its consumer was replaced\n", d.Body)
		return
	}
	l.epoch = d.Epoch()
	fmt.Printf("%s: written\n", d.Body)
}

// The epoch is a fencing token: a consumer that has been replaced, and does not know it yet, cannot overwrite the work of its successor.
func ExampleDelivery_Epoch() {
	b := memory(bourse.Queue{Name: "payments", SingleActiveConsumer: true})
	defer b.Close()
	for _, payment := range []string{"17", "18"} {
		check(b.Publish(ctx, bourse.Message{RoutingKey: "payments", Body: []byte(payment)}))
	}
	first, err := b.Subscribe(ctx, "payments", bourse.SubscribeOptions{Prefetch: 1})
	check(err)
	second, err := b.Subscribe(ctx, "payments", bourse.SubscribeOptions{Prefetch: 1})
	check(err)
	slow, err := first.Next(ctx)
	check(err)
	_, active := second.Active()
	fmt.Println("second is active:", active)

	check(first.Close()) // while a request of it is still under way
	_, active = second.Active()
	fmt.Println("second is active:", active)
	var outside ledger
	for range 2 {
		d, err := second.Next(ctx)
		check(err)
		outside.write(d)
		check(d.Ack())
	}
	outside.write(slow)
	// Output:
	// second is active: false
	// second is active: true
	// 17: written
	// 18: written
	// 17: refused, its consumer was replaced
}

// Handle decodes each body for a typed handler. A body that cannot be decoded is rejected, since every retry would fail too.
func ExampleHandle() {
	type order struct{ ID, Total int }
	b := memory(bourse.Queue{Name: "orders"})
	defer b.Close()
	codec := bourse.JSON[order]()
	body, err := codec.Encode(order{17, 40})
	check(err)
	check(b.Publish(ctx, bourse.Message{RoutingKey: "orders", Body: body}))
	working, stop := context.WithCancel(ctx)
	check(b.Work(working, "orders", bourse.Handle(codec, func(_ context.Context, o order, _ *bourse.Delivery) error {
		defer stop()
		fmt.Println("order", o.ID, "costs", o.Total)
		return nil
	}), bourse.WorkOptions{}))
	// Output: order 17 costs 40
}

// StartWork returns once it has subscribed, so a mistake such as a wrong queue name stops the program when it starts.
func ExampleBroker_StartWork() {
	b := memory(bourse.Queue{Name: "mail"})
	defer b.Close()
	working, stop := context.WithCancel(ctx)
	defer stop()
	send := func(_ context.Context, d *bourse.Delivery) error {
		fmt.Printf("%s is sent\n", d.Body)
		stop() // as a signal to the program would
		return nil
	}
	_, err := b.StartWork(working, "mial", send, bourse.WorkOptions{})
	fmt.Println("a typo is found:", errors.Is(err, bourse.ErrNotFound))

	worker, err := b.StartWork(working, "mail", send, bourse.WorkOptions{Concurrency: 4})
	check(err)
	check(b.Publish(ctx, bourse.Message{RoutingKey: "mail", Body: []byte("hello")}))
	check(worker.Wait(ctx))
	// Output:
	// a typo is found: true
	// hello is sent
}

// Concurrency is the number of handlers that run at once. Each has its own delivery, and must guard any state that it shares with the
// others.
func ExampleWorkOptions_concurrency() {
	b := memory(bourse.Queue{Name: "pages"})
	defer b.Close()
	for _, body := range []string{"one", "two", "three"} {
		check(b.Publish(ctx, bourse.Message{RoutingKey: "pages", Body: []byte(body)}))
	}
	working, stop := context.WithCancel(ctx)
	var met sync.WaitGroup
	met.Add(3)
	var done atomic.Int32
	check(b.Work(working, "pages", func(_ context.Context, d *bourse.Delivery) error {
		met.Done()
		met.Wait() // for the two others: one handler alone would stand here for ever
		if done.Add(1) == 3 {
			stop()
		}
		return nil
	}, bourse.WorkOptions{Concurrency: 3}))
	fmt.Println("three at once, and done:", done.Load())
	// Output: three at once, and done: 3
}

// With AutoExtend, a handler can run for hours although the ack deadline is short. A short deadline requeues the jobs of a lost process
// sooner.
func ExampleWorkOptions_autoExtend() {
	clock := bourse.NewTestClock(time.Now())
	b, err := bourse.NewBroker(ctx, bourse.Options{InMemory: true, Clock: clock})
	check(err)
	defer b.Close()
	check(b.Declare(ctx, bourse.Queue{Name: "films", AckDeadline: time.Minute}))
	check(b.Publish(ctx, bourse.Message{RoutingKey: "films", Body: []byte("cut it")}))
	stop, end := context.WithCancel(ctx)
	check(b.Work(stop, "films", func(ctx context.Context, d *bourse.Delivery) error {
		clock.Advance(3 * time.Hour) // a long job
		fmt.Printf("%s: delivery %d, its time is over: %v\n", d.Body, d.Deliveries, ctx.Err() != nil)
		end()
		return nil
	}, bourse.WorkOptions{AutoExtend: true, Timeout: 6 * time.Hour}))
	q := must(b.QueueStatsContext(context.Background(), "films"))
	fmt.Println("missed deadlines:", q.TimedOut)
	// Output:
	// cut it: delivery 1, its time is over: false
	// missed deadlines: 0
}

// A job that takes longer than expected extends its ack deadline. The new deadline counts from the call.
func ExampleDelivery_Extend() {
	clock := bourse.NewTestClock(time.Now())
	b, err := bourse.NewBroker(ctx, bourse.Options{InMemory: true, Clock: clock})
	check(err)
	defer b.Close()
	check(b.Declare(ctx, bourse.Queue{Name: "films", AckDeadline: time.Minute}))
	check(b.Publish(ctx, bourse.Message{RoutingKey: "films", Body: []byte("cut it")}))
	d, err := b.Get(ctx, "films")
	check(err)
	fmt.Println("left:", d.Deadline().Sub(clock.Now()))
	check(d.Extend(time.Hour))
	clock.Advance(50 * time.Minute)
	fmt.Println("left:", d.Deadline().Sub(clock.Now()))
	fmt.Println("its ack counts:", d.AckSync(ctx) == nil)
	// Output:
	// left: 1m0s
	// left: 10m0s
	// its ack counts: true
}

// When the context of a Work ends, running jobs have the Grace period to finish. Jobs that have not started wait for the next Work, and
// count no failure.
func ExampleWorkOptions_grace() {
	b := memory(bourse.Queue{Name: "jobs"})
	defer b.Close()
	check(b.Publish(ctx, bourse.Message{RoutingKey: "jobs", Body: []byte("a")}))
	check(b.Publish(ctx, bourse.Message{RoutingKey: "jobs", Body: []byte("b")}))
	working, stop := context.WithCancel(ctx)
	err := b.Work(working, "jobs", func(ctx context.Context, d *bourse.Delivery) error {
		stop() // as a signal to the program would, in the middle of the job
		fmt.Printf("%s goes on: %v\n", d.Body, ctx.Err() == nil)
		return nil
	}, bourse.WorkOptions{Grace: time.Minute})
	fmt.Println("all came to their end:", err == nil)
	show(b, "jobs")
	// Output:
	// a goes on: true
	// all came to their end: true
	// jobs: b
}

// A panic in a handler counts as a failure, like a returned error. The program and the other jobs continue, and the message is retried or
// dead-lettered.
func ExampleHandler_panic() {
	b := memory(bourse.Queue{Name: "jobs", MaxRetries: bourse.NoRetry})
	defer b.Close()
	check(b.Publish(ctx, bourse.Message{RoutingKey: "jobs", Body: []byte("bad")}))
	check(b.Publish(ctx, bourse.Message{RoutingKey: "jobs", Body: []byte("good")}))
	working, stop := context.WithCancel(ctx)
	check(b.Work(working, "jobs", func(_ context.Context, d *bourse.Delivery) error {
		if string(d.Body) == "bad" {
			panic("nobody thought of this")
		}
		fmt.Printf("%s is done\n", d.Body)
		stop()
		return nil
	}, bourse.WorkOptions{}))
	parked, err := b.Subscribe(ctx, bourse.ParkingQueue, bourse.SubscribeOptions{})
	check(err)
	d, err := parked.Next(ctx)
	check(err)
	what, _, _ := strings.Cut(d.Deaths[0].Note, " (") // the function, file and line follow
	fmt.Printf("%s is dead: %s\n", d.Body, what)
	// Output:
	// good is done
	// bad is dead: panic: nobody thought of this
}

// One call serves many jobs, and each job has its own outcome.
func ExampleKind_HandleMany() {
	b := memory(bourse.JobQueue("mail"))
	defer b.Close()
	mail := bourse.Kind[string]{Name: "mail", Queue: "mail"}
	_, err := mail.SubmitBatch(ctx, b, []string{"ann@example.com", "", "bob@example.com"})
	check(err)

	ctx, stop := context.WithCancel(ctx)
	onMail := mail.HandleMany(bourse.Many{Size: 3, Wait: time.Minute}, func(_ context.Context, jobs []bourse.Job[string]) error {
		defer stop()
		var to []string
		for _, job := range jobs {
			if job.Args == "" {
				job.Fail(bourse.Reject(errors.New("no address")))
				continue
			}
			to = append(to, job.Args)
		}
		fmt.Println("one request for", to)
		return nil // acks the jobs that have not failed
	})
	check(b.Work(ctx, "mail", bourse.Mux(onMail), bourse.WorkOptions{Concurrency: 3})) // Concurrency counts jobs
	s := must(b.QueueStatsContext(context.Background(), "mail"))
	fmt.Println(s.Acked, "acked")
	// Output:
	// one request for [ann@example.com bob@example.com]
	// 2 acked
}
