package bourse_test

// Goal: each concept has one runnable example that a reader can copy, and whose output is checked. Method: Go examples on an in-memory
// broker. Examples that depend on time use a test clock.

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"log"
	"os"
	"sync"
	"time"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/storage"
)

// ctx stands for the context of the program.
var ctx = context.Background()

// This is a job queue in one process. Options{Dir: "data"} would make it durable.
func Example() {
	ctx, stop := context.WithCancel(context.Background())
	b, err := bourse.NewBroker(ctx, bourse.Options{InMemory: true})
	if err != nil {
		log.Fatal(err)
	}
	defer b.Close()
	if err := b.Declare(ctx, bourse.JobQueue("hello")); err != nil {
		log.Fatal(err)
	}
	if _, err := b.Enqueue(ctx, "hello", bourse.Message{Body: []byte("world")}); err != nil {
		log.Fatal(err)
	}
	err = b.Work(ctx, "hello", func(_ context.Context, d *bourse.Delivery) error {
		fmt.Printf("hello %s\n", d.Body)
		stop()
		return nil // acks
	}, bourse.WorkOptions{})
	if err != nil {
		log.Fatal(err)
	}
	// Output: hello world
}

// A job fails during an outage, and succeeds at its third attempt. The test clock skips the backoff in between.
func ExampleJobQueue() {
	clock := bourse.NewTestClock(time.Date(2030, 1, 1, 0, 0, 0, 0, time.UTC))
	b, err := bourse.NewBroker(ctx, bourse.Options{InMemory: true, Clock: clock})
	check(err)
	defer b.Close()

	mail := bourse.JobQueue("mail")
	mail.Status = bourse.StatusMemory{Window: time.Hour} // any field can be changed
	check(b.Declare(ctx, mail))
	id, err := b.Enqueue(ctx, "mail", bourse.Message{Body: []byte("welcome")})
	check(err)

	send := func(_ context.Context, d *bourse.Delivery) error {
		if d.Failures < 2 {
			return errors.New("connection refused")
		}
		return nil
	}
	for range 3 {
		check(b.WorkOne(ctx, "mail", send, bourse.WorkOptions{}))
		status, err := b.Status(ctx, "mail", id)
		check(err)
		if status.State == bourse.JobDone {
			fmt.Println("done at attempt", status.Attempt)
			break
		}
		backoff := status.Due.Sub(clock.Now())
		fmt.Printf("%s; retry in about %v\n", status.LastError, backoff.Round(time.Second))
		clock.Advance(backoff)
	}
	// Output:
	// connection refused; retry in about 1s
	// connection refused; retry in about 2s
	// done at attempt 3
}

// memory opens an in-memory broker and declares ds. Most examples start with it.
func memory(ds ...bourse.Declaration) *bourse.Broker {
	b, err := bourse.NewBroker(context.Background(), bourse.Options{InMemory: true})
	if err == nil {
		err = b.Declare(context.Background(), ds...)
	}
	check(err)
	return b
}

// check ends the example if err is not nil.
func check(err error) {
	if err != nil {
		log.Fatal(err)
	}
}

// must returns the result of a call, after checking its error.
func must[T any](result T, err error) T {
	check(err)
	return result
}

// show prints and acks the ready messages of the queues.
func show(b *bourse.Broker, queues ...string) {
	for _, queue := range queues {
		fmt.Print(queue, ":")
		for {
			d, err := b.Get(context.Background(), queue)
			if errors.Is(err, bourse.ErrEmpty) {
				break
			}
			check(err)
			fmt.Printf(" %s", d.Body)
			check(d.Ack())
		}
		fmt.Println()
	}
}

// Declare is atomic and idempotent, so every program can declare what it needs when it starts.
func ExampleBroker_Declare() {
	b := memory()
	defer b.Close()
	topology := []bourse.Declaration{
		bourse.Exchange{Name: "orders", Kind: bourse.Topic},
		bourse.Queue{Name: "billing", Priorities: 10, MaxRetries: 5},
		bourse.Binding{Exchange: "orders", Queue: "billing", Key: "order.*.paid"},
	}
	check(b.Declare(ctx, topology...))
	check(b.Declare(ctx, topology...))

	err := b.Declare(ctx, bourse.Queue{Name: "billing", Priorities: 20, MaxRetries: 5})
	var different *bourse.PreconditionError
	if errors.As(err, &different) {
		for _, f := range different.Fields {
			fmt.Println(different.Object, f.Field, "is", f.Have, "and not", f.Want)
		}
	}
	fmt.Println(errors.Is(err, bourse.ErrPrecondition))
	// Output:
	// queue "billing" Priorities is 10 and not 20
	// true
}

// Delete removes declarations. DeleteIf does so only if its conditions hold, for example if the queue is empty.
func ExampleBroker_DeleteIf() {
	b := memory(bourse.Queue{Name: "jobs"})
	defer b.Close()
	check(b.Publish(ctx, bourse.Message{RoutingKey: "jobs"}))
	err := b.DeleteIf(ctx, bourse.DeleteOnly{IfEmpty: true, IfUnused: true}, bourse.Queue{Name: "jobs"})
	fmt.Println(err)
	check(b.Delete(ctx, bourse.Queue{Name: "jobs"}))
	// Output: bourse: delete: queue "jobs" holds 1 messages: not empty
}

// A direct exchange compares the routing key with the binding keys.
func ExampleDirect() {
	b := memory(bourse.Exchange{Name: "logs"}, bourse.Queue{Name: "errors"}, bourse.Queue{Name: "all"},
		bourse.Binding{Exchange: "logs", Queue: "errors", Key: "error"},
		bourse.Binding{Exchange: "logs", Queue: "all", Key: "error"},
		bourse.Binding{Exchange: "logs", Queue: "all", Key: "info"})
	defer b.Close()
	check(b.Publish(ctx, bourse.Message{Exchange: "logs", RoutingKey: "info", Body: []byte("started")}))
	check(b.Publish(ctx, bourse.Message{Exchange: "logs", RoutingKey: "error", Body: []byte("failed")}))
	show(b, "errors", "all")
	// Output:
	// errors: failed
	// all: started failed
}

// A fanout exchange gives every queue a copy. The body is stored once.
func ExampleFanout() {
	b := memory(bourse.Exchange{Name: "news", Kind: bourse.Fanout}, bourse.Queue{Name: "mail"}, bourse.Queue{Name: "sms"},
		bourse.Binding{Exchange: "news", Queue: "mail"}, bourse.Binding{Exchange: "news", Queue: "sms"})
	defer b.Close()
	check(b.Publish(ctx, bourse.Message{Exchange: "news", Body: []byte("hi")}))
	show(b, "mail", "sms")
	// Output:
	// mail: hi
	// sms: hi
}

// A topic exchange matches words between dots: * is one word, # is zero or more.
func ExampleTopic() {
	b := memory(bourse.Exchange{Name: "orders", Kind: bourse.Topic}, bourse.Queue{Name: "paid"}, bourse.Queue{Name: "europe"},
		bourse.Binding{Exchange: "orders", Queue: "paid", Key: "order.*.paid"},
		bourse.Binding{Exchange: "orders", Queue: "europe", Key: "order.eu.#"})
	defer b.Close()
	for _, key := range []string{"order.eu.paid", "order.us.paid", "order.eu", "order.eu.paid.late"} {
		check(b.Publish(ctx, bourse.Message{Exchange: "orders", RoutingKey: key, Body: []byte(key)}))
	}
	show(b, "paid", "europe")
	// Output:
	// paid: order.eu.paid order.us.paid
	// europe: order.eu.paid order.eu order.eu.paid.late
}

// A headers exchange compares headers by type and value.
func ExampleHeadersMatch() {
	b := memory(bourse.Exchange{Name: "files", Kind: bourse.HeadersMatch}, bourse.Queue{Name: "thumbnails"},
		bourse.Binding{Exchange: "files", Queue: "thumbnails", Headers: map[string]any{"x-match": "any", "type": "png", "wide": true}})
	defer b.Close()
	for name, headers := range map[string]map[string]any{"a": {"type": "png"}, "b": {"type": "pdf", "wide": "true"}} {
		check(b.Publish(ctx, bourse.Message{Exchange: "files", Headers: headers, Body: []byte(name)}))
	}
	show(b, "thumbnails")
	// Output: thumbnails: a
}

// A consistent-hash exchange always routes a key to the same queue, so messages with the same key stay in order.
func ExampleConsistentHash() {
	b := memory(bourse.Exchange{Name: "users", Kind: bourse.ConsistentHash}, bourse.Queue{Name: "shard-1"}, bourse.Queue{Name: "shard-2"},
		bourse.Binding{Exchange: "users", Queue: "shard-1"}, bourse.Binding{Exchange: "users", Queue: "shard-2", Weight: 3})
	defer b.Close()
	for range 3 {
		for _, user := range []string{"ann", "bob", "eve", "joe"} {
			check(b.Publish(ctx, bourse.Message{Exchange: "users", RoutingKey: user}))
		}
	}
	one := must(b.QueueStatsContext(ctx, "shard-1"))
	two := must(b.QueueStatsContext(ctx, "shard-2"))
	fmt.Println(one.Ready%3, two.Ready%3, one.Ready+two.Ready)
	// Output: 0 0 12
}

// The alternate exchange gets the messages that match no binding. Without one, a mandatory message is refused, and any other is dropped and
// counted.
func ExampleExchange_alternate() {
	b := memory(bourse.Exchange{Name: "known", Alternate: "rest"}, bourse.Exchange{Name: "rest", Kind: bourse.Fanout},
		bourse.Exchange{Name: "strict"}, bourse.Queue{Name: "unknown"}, bourse.Binding{Exchange: "rest", Queue: "unknown"})
	defer b.Close()
	check(b.Publish(ctx, bourse.Message{Exchange: "known", RoutingKey: "typo", Body: []byte("caught"), Mandatory: true}))
	show(b, "unknown")
	err := b.Publish(ctx, bourse.Message{Exchange: "strict", RoutingKey: "typo", Mandatory: true})
	fmt.Println(errors.Is(err, bourse.ErrUnroutable), err)
	check(b.Publish(ctx, bourse.Message{Exchange: "strict", RoutingKey: "typo"}))
	fmt.Println(must(b.StatsContext(ctx)).Unroutable)
	// Output:
	// unknown: caught
	// true bourse: publish to "strict" with key "typo": unroutable
	// 1
}

// Exchanges can be bound to exchanges. A queue that a message reaches by two paths gets one copy.
func ExampleBinding_destination() {
	b := memory(bourse.Exchange{Name: "in", Kind: bourse.Fanout}, bourse.Exchange{Name: "audit", Kind: bourse.Topic},
		bourse.Queue{Name: "log"},
		bourse.Binding{Exchange: "in", Destination: "audit"},
		bourse.Binding{Exchange: "in", Queue: "log"},
		bourse.Binding{Exchange: "audit", Queue: "log", Key: "#"})
	defer b.Close()
	check(b.Publish(ctx, bourse.Message{Exchange: "in", RoutingKey: "a.b", Body: []byte("once")}))
	show(b, "log")
	// Output: log: once
}

// PublishBatch waits once for all its messages, and reports the outcome of each.
func ExampleBroker_PublishBatch() {
	b := memory(bourse.Queue{Name: "jobs"})
	defer b.Close()
	err := b.PublishBatch(ctx, []bourse.Message{
		{RoutingKey: "jobs", Body: []byte("a")}, {Exchange: "typo", Body: []byte("b")}, {RoutingKey: "jobs", Body: []byte("c")},
	})
	var batch *bourse.BatchError
	if errors.As(err, &batch) {
		for i, err := range batch.Errs {
			fmt.Println(i, errors.Is(err, bourse.ErrNoExchange), err == nil)
		}
	}
	show(b, "jobs")
	// Output:
	// 0 false true
	// 1 true false
	// 2 false true
	// jobs: a c
}

// PublishAsync returns at once, and its Confirm reports when the message is durable.
func ExampleBroker_PublishAsync() {
	b := memory(bourse.Queue{Name: "jobs"})
	defer b.Close()
	var confirms []*bourse.Confirm
	for i := range 100 {
		confirms = append(confirms, b.PublishAsync(ctx, bourse.Message{RoutingKey: "jobs", ID: fmt.Sprint("job-", i)}))
	}
	for _, c := range confirms {
		check(c.Wait(ctx))
	}
	jobs := must(b.QueueStatsContext(ctx, "jobs"))
	fmt.Println(jobs.Ready)
	// Output: 100
}

// Enqueue returns an error if the queue does not exist, so a typo loses no job.
func ExampleBroker_Enqueue() {
	b := memory(bourse.JobQueue("mail"))
	defer b.Close()
	id, err := b.Enqueue(ctx, "mail", bourse.Message{ID: "welcome-17", Body: []byte("welcome")})
	fmt.Println(id, err)
	_, err = b.Enqueue(ctx, "mial", bourse.Message{Body: []byte("welcome")})
	fmt.Println(errors.Is(err, bourse.ErrNotFound), err)
	// Output:
	// welcome-17 <nil>
	// true bourse: enqueue: queue "mial": not found
}

// A publisher that stops waiting does not know whether its message is stored. If the queue has Dedup, publishing again with the same ID is
// correct in both cases.
func ExampleConfirm_Wait_unknownOutcome() {
	var hang sync.RWMutex // while it is locked, every fsync of this simulated disk hangs
	disk := &storage.FaultFS{FS: &storage.MemFS{}, Rule: func(op, _ string, _ int) error {
		if op == "sync" {
			hang.RLock()
			defer hang.RUnlock()
		}
		return nil
	}}
	engine, err := bourse.NewLocalEngine("data", bourse.LocalOptions{FS: disk})
	check(err)
	b, err := bourse.NewBroker(ctx, bourse.Options{Engine: engine})
	check(err)
	defer b.Close()
	check(b.Declare(ctx, bourse.Queue{Name: "orders", Dedup: bourse.Dedup{Window: time.Hour}}))
	order := bourse.Message{RoutingKey: "orders", ID: "order 17", Body: []byte("two tickets")}

	hang.Lock()
	bounded, cancel := context.WithTimeout(ctx, time.Millisecond)
	defer cancel()
	err = b.PublishAsync(ctx, order).Wait(bounded)
	fmt.Println("it may be stored, and may not:", errors.Is(err, bourse.ErrUnknownOutcome))
	hang.Unlock()

	check(b.Publish(ctx, order))
	show(b, "orders")
	// Output:
	// it may be stored, and may not: true
	// orders: two tickets
}

// An order and its bill are either both stored, or neither is.
func ExampleBroker_PublishAtomic() {
	b, err := bourse.NewBroker(ctx, bourse.Options{InMemory: true})
	check(err)
	defer b.Close()
	check(b.Declare(ctx, bourse.Queue{Name: "orders"}, bourse.Queue{Name: "bills"}))
	order, bill := bourse.Message{RoutingKey: "orders"}, bourse.Message{RoutingKey: "bill"}
	fmt.Println(b.PublishAtomic(ctx, []bourse.Message{order, bill}))
	bill.RoutingKey = "bills"
	fmt.Println(b.PublishAtomic(ctx, []bourse.Message{order, bill}))
	for _, q := range must(b.StatsContext(ctx)).Queues {
		fmt.Println(q.Name, q.Ready)
	}
	// Output:
	// bourse: publish 2 messages atomically: nothing is stored: message 1: exchange "", key "bill": queue "bill": not found
	// <nil>
	// bills 1
	// bourse.parked 0
	// orders 1
}

// A stage of a pipeline acks its input and publishes its result in one transaction.
func ExampleDelivery_AckAndPublish() {
	b, err := bourse.NewBroker(ctx, bourse.Options{InMemory: true})
	check(err)
	defer b.Close()
	check(b.Declare(ctx, bourse.Queue{Name: "texts"}, bourse.Queue{Name: "lengths"}))
	check(b.Publish(ctx, bourse.Message{RoutingKey: "texts", Body: []byte("hello")}))
	d, err := b.Get(ctx, "texts")
	check(err)
	check(d.AckAndPublish(ctx, bourse.Message{RoutingKey: "lengths", Body: fmt.Append(nil, len(d.Body))}))
	d, err = b.Get(ctx, "lengths")
	check(err)
	fmt.Println(string(d.Body))
	// Output: 5
}

// A job with several steps requeues itself for the next step, at once or with a delay. Each time it is acked and published again in one
// commit.
func ExampleDelivery_AckAndPublish_again() {
	b := memory(bourse.Queue{Name: "mail", Retry: bourse.DefaultBackoff, Dedup: bourse.Dedup{Window: time.Hour}})
	defer b.Close()
	_, err := b.Enqueue(ctx, "mail", bourse.Message{ID: "newsletter", Body: []byte("A to H")})
	check(err)
	s, err := b.Subscribe(ctx, "mail", bourse.SubscribeOptions{})
	check(err)
	for _, next := range []string{"I to P", "Q to Z"} {
		d, err := s.Next(ctx)
		check(err)
		fmt.Println(d.ID, string(d.Body))
		again := d.Message
		again.Body = []byte(next)
		again.Delay = time.Millisecond // or hours
		check(d.AckAndPublish(ctx, again))
	}
	d, err := s.Next(ctx)
	check(err)
	fmt.Println(d.ID, string(d.Body))
	check(d.Ack())
	// Output:
	// newsletter A to H
	// newsletter I to P
	// newsletter Q to Z
}

// With Dedup, a message that is published twice, after a timeout or a crash of its publisher, is stored once.
func ExampleDedup() {
	clock := bourse.NewTestClock(time.Now())
	b, err := bourse.NewBroker(ctx, bourse.Options{InMemory: true, Clock: clock})
	check(err)
	defer b.Close()
	check(b.Declare(ctx, bourse.Queue{Name: "payments", Dedup: bourse.Dedup{Window: time.Hour}}))
	m := bourse.Message{RoutingKey: "payments", ID: "order-17"}
	for range 3 {
		check(b.Publish(ctx, m))
	}
	s := must(b.QueueStatsContext(ctx, "payments"))
	fmt.Println(s.Ready, "ready,", s.Duplicates, "duplicates")
	clock.Advance(time.Hour)
	check(b.Publish(ctx, m))
	s = must(b.QueueStatsContext(ctx, "payments"))
	fmt.Println(s.Ready, "ready")
	// Output:
	// 1 ready, 2 duplicates
	// 2 ready
}

// A job that is enqueued again while it is waiting runs once, with the latest arguments.
func ExampleDedup_untilDone() {
	b, err := bourse.NewBroker(ctx, bourse.Options{InMemory: true})
	check(err)
	defer b.Close()
	check(b.Declare(ctx, bourse.Queue{Name: "index", Dedup: bourse.Dedup{UntilDone: true, OnDuplicate: bourse.ReplaceWaiting}}))
	ask := func(revision string) {
		check(b.Publish(ctx, bourse.Message{RoutingKey: "index", ID: "page-9", Body: []byte(revision)}))
	}
	ask("revision 1")
	ask("revision 2")
	d, err := b.Get(ctx, "index")
	check(err)
	fmt.Printf("%s\n", d.Body)
	check(d.AckSync(ctx))
	ask("revision 3")
	d, err = b.Get(ctx, "index")
	check(err)
	fmt.Printf("%s\n", d.Body)
	// Output:
	// revision 2
	// revision 3
}

// A payment is published twice, but the consumer charges once.
func ExampleInbox() {
	b, err := bourse.NewBroker(ctx, bourse.Options{InMemory: true})
	check(err)
	defer b.Close()
	check(b.Declare(ctx, bourse.Queue{Name: "payments", Inbox: bourse.InboxMemory{Window: 24 * time.Hour}}))
	for range 2 {
		check(b.Publish(ctx, bourse.Message{RoutingKey: "payments", ID: "order-17"}))
	}
	inbox, err := b.InboxContext(ctx, "payments")
	check(err)
	for range 2 {
		d, err := b.Get(ctx, "payments")
		check(err)
		seen, err := inbox.Seen(ctx, d)
		check(err)
		if seen {
			fmt.Println(d.ID, "was charged before")
			check(d.Ack())
			continue
		}
		fmt.Println("charge", d.ID)
		check(inbox.Done(ctx, d)) // recorded and acked, or neither
	}
	// Output:
	// charge order-17
	// order-17 was charged before
}

// Handle makes a handler skip the messages that it has already processed.
func ExampleInbox_Handle() {
	b, err := bourse.NewBroker(ctx, bourse.Options{InMemory: true})
	check(err)
	defer b.Close()
	check(b.Declare(ctx, bourse.Queue{Name: "payments", Inbox: bourse.InboxMemory{Window: 24 * time.Hour}}))
	for _, id := range []string{"order-17", "order-17", "order-18"} {
		check(b.Publish(ctx, bourse.Message{RoutingKey: "payments", ID: id}))
	}
	inbox, err := b.InboxContext(ctx, "payments")
	check(err)
	working, stop := context.WithCancel(ctx)
	charge := func(_ context.Context, d *bourse.Delivery) error {
		fmt.Println("charge", d.ID)
		if d.ID == "order-18" {
			stop()
		}
		return nil
	}
	check(b.Work(working, "payments", inbox.Handle(charge), bourse.WorkOptions{}))
	// Output:
	// charge order-17
	// charge order-18
}

// One durable queue has two kinds of messages: orders, which must not be lost, and position updates, which the next update makes obsolete.
// The updates are transient, and are never written to disk.
func ExampleMessage_transient() {
	ctx := context.Background()
	b, err := bourse.NewBroker(ctx, bourse.Options{InMemory: true})
	if err != nil {
		log.Fatal(err)
	}
	defer b.Close()
	if err := b.Declare(ctx, bourse.Queue{Name: "van-7"}); err != nil {
		log.Fatal(err)
	}
	written := must(b.StatsContext(ctx)).Storage.Records
	for _, body := range []string{"52.51 N", "52.52 N"} {
		if err := b.Publish(ctx, bourse.Message{RoutingKey: "van-7", Body: []byte(body), Transient: true}); err != nil {
			log.Fatal(err)
		}
	}
	fmt.Println("records:", must(b.StatsContext(ctx)).Storage.Records-written)
	if err := b.Publish(ctx, bourse.Message{RoutingKey: "van-7", Body: []byte("deliver order 1")}); err != nil {
		log.Fatal(err)
	}
	fmt.Println("records:", must(b.StatsContext(ctx)).Storage.Records-written)
	s, err := b.Subscribe(ctx, "van-7", bourse.SubscribeOptions{Prefetch: 2})
	if err != nil {
		log.Fatal(err)
	}
	for range 3 {
		d, err := s.Next(ctx)
		if err != nil {
			log.Fatal(err)
		}
		fmt.Printf("%s, in memory only: %v\n", d.Body, d.Transient)
		if err := d.Ack(); err != nil {
			log.Fatal(err)
		}
	}
	// Output:
	// records: 0
	// records: 1
	// 52.51 N, in memory only: true
	// 52.52 N, in memory only: true
	// deliver order 1, in memory only: false
}

// Compression saves disk space, and is transparent to consumers.
func ExampleCompression() {
	ctx := context.Background()
	body := bytes.Repeat([]byte(`{"city": "Lyon", "paid": true}`+"\n"), 10_000)
	for _, how := range []bourse.Compression{bourse.CompressAuto, bourse.CompressOff} {
		dir, err := os.MkdirTemp("", "bourse")
		check(err)
		b, err := bourse.NewBroker(ctx, bourse.Options{Dir: dir, Compression: how})
		check(err)
		check(b.Declare(ctx, bourse.Queue{Name: "reports"}))
		check(b.Publish(ctx, bourse.Message{RoutingKey: "reports", Body: body}))
		d, err := b.Get(ctx, "reports")
		check(err)
		fmt.Println("the same body:", bytes.Equal(d.Body, body), "- a tenth of its size is enough:",
			must(b.StatsContext(ctx)).Storage.Written < uint64(len(body)/10))
		check(b.Close())
		check(os.RemoveAll(dir))
	}
	// Output:
	// the same body: true - a tenth of its size is enough: true
	// the same body: true - a tenth of its size is enough: false
}

// The events of one order are processed one at a time and in order, while those of other orders run concurrently.
func ExampleMessage_group() {
	b, err := bourse.NewBroker(ctx, bourse.Options{InMemory: true})
	check(err)
	defer b.Close()
	check(b.Declare(ctx, bourse.Queue{Name: "orders"}))
	for _, event := range []string{"17 placed", "17 paid", "18 placed", "17 shipped"} {
		check(b.Publish(ctx, bourse.Message{RoutingKey: "orders", GroupID: event[:2], Body: []byte(event)}))
	}
	s, err := b.Subscribe(ctx, "orders", bourse.SubscribeOptions{Prefetch: 10})
	check(err)
	first, err := s.Next(ctx)
	check(err)
	fmt.Printf("%s\n", first.Body)
	other, err := s.Next(ctx)
	check(err)
	fmt.Printf("%s, while 17 waits\n", other.Body)
	check(first.Nack()) // it failed: again, before what follows it
	for range 3 {
		d, err := s.Next(ctx)
		check(err)
		fmt.Printf("%s\n", d.Body)
		check(d.Ack())
	}
	// Output:
	// 17 placed
	// 18 placed, while 17 waits
	// 17 placed
	// 17 paid
	// 17 shipped
}
