package bourse_test

// This file has the examples of operating a broker: inspection, changes, backup and repair. Their helpers are in example_test.go.

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"log"
	"os"
	"path/filepath"
	"runtime"
	"time"

	"github.com/boursemq/bourse"
)

// StatsContext returns a snapshot of all queues.
func ExampleBroker_StatsContext() {
	b := memory(bourse.Queue{Name: "jobs"}, bourse.Exchange{Name: "news"})
	defer b.Close()
	check(b.PublishBatch(ctx, []bourse.Message{{Exchange: "news"}, {Exchange: "news"}})) // to no queue
	check(b.Publish(ctx, bourse.Message{RoutingKey: "jobs"}))
	st := must(b.StatsContext(ctx))
	fmt.Println(st.Published, "published,", st.Unroutable, "unroutable")
	for _, q := range st.Queues {
		fmt.Println(q.Name, q.Ready, "ready,", q.Consumers, "consumers")
	}
	// Output:
	// 3 published, 2 unroutable
	// bourse.parked 0 ready, 0 consumers
	// jobs 1 ready, 0 consumers
}

// Shutdown lets handlers finish before it closes the broker.
func ExampleBroker_Shutdown() {
	b := memory(bourse.Queue{Name: "jobs"})
	check(b.Publish(ctx, bourse.Message{RoutingKey: "jobs"}))
	running, finish, worked := make(chan struct{}), make(chan struct{}), make(chan error)
	go func() {
		worked <- b.Work(ctx, "jobs", func(context.Context, *bourse.Delivery) error {
			close(running)
			<-finish // the last piece of work
			fmt.Println("finished")
			return nil
		}, bourse.WorkOptions{})
	}()
	<-running
	close(finish)
	check(b.Shutdown(ctx))
	check(<-worked)
	fmt.Println(errors.Is(b.Publish(ctx, bourse.Message{RoutingKey: "jobs"}), bourse.ErrClosed))
	// Output:
	// finished
	// true
}

// A paused queue accepts messages, but delivers none.
func ExampleBroker_Pause() {
	ctx := context.Background()
	b := memory(bourse.Queue{Name: "mail"})
	defer b.Close()
	check(b.Pause(ctx, "mail"))
	check(b.Publish(ctx, bourse.Message{RoutingKey: "mail", Body: []byte("hello")}))
	_, err := b.Get(ctx, "mail")
	fmt.Println(errors.Is(err, bourse.ErrHeldBack))
	check(b.Resume(ctx, "mail"))
	show(b, "mail")
	// Output:
	// true
	// mail: hello
}

// Purge removes the backlog. Unacked messages stay with their consumers, and can still be requeued.
func ExampleBroker_Purge() {
	b := memory(bourse.Queue{Name: "jobs"})
	defer b.Close()
	check(b.PublishBatch(ctx, []bourse.Message{
		{RoutingKey: "jobs", Body: []byte("a")}, {RoutingKey: "jobs", Body: []byte("b")}, {RoutingKey: "jobs", Body: []byte("c")},
	}))
	d, err := b.Get(ctx, "jobs")
	check(err)
	n, err := b.Purge(ctx, "jobs")
	check(err)
	fmt.Println("removed:", n)
	check(d.Release(0))
	show(b, "jobs")
	// Output:
	// removed: 2
	// jobs: a
}

// Update changes a queue while it is in use. Its messages stay, and the new settings apply to them.
func ExampleBroker_Update() {
	b, err := bourse.NewBroker(ctx, bourse.Options{InMemory: true})
	check(err)
	defer b.Close()
	mail := bourse.Queue{Name: "mail", MaxRetries: 3}
	check(b.Declare(ctx, mail))
	check(b.Publish(ctx, bourse.Message{RoutingKey: "mail", Body: []byte("hello")}))

	mail.MaxRetries = 10
	mail.Priorities = 5
	fmt.Println(b.Declare(ctx, mail))
	check(b.Update(ctx, mail))
	fmt.Println(b.Declare(ctx, mail))

	d, err := b.Get(ctx, "mail")
	check(err)
	fmt.Println(string(d.Body))
	// Output:
	// bourse: declare: queue "mail" exists with other settings: Priorities is 1, declared 5, MaxRetries is 3, declared 10; use Reconcile
	// <nil>
	// hello
}

// Browse lists the messages of a queue without consuming them.
func ExampleBroker_Browse() {
	b, err := bourse.NewBroker(ctx, bourse.Options{InMemory: true})
	check(err)
	defer b.Close()
	check(b.Declare(ctx, bourse.Queue{Name: "mail", Priorities: 2}))
	check(b.Publish(ctx, bourse.Message{RoutingKey: "mail", Body: []byte("first")}))
	check(b.Publish(ctx, bourse.Message{RoutingKey: "mail", Body: []byte("tomorrow"), Delay: 24 * time.Hour}))
	check(b.Publish(ctx, bourse.Message{RoutingKey: "mail", Body: []byte("urgent"), Priority: 1}))
	_, err = b.Get(ctx, "mail")
	check(err)
	for m, err := range b.Browse(ctx, "mail", bourse.BrowseOptions{}) {
		check(err)
		fmt.Printf("%d %s: %s, delivered %d times\n", m.Seq, m.State, m.Body, m.Deliveries)
	}
	// Output:
	// 1 ready: first, delivered 0 times
	// 2 delayed: tomorrow, delivered 0 times
	// 3 unacked: urgent, delivered 1 times
}

// A waiting message can be edited, promoted or cancelled. Browse and Job return the Locator that identifies it.
func ExampleBroker_Job() {
	b, err := bourse.NewBroker(ctx, bourse.Options{InMemory: true})
	check(err)
	defer b.Close()
	check(b.Declare(ctx, bourse.Queue{Name: "jobs", Priorities: 10}))
	for _, id := range []string{"a", "b", "c"} {
		check(b.Publish(ctx, bourse.Message{RoutingKey: "jobs", ID: id, Body: []byte("job " + id), Delay: time.Hour}))
	}
	a, err := b.Job(ctx, "jobs", "a")
	check(err)
	check(b.Cancel(ctx, a.Locator))
	m, err := b.Job(ctx, "jobs", "c")
	check(err)
	check(b.SetPriority(ctx, m.Locator, 9))
	check(b.Promote(ctx, m.Locator)) // now, not in an hour
	check(b.Edit(ctx, m.Locator, func(m *bourse.Message) error {
		m.Body = append(m.Body, ", carefully"...)
		return nil
	}))
	for m, err := range b.Browse(ctx, "jobs", bourse.BrowseOptions{}) {
		check(err)
		fmt.Printf("%s %s at level %d\n", m.State, m.Body, m.Level)
	}
	fmt.Println(errors.Is(b.Cancel(ctx, a.Locator), bourse.ErrNotFound))
	// Output:
	// ready job c, carefully at level 9
	// delayed job b at level 0
	// true
}

// Once the cause of the failures is fixed, Replay moves the dead letters back to the queue where they died.
func ExampleBroker_Replay() {
	b, err := bourse.NewBroker(ctx, bourse.Options{InMemory: true})
	check(err)
	defer b.Close()
	check(b.Declare(ctx, bourse.Queue{Name: "mail"}))
	for _, id := range []string{"a", "b", "c"} {
		check(b.Publish(ctx, bourse.Message{RoutingKey: "mail", ID: id}))
		d, err := b.Get(ctx, "mail")
		check(err)
		check(d.Reject("no such address"))
	}
	parked, err := b.Subscribe(ctx, bourse.ParkingQueue, bourse.SubscribeOptions{})
	check(err)
	for range 3 { // all have arrived there
		_, err := parked.Next(ctx)
		check(err)
	}
	check(parked.Close()) // they wait again
	done, err := b.Replay(ctx, bourse.ParkingQueue, bourse.ReplayOptions{
		Filter: func(m *bourse.Browsed) bool { return m.Deaths[0].Queue == "mail" && m.ID != "b" },
		Rate:   1000, // a second
	})
	check(err)
	fmt.Println("moved", done.Moved, "failed", done.Failed)
	for m, err := range b.Browse(ctx, "mail", bourse.BrowseOptions{}) {
		check(err)
		fmt.Println(m.ID, m.State, "failures", m.Failures, "died before:", m.Deaths[0].Note)
	}
	// Output:
	// moved 2 failed 0
	// a ready failures 0 died before: no such address
	// c ready failures 0 died before: no such address
}

// Backup copies a running broker, and Restore creates a data directory from the copy.
func ExampleBroker_Backup() {
	b := memory(bourse.Queue{Name: "jobs"})
	defer b.Close()
	check(b.Publish(ctx, bourse.Message{RoutingKey: "jobs", Body: []byte("before")}))
	var backup bytes.Buffer // a file, in life
	check(b.Backup(ctx, &backup))
	check(b.Publish(ctx, bourse.Message{RoutingKey: "jobs", Body: []byte("after")}))

	temp, err := os.MkdirTemp("", "bourse")
	check(err)
	defer os.RemoveAll(temp)
	dir := filepath.Join(temp, "data")
	check(bourse.Restore(dir, &backup))
	again, err := bourse.NewBroker(ctx, bourse.Options{Dir: dir})
	check(err)
	defer again.Close()
	d, err := again.Get(ctx, "jobs")
	check(err)
	_, err = again.Get(ctx, "jobs")
	fmt.Printf("%s, %v\n", d.Body, err)
	// Output:
	// before, bourse: get from "jobs": queue is empty
}

// Compact shrinks a directory to little more than the size of its backlog, for example before you archive it.
func ExampleBroker_Compact() {
	dir, err := os.MkdirTemp("", "bourse")
	check(err)
	defer os.RemoveAll(dir)
	b, err := bourse.NewBroker(ctx, bourse.Options{Dir: dir})
	check(err)
	check(b.Declare(ctx, bourse.Queue{Name: "jobs"}))
	check(b.Publish(ctx, bourse.Message{RoutingKey: "jobs", Body: []byte("the last one")}))
	check(b.Compact(ctx))
	check(b.Close())

	files, err := os.ReadDir(dir)
	check(err)
	size := int64(0)
	for _, f := range files {
		info, err := f.Info()
		check(err)
		size += info.Size()
	}
	fmt.Println("less than 4 KiB:", size < 4<<10)
	// Output:
	// less than 4 KiB: true
}

// This program repairs a corrupt directory, reports the lost messages, and continues without them.
func ExampleRepair() {
	dir := corruptDir()
	defer os.RemoveAll(dir)
	b, err := bourse.NewBroker(ctx, bourse.Options{Dir: dir})
	if errors.Is(err, bourse.ErrStorage) { // no backup is newer than what is left here
		report := must(bourse.Repair(ctx, dir))
		for _, loss := range report.Losses {
			fmt.Printf("lost: %s of %s\n", loss.ID, loss.Queue)
		}
		fmt.Printf("%d messages are whole, the old files are in %s\n", report.Messages, filepath.Base(report.Kept))
		b, err = bourse.NewBroker(ctx, bourse.Options{Dir: dir})
	}
	check(err)
	check(b.Close())
	// Output:
	// lost: mail 2 of jobs
	// 2 messages are whole, the old files are in damaged-1
}

// corruptDir returns the directory of a killed process, in which the body of one message is corrupt.
func corruptDir() string {
	of, err := os.MkdirTemp("", "bourse")
	check(err)
	defer os.RemoveAll(of)
	b, err := bourse.NewBroker(ctx, bourse.Options{Dir: of})
	check(err)
	defer b.Close()
	check(b.Declare(ctx, bourse.Queue{Name: "jobs"}))
	for i := range 3 {
		check(b.Publish(ctx, bourse.Message{RoutingKey: "jobs", ID: fmt.Sprint("mail ", i+1), Body: fmt.Append(nil, "body ", i+1)}))
	}
	dir, err := os.MkdirTemp("", "bourse")
	check(err)
	files, err := os.ReadDir(of)
	check(err)
	for _, file := range files {
		content, err := os.ReadFile(filepath.Join(of, file.Name()))
		if errors.Is(err, fs.ErrNotExist) {
			continue // the broker is at work, and this was temporary
		}
		check(err)
		check(os.WriteFile(filepath.Join(dir, file.Name()), bytes.Replace(content, []byte("body 2"), []byte("BODY 2"), 1), 0o600))
	}
	return dir
}

// While free space is below MinFreeDisk, publishes fail but the backlog can still be consumed.
func ExampleOptions_minFreeDisk() {
	ctx := context.Background()
	dir, err := os.MkdirTemp("", "bourse")
	if err != nil {
		log.Fatal(err)
	}
	defer func() { _ = os.RemoveAll(dir) }()
	open := func(minFree int64) *bourse.Broker {
		b, err := bourse.NewBroker(ctx, bourse.Options{Dir: dir, MinFreeDisk: minFree})
		if err != nil {
			log.Fatal(err)
		}
		return b
	}

	b := open(0) // the default, 64 MiB
	fmt.Println(b.Declare(ctx, bourse.Queue{Name: "jobs"}))
	fmt.Println(b.Publish(ctx, bourse.Message{RoutingKey: "jobs", Body: []byte("one")}))
	fmt.Println(b.Close())

	b = open(1 << 60) // no disk has so much
	fmt.Println(errors.Is(b.Publish(ctx, bourse.Message{RoutingKey: "jobs"}), bourse.ErrDiskFull),
		must(b.StatsContext(ctx)).Storage.DiskLow)
	d, err := b.Get(ctx, "jobs")
	if err != nil {
		log.Fatal(err)
	}
	fmt.Println(string(d.Body), d.AckSync(ctx))
	fmt.Println(b.Close())
	// Output:
	// <nil>
	// <nil>
	// <nil>
	// true true
	// one <nil>
	// <nil>
}

// At the memory limit the broker applies backpressure: publishers wait until consumers have caught up.
func ExampleOptions_memoryLimit() {
	ctx := context.Background()
	b, err := bourse.NewBroker(ctx, bourse.Options{InMemory: true, MemoryLimit: 8 << 20})
	if err != nil {
		log.Fatal(err)
	}
	defer func() { _ = b.Close() }()
	if err := b.Declare(ctx, bourse.Queue{Name: "frames"}); err != nil {
		log.Fatal(err)
	}
	frame := bourse.Message{RoutingKey: "frames", Body: make([]byte, 1<<20)}
	for range 6 {
		if err := b.Publish(ctx, frame); err != nil {
			log.Fatal(err)
		}
	}
	impatient, giveUp := context.WithCancel(ctx)
	published := make(chan error)
	go func() { published <- b.Publish(impatient, frame) }()
	for must(b.StatsContext(ctx)).Memory.Waiters == 0 {
		runtime.Gosched()
	}
	giveUp()
	err = <-published
	fmt.Println("no room:", errors.Is(err, bourse.ErrMemoryFull), errors.Is(err, context.Canceled))

	d, err := b.Get(ctx, "frames")
	if err != nil {
		log.Fatal(err)
	}
	go func() { published <- b.Publish(ctx, frame) }() // waits for the ack, at most
	if err := d.Ack(); err != nil {
		log.Fatal(err)
	}
	fmt.Println("room again:", <-published == nil)
	// Output:
	// no room: true true
	// room again: true
}
