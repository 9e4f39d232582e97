package bourse_test

// This file has the examples of queue settings: order, limits, lifetime, retries and schedules. Their helpers are in example_test.go.

import (
	"context"
	"errors"
	"fmt"
	"os"
	"runtime"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/boursemq/bourse"
)

// The highest priority level is delivered first, and within a level the oldest message.
func ExampleQueue_priorities() {
	b := memory(bourse.Queue{Name: "jobs", Priorities: 10})
	defer b.Close()
	for i, p := range []uint8{0, 9, 5, 9} {
		check(b.Publish(ctx, bourse.Message{RoutingKey: "jobs", Priority: p, Body: fmt.Appendf(nil, "%d/%d", i, p)}))
	}
	show(b, "jobs")
	// Output: jobs: 1/9 3/9 2/5 0/0
}

// Every third delivery goes to a lower level, even while urgent messages are waiting. Aging bounds how long any message can be overtaken.
func ExampleFairness() {
	ctx := context.Background()
	b := memory(bourse.Queue{Name: "jobs", Priorities: 2, Fairness: bourse.Fairness{LowerOneIn: 3, Aging: time.Hour}})
	defer b.Close()
	for _, m := range []bourse.Message{
		{Body: []byte("report")}, {Body: []byte("backup")},
		{Body: []byte("urgent 1"), Priority: 1}, {Body: []byte("urgent 2"), Priority: 1}, {Body: []byte("urgent 3"), Priority: 1},
	} {
		m.RoutingKey = "jobs"
		check(b.Publish(ctx, m))
	}
	st := must(b.QueueStatsContext(ctx, "jobs"))
	fmt.Println(st.Levels[0].Ready, "low,", st.Levels[1].Ready, "high")
	show(b, "jobs")
	// Output:
	// 2 low, 3 high
	// jobs: urgent 1 urgent 2 report urgent 3 backup
}

// A rate limit applies to all consumers together. This one allows a hundred deliveries a day, in bursts of at most two.
func ExampleRate() {
	ctx := context.Background()
	clock := bourse.NewTestClock(time.Now())
	b, err := bourse.NewBroker(ctx, bourse.Options{InMemory: true, Clock: clock})
	check(err)
	defer b.Close()
	check(b.Declare(ctx, bourse.Queue{Name: "calls", Rate: bourse.Rate{Deliveries: 100, Per: 24 * time.Hour, Burst: 2}}))
	for i := range 5 {
		check(b.Publish(ctx, bourse.Message{RoutingKey: "calls", Body: fmt.Append(nil, "call ", i)}))
	}
	for {
		d, err := b.Get(ctx, "calls")
		if errors.Is(err, bourse.ErrHeldBack) {
			break
		}
		check(err)
		fmt.Println(string(d.Body))
		check(d.Ack())
	}
	st := must(b.QueueStatsContext(ctx, "calls"))
	fmt.Println("next in", st.HeldUntil.Sub(clock.Now()).Round(time.Minute))
	// Output:
	// call 0
	// call 1
	// next in 14m0s
}

// By default, a full queue refuses further messages with an error.
func ExampleRejectedError() {
	ctx := context.Background()
	b := memory(bourse.Queue{Name: "orders", MaxMessages: 2})
	defer b.Close()
	for i := range 3 {
		err := b.Publish(ctx, bourse.Message{RoutingKey: "orders", Body: []byte(fmt.Sprint("order ", i))})
		var rejected *bourse.RejectedError
		if errors.As(err, &rejected) {
			fmt.Println(rejected, "-", errors.Is(err, bourse.ErrQueueFull))
		}
	}
	show(b, "orders")
	// Output:
	// bourse: queue "orders": queue full - true
	// orders: order 0 order 1
}

// This queue keeps the newest messages, and sends the evicted ones to a dead-letter exchange.
func ExampleOverflow_dropHead() {
	ctx := context.Background()
	b := memory(
		bourse.Exchange{Name: "old", Kind: bourse.Fanout}, bourse.Queue{Name: "archive"}, bourse.Binding{Exchange: "old", Queue: "archive"},
		bourse.Queue{Name: "prices", MaxMessages: 1, Overflow: bourse.DropHead, DeadLetter: bourse.DeadLetter{Exchange: "old"}},
	)
	defer b.Close()
	for _, price := range []string{"10.1", "10.2"} {
		check(b.Publish(ctx, bourse.Message{RoutingKey: "prices", Body: []byte(price)}))
	}
	show(b, "prices")
	s, err := b.Subscribe(ctx, "archive", bourse.SubscribeOptions{})
	check(err)
	d, err := s.Next(ctx)
	check(err)
	fmt.Printf("archive: %s, %s in %s\n", d.Body, d.Deaths[0].Reason, d.Deaths[0].Queue)
	// Output:
	// prices: 10.2
	// archive: 10.1, maxlen in prices
}

// With Block, a publisher waits for room in the queue until its context ends.
func ExampleOverflow_block() {
	ctx := context.Background()
	b := memory(bourse.Queue{Name: "jobs", MaxMessages: 1, Overflow: bourse.Block})
	defer b.Close()
	job := bourse.Message{RoutingKey: "jobs", Body: []byte("job")}
	check(b.Publish(ctx, job))

	bounded, giveUp := context.WithCancel(ctx) // or context.WithTimeout
	go onceItWaits(b, "jobs", giveUp)
	err := b.Publish(bounded, job)
	fmt.Println(errors.Is(err, bourse.ErrQueueFull), errors.Is(err, context.Canceled))

	confirm := b.PublishAsync(ctx, job) // waits in the background
	d, err := b.Get(ctx, "jobs")
	check(err)
	check(d.AckSync(ctx)) // an unacked message takes no room, so the blocked message is stored by now
	fmt.Printf("%s, %v\n", d.Body, confirm.Wait(ctx))
	// Output:
	// true true
	// job, <nil>
}

// onceItWaits calls f when a publisher waits for room in the queue.
func onceItWaits(b *bourse.Broker, queue string, f func()) {
	for must(b.QueueStatsContext(ctx, queue)).Waiting == 0 {
		runtime.Gosched()
	}
	f()
}

// A reply queue is deleted after a period without a subscription, a Get or a Declare.
func ExampleQueue_expires() {
	ctx := context.Background()
	clock := bourse.NewTestClock(time.Now())
	b, err := bourse.NewBroker(ctx, bourse.Options{InMemory: true, Clock: clock})
	check(err)
	defer b.Close()
	check(b.Declare(ctx, bourse.Queue{Name: "replies", Expires: time.Minute}))
	check(b.Publish(ctx, bourse.Message{RoutingKey: "replies", Body: []byte("for nobody")}))
	clock.Advance(time.Hour)
	err = b.Publish(ctx, bourse.Message{RoutingKey: "replies", Mandatory: true})
	fmt.Println(errors.Is(err, bourse.ErrUnroutable))
	// Output:
	// true
}

// The queue with the updates for one browser is deleted when that browser's subscription ends.
func ExampleQueue_autoDelete() {
	ctx := context.Background()
	b := memory(bourse.Exchange{Name: "updates", Kind: bourse.Fanout})
	defer b.Close()
	check(b.Declare(ctx,
		bourse.Queue{Name: "browser.17", Transient: true, AutoDelete: true},
		bourse.Binding{Exchange: "updates", Queue: "browser.17"},
	))
	s, err := b.Subscribe(ctx, "browser.17", bourse.SubscribeOptions{AutoAck: true})
	check(err)
	check(b.Publish(ctx, bourse.Message{Exchange: "updates", Body: []byte("hello")}))
	d, err := s.Next(ctx)
	check(err)
	fmt.Println(string(d.Body))
	check(s.Close())
	there := slices.ContainsFunc(must(b.StatsContext(ctx)).Queues, func(q bourse.QueueStats) bool { return q.Name == "browser.17" })
	fmt.Println(there)
	// Output:
	// hello
	// false
}

// An exclusive queue belongs to the broker that declares it, and is deleted when that broker closes.
func ExampleQueue_exclusive() {
	ctx := context.Background()
	b := memory()
	defer b.Close()
	err := b.Declare(ctx, bourse.Queue{Name: "replies", Exclusive: true})
	fmt.Println(err)
	check(b.Declare(ctx, bourse.Queue{Name: "replies", Exclusive: true, Transient: true, AutoDelete: true}))
	check(b.Publish(ctx, bourse.Message{RoutingKey: "replies", Body: []byte("yes")}))
	show(b, "replies")
	// Output:
	// bourse: declare: Queue.Exclusive: is set, but the queue is not Transient: a durable queue would outlive its owner
	// replies: yes
}

// NoWait is the shortest TTL. This queue has no consumer, so the message expires at once and goes to the dead-letter exchange.
func ExampleMessage_ttl() {
	b := memory(
		bourse.Queue{Name: "quotes", DeadLetter: bourse.DeadLetter{Exchange: "missed"}},
		bourse.Exchange{Name: "missed", Kind: bourse.Fanout},
		bourse.Queue{Name: "report"},
		bourse.Binding{Exchange: "missed", Queue: "report"},
	)
	defer b.Close()
	ctx := context.Background()
	check(b.Publish(ctx, bourse.Message{RoutingKey: "quotes", TTL: bourse.NoWait, Body: []byte("101.5")}))
	s, err := b.Subscribe(ctx, "report", bourse.SubscribeOptions{})
	check(err)
	d, err := s.Next(ctx)
	check(err)
	fmt.Printf("%s died in %s: %s\n", d.Body, d.Deaths[0].Queue, d.Deaths[0].Reason)
	// Output: 101.5 died in quotes: expired
}

// The backoff doubles with each failure. The test clock skips the waiting.
func ExampleBackoff() {
	clock := bourse.NewTestClock(time.Now())
	b, err := bourse.NewBroker(ctx, bourse.Options{InMemory: true, Clock: clock})
	check(err)
	defer b.Close()
	check(b.Declare(ctx, bourse.Queue{Name: "jobs", Retry: bourse.Backoff{Min: time.Second, Max: 5 * time.Second}}))
	check(b.Publish(ctx, bourse.Message{RoutingKey: "jobs"}))
	for failures := 0; failures < 5; clock.Advance(time.Second) {
		if d, err := b.Get(ctx, "jobs"); err == nil { // else it waits
			fmt.Println(clock.Elapsed(), d.Failures)
			check(d.Nack())
			failures++
		}
	}
	// Output:
	// 0s 0
	// 1s 1
	// 3s 2
	// 7s 3
	// 12s 4
}

// A queue can list its backoff delays. The last delay repeats until Queue.MaxRetries is reached.
func ExampleBackoff_pauses() {
	clock := bourse.NewTestClock(time.Now())
	b, err := bourse.NewBroker(ctx, bourse.Options{InMemory: true, Clock: clock})
	check(err)
	defer b.Close()
	check(b.Declare(ctx, bourse.Queue{Name: "jobs", Retry: bourse.Backoff{
		Pauses: []time.Duration{time.Second, 10 * time.Second, 5 * time.Minute},
	}}))
	check(b.Publish(ctx, bourse.Message{RoutingKey: "jobs"}))
	for failures := 0; failures < 5; clock.Advance(time.Second) {
		if d, err := b.Get(ctx, "jobs"); err == nil { // else it waits
			fmt.Println(clock.Elapsed(), d.Failures)
			check(d.Nack())
			failures++
		}
	}
	// Output:
	// 0s 0
	// 1s 1
	// 11s 2
	// 5m11s 3
	// 10m11s 4
}

// With AtTail, a failed message is requeued behind the backlog instead of at its original position.
func ExampleBackoff_atTail() {
	ctx := context.Background()
	b := memory(bourse.Queue{Name: "jobs", Retry: bourse.Backoff{Min: time.Microsecond, AtTail: true}})
	defer b.Close()
	for _, body := range []string{"broken", "b", "c"} {
		check(b.Publish(ctx, bourse.Message{RoutingKey: "jobs", Body: []byte(body)}))
	}
	d, err := b.Get(ctx, "jobs")
	check(err)
	check(d.Nack())
	for range 3 {
		d, err := b.Get(ctx, "jobs")
		check(err)
		fmt.Println(string(d.Body), d.Failures)
		check(d.Ack())
	}
	// Output:
	// b 0
	// c 0
	// broken 1
}

// A handler can choose the backoff with RetryAfter, or skip the retries with Reject.
func ExampleRetryAfter() {
	b := memory(bourse.Queue{Name: "jobs"})
	defer b.Close()
	check(b.Publish(ctx, bourse.Message{RoutingKey: "jobs", Body: []byte("busy")}))
	check(b.Publish(ctx, bourse.Message{RoutingKey: "jobs", Body: []byte("bad")}))
	working, stop := context.WithCancel(ctx)
	check(b.Work(working, "jobs", func(_ context.Context, d *bourse.Delivery) error {
		if string(d.Body) == "busy" {
			return bourse.RetryAfter(errors.New("come back later"), time.Hour)
		}
		stop()
		return bourse.Reject(errors.New("never again"))
	}, bourse.WorkOptions{}))
	jobs := must(b.QueueStatsContext(ctx, "jobs"))
	fmt.Println(jobs.Delayed, "delayed,", jobs.Dead, "dead")
	// Output: 1 delayed, 1 dead
}

// NackAfter suits a failure that comes with a time to retry, as from a busy server. Other failures use the backoff of Queue.Retry.
func ExampleDelivery_NackAfter() {
	clock := bourse.NewTestClock(time.Now())
	b, err := bourse.NewBroker(ctx, bourse.Options{InMemory: true, Clock: clock})
	check(err)
	defer b.Close()
	check(b.Declare(ctx, bourse.Queue{Name: "calls", Retry: bourse.Backoff{Min: time.Second}}))
	check(b.Publish(ctx, bourse.Message{RoutingKey: "calls", Body: []byte("call Ada")}))
	for _, settle := range []func(*bourse.Delivery) error{
		func(d *bourse.Delivery) error { return d.NackAfter(20 * time.Minute) }, // "after lunch, please"
		(*bourse.Delivery).Nack, // no answer
		(*bourse.Delivery).Ack,
	} {
		d, err := b.Get(ctx, "calls")
		for ; errors.Is(err, bourse.ErrEmpty); d, err = b.Get(ctx, "calls") {
			clock.Advance(time.Second)
		}
		check(err)
		fmt.Printf("%s: %s, after %d failures\n", clock.Elapsed(), d.Body, d.Failures)
		check(settle(d))
	}
	// Output:
	// 0s: call Ada, after 0 failures
	// 20m0s: call Ada, after 1 failures
	// 20m1s: call Ada, after 2 failures
}

// With NoRetry, the first failure dead-letters the message. That suits jobs that a person must check before they run again.
func ExampleQueue_noRetry() {
	b := memory(
		bourse.Queue{Name: "payments", MaxRetries: bourse.NoRetry, DeadLetter: bourse.DeadLetter{Exchange: "doubts"}},
		bourse.Exchange{Name: "doubts", Kind: bourse.Fanout}, bourse.Queue{Name: "by hand"},
		bourse.Binding{Exchange: "doubts", Queue: "by hand"})
	defer b.Close()
	check(b.Publish(ctx, bourse.Message{RoutingKey: "payments", Body: []byte("100 to Ada")}))
	d, err := b.Get(ctx, "payments")
	check(err)
	check(d.Nack()) // the bank did not answer: it may have paid
	s, err := b.Subscribe(ctx, "by hand", bourse.SubscribeOptions{})
	check(err)
	d, err = s.Next(ctx)
	check(err)
	fmt.Printf("%s: %s after %d failure\n", d.Body, d.Deaths[0].Reason, d.Deaths[0].Failures)
	// Output: 100 to Ada: delivery_limit after 1 failure
}

// Release requeues a message without counting a failure, at once or after a delay. The message keeps its position.
func ExampleDelivery_Release() {
	clock := bourse.NewTestClock(time.Now())
	b, err := bourse.NewBroker(ctx, bourse.Options{InMemory: true, Clock: clock})
	check(err)
	defer b.Close()
	check(b.Declare(ctx, bourse.Queue{Name: "jobs"}))
	check(b.Publish(ctx, bourse.Message{RoutingKey: "jobs", Body: []byte("first")}))
	check(b.Publish(ctx, bourse.Message{RoutingKey: "jobs", Body: []byte("second")}))
	d, err := b.Get(ctx, "jobs")
	check(err)
	check(d.Release(10 * time.Minute))
	s, err := b.Subscribe(ctx, "jobs", bourse.SubscribeOptions{Prefetch: 2})
	check(err)
	for range 2 {
		d, err := s.Next(ctx)
		check(err)
		fmt.Printf("%s, failures %d, redelivered %t\n", d.Body, d.Failures, d.Redelivered())
		check(d.Ack())
		clock.Advance(10 * time.Minute)
	}
	// Output:
	// second, failures 0, redelivered false
	// first, failures 0, redelivered true
}

// Without a dead-letter exchange, dead letters go to ParkingQueue. They are never dropped.
func ExampleDelivery_Reject() {
	b := memory(bourse.Queue{Name: "jobs"})
	defer b.Close()
	check(b.Publish(ctx, bourse.Message{RoutingKey: "jobs", Body: []byte("?")}))
	d, err := b.Get(ctx, "jobs")
	check(err)
	check(d.Reject("not a job"))
	parked, err := b.Subscribe(ctx, bourse.ParkingQueue, bourse.SubscribeOptions{})
	check(err)
	d, err = parked.Next(ctx)
	check(err)
	fmt.Println(d.Deaths[0].Reason, "-", d.Deaths[0].Note)
	// Output: rejected - not a job
}

// A message that fails too often, or is rejected, goes to the dead-letter exchange together with its history.
func ExampleQueue_deadLetter() {
	b := memory(bourse.Exchange{Name: "dead"}, bourse.Queue{Name: "post-mortem"},
		bourse.Queue{Name: "jobs", MaxRetries: 2, DeadLetter: bourse.DeadLetter{Exchange: "dead"}},
		bourse.Binding{Exchange: "dead", Queue: "post-mortem", Key: "jobs"})
	defer b.Close()
	check(b.Publish(ctx, bourse.Message{RoutingKey: "jobs", Body: []byte("poison")}))
	dead, err := b.Subscribe(ctx, "post-mortem", bourse.SubscribeOptions{})
	check(err)
	working, stop := context.WithCancel(ctx)
	worked := make(chan error)
	go func() {
		worked <- b.Work(working, "jobs", func(_ context.Context, d *bourse.Delivery) error {
			fmt.Println("delivery", d.Deliveries, "after", d.Failures, "failures")
			return errors.New("cannot digest")
		}, bourse.WorkOptions{})
	}()
	d, err := dead.Next(ctx)
	check(err)
	for _, death := range d.Deaths {
		fmt.Printf("%s died in %s: %s, %s\n", d.Body, death.Queue, death.Reason, death.Note)
	}
	check(d.Ack())
	stop()
	check(<-worked)
	// Output:
	// delivery 1 after 0 failures
	// delivery 2 after 1 failures
	// delivery 3 after 2 failures
	// poison died in jobs: delivery_limit, cannot digest
}

// A RoutingKey without an Exchange names the dead-letter queue directly. Each dead letter records where it died, and why.
func ExampleDeadLetter() {
	b := memory(bourse.Queue{Name: "mail.dead"},
		bourse.Queue{Name: "mail", Retry: bourse.DefaultBackoff, DeadLetter: bourse.DeadLetter{RoutingKey: "mail.dead"}})
	defer b.Close()
	_, err := b.Enqueue(ctx, "mail", bourse.Message{Body: []byte("to nobody")})
	check(err)
	d, err := b.Get(ctx, "mail")
	check(err)
	check(d.Reject("no such address"))
	dead, err := b.Subscribe(ctx, "mail.dead", bourse.SubscribeOptions{})
	check(err)
	d, err = dead.Next(ctx)
	check(err)
	fmt.Printf("%s: died in %s, %s: %s\n", d.Body, d.Deaths[0].Queue, d.Deaths[0].Reason, d.Deaths[0].Note)
	check(d.Ack())
	// Output: to nobody: died in mail, rejected: no such address
}

// A schedule publishes periodically. CatchUp decides about the runs that were missed during downtime: here only the latest is published.
func ExampleSchedule() {
	dir, err := os.MkdirTemp("", "schedule")
	check(err)
	defer os.RemoveAll(dir)
	clock := bourse.NewTestClock(time.Date(2030, 1, 1, 0, 0, 0, 0, time.UTC))
	report := bourse.Schedule{
		Name: "report", Cron: "0 9 * * MON-FRI", TimeZone: "Europe/Berlin",
		Message: bourse.Message{RoutingKey: "reports", Body: []byte("write it")},
	}
	for range 2 {
		b, err := bourse.NewBroker(ctx, bourse.Options{Dir: dir, Clock: clock})
		check(err)
		check(b.Declare(ctx, bourse.Queue{Name: "reports"}, report))
		clock.Advance(48 * time.Hour)
		for {
			d, err := b.Get(ctx, "reports")
			if err != nil {
				break // bourse.ErrEmpty
			}
			fmt.Println(d.ID)
			check(d.AckSync(ctx))
		}
		fmt.Println("passed over:", must(b.StatsContext(ctx)).Schedules[0].Skipped)
		check(b.Close())
		clock.Advance(31 * 24 * time.Hour) // a month without a broker
	}
	// Output:
	// report@2030-01-01T08:00:00Z
	// report@2030-01-02T08:00:00Z
	// passed over: 0
	// report@2030-02-01T08:00:00Z
	// report@2030-02-04T08:00:00Z
	// passed over: 21
}

// A new release moves a job from three to four o'clock. Declare refuses because the schedule exists with other times, and Update changes
// it.
func ExampleBroker_Update_schedule() {
	clock := bourse.NewTestClock(time.Date(2030, 1, 1, 0, 0, 0, 0, time.UTC))
	b, err := bourse.NewBroker(ctx, bourse.Options{InMemory: true, Clock: clock})
	check(err)
	defer b.Close()
	nightly := bourse.Schedule{Name: "nightly", Cron: "0 3 * * *", Message: bourse.Message{RoutingKey: "jobs"}}
	check(b.Declare(ctx, bourse.Queue{Name: "jobs"}, nightly))
	clock.Advance(24 * time.Hour)

	nightly.Cron = "0 4 * * *"
	if err := b.Declare(ctx, nightly); errors.Is(err, bourse.ErrPrecondition) {
		check(b.Update(ctx, nightly))
	}
	clock.Advance(24 * time.Hour)
	for range 2 {
		d, err := b.Get(ctx, "jobs")
		check(err)
		fmt.Println(d.ID)
		check(d.Ack())
	}
	fmt.Println(must(b.StatsContext(ctx)).Schedules[0].Fired)
	// Output:
	// nightly@2030-01-01T03:00:00Z
	// nightly@2030-01-02T04:00:00Z
	// 2
}

// A delayed message is stored in its queue, but is not delivered before its time.
func ExampleMessage_delay() {
	b := memory(bourse.Queue{Name: "reminders"})
	defer b.Close()
	ctx := context.Background()
	check(b.Publish(ctx, bourse.Message{RoutingKey: "reminders", Delay: 24 * time.Hour, Body: []byte("renew")}))
	check(b.Publish(ctx, bourse.Message{RoutingKey: "reminders", Delay: time.Millisecond, Body: []byte("call back")}))
	s, err := b.Subscribe(ctx, "reminders", bourse.SubscribeOptions{})
	check(err)
	d, err := s.Next(ctx)
	check(err)
	fmt.Printf("%s\n", d.Body)
	q := must(b.QueueStatsContext(ctx, "reminders"))
	fmt.Println("delayed:", q.Delayed)
	// Output:
	// call back
	// delayed: 1
}

// A test advances the clock, and then checks the state of its messages.
func ExampleTestClock() {
	clock := bourse.NewTestClock(time.Date(2030, 1, 1, 0, 0, 0, 0, time.UTC))
	b, err := bourse.NewBroker(ctx, bourse.Options{InMemory: true, Clock: clock})
	check(err)
	defer b.Close()
	check(b.Declare(ctx, bourse.Queue{Name: "reminders"}))
	check(b.Publish(ctx, bourse.Message{RoutingKey: "reminders", Delay: 24 * time.Hour}))
	for range 3 {
		reminders := must(b.QueueStatsContext(ctx, "reminders"))
		fmt.Println(clock.Now().Format(time.DateTime), reminders.Ready)
		clock.Advance(12 * time.Hour)
	}
	// Output:
	// 2030-01-01 00:00:00 0
	// 2030-01-01 12:00:00 0
	// 2030-01-02 00:00:00 1
}

// In a testing/synctest bubble, an in-memory broker uses the bubble's fake time, which jumps to the next timer whenever all goroutines are
// blocked. A test of handlers and their backoff therefore takes no real time, and needs no Clock.
func Example_synctest() {
	t := new(testing.T) // a test has one: func TestReminder(t *testing.T)
	synctest.Test(t, func(t *testing.T) {
		b, err := bourse.NewBroker(t.Context(), bourse.Options{InMemory: true})
		check(err)
		defer b.Close() // in the bubble, which waits for all that was started in it
		check(b.Declare(t.Context(), bourse.Queue{Name: "reminders", Retry: bourse.Backoff{Min: time.Hour}}))
		check(b.Publish(t.Context(), bourse.Message{RoutingKey: "reminders", Delay: 24 * time.Hour}))

		start := time.Now()
		working, stop := context.WithCancel(t.Context())
		remind := func(_ context.Context, d *bourse.Delivery) error {
			fmt.Println("attempt", d.Failures+1, "after", time.Since(start))
			if d.Failures == 0 {
				return errors.New("the mail server is down")
			}
			stop()
			return nil
		}
		check(b.Work(working, "reminders", remind, bourse.WorkOptions{}))
	})
	fmt.Println("failed:", t.Failed())
	// Output:
	// attempt 1 after 24h0m0s
	// attempt 2 after 25h0m0s
	// failed: false
}
