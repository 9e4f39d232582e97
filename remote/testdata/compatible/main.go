// Command compatible is the server and the client of `.ci/compatible clients`. It is built with another commit and with this one, so
// it uses only the API of both.
//
//	compatible serve DIR       serves a broker until its input ends, and prints its address
//	compatible call ADDRESS    makes the usual calls, and prints every field of their results
package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log"
	"net"
	"os"
	"reflect"
	"time"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/flow"
	"github.com/boursemq/bourse/remote"
)

const secret = "0123456789abcdefghijklmnopqrstuvwxyzABCDEFGH"

func main() {
	ctx, cancel := context.WithTimeout(context.Background(), 5*time.Minute)
	defer cancel()
	if os.Args[1] == "serve" {
		serve(ctx, os.Args[2])
		return
	}
	token := must(remote.NewToken(secret, "client"))
	b := must(remote.Dial(ctx, os.Args[2], remote.Options{Token: token}))
	declare(ctx, b)
	route(ctx, b)
	work(ctx, b)
	deadLetter(ctx, b)
	runFlow(ctx, b)
	check(b.Shutdown(ctx))
}

func check(err error) {
	if err != nil {
		log.Panic(err)
	}
}

func must[T any](v T, err error) T {
	check(err)
	return v
}

func serve(ctx context.Context, dir string) {
	b := must(bourse.NewBroker(ctx, bourse.Options{Dir: dir}))
	server := must(remote.NewServer(b, remote.ServerOptions{Secret: secret}))
	listener := must(net.Listen("tcp", "127.0.0.1:0"))
	// Closing the broker ends this goroutine.
	go server.Serve(listener)
	fmt.Println(listener.Addr())
	must(io.Copy(io.Discard, os.Stdin))
	check(b.Close())
}

// show prints a line for each field of v that is set. Of a time it prints only that it is set, since its value differs between runs.
func show(name string, v any) {
	value := reflect.Indirect(reflect.ValueOf(v))
	if !value.IsValid() || value.IsZero() {
		return
	}
	switch {
	case value.Type() == reflect.TypeFor[time.Time]():
		fmt.Println(name, "is set")
	case value.Kind() == reflect.Struct:
		for i := range value.NumField() {
			if field := value.Type().Field(i); field.IsExported() {
				show(name+"."+field.Name, value.Field(i).Interface())
			}
		}
	case value.Kind() == reflect.Slice && value.Type().Elem().Kind() != reflect.Uint8:
		for i := range value.Len() {
			show(fmt.Sprintf("%s[%d]", name, i), value.Index(i).Interface())
		}
	default:
		fmt.Println(name, value)
	}
}

func declare(ctx context.Context, b *bourse.Broker) {
	check(b.Declare(ctx,
		bourse.Queue{
			Name: "jobs", Priorities: 3, MaxRetries: 2, MaxMessages: 100, Retry: bourse.Backoff{Min: time.Millisecond, Max: time.Second},
			Dedup: bourse.Dedup{Window: time.Hour}, Status: bourse.StatusMemory{Window: time.Hour, List: true},
		},
		bourse.Queue{Name: "events"},
		bourse.Exchange{Name: "topics", Kind: bourse.Topic},
		bourse.Binding{Exchange: "topics", Queue: "events", Key: "user.*"},
		bourse.Schedule{Name: "yearly", Cron: "0 3 1 1 *", Message: bourse.Message{RoutingKey: "events"}},
	))
	show("declarations", must(b.DeclarationsContext(ctx)))

	var conflict *bourse.PreconditionError
	if err := b.Declare(ctx, bourse.Queue{Name: "jobs"}); !errors.As(err, &conflict) {
		log.Panic("another declaration of a queue: ", err)
	}
	show("conflict", conflict)
}

func route(ctx context.Context, b *bourse.Broker) {
	event := bourse.Message{Exchange: "topics", RoutingKey: "user.added", ID: "event", Headers: map[string]any{"n": 1}, Body: []byte("a")}
	check(b.Publish(ctx, event))
	check(b.PublishAtomic(ctx, []bourse.Message{{RoutingKey: "events"}, {RoutingKey: "events", Delay: time.Hour}}))
	unroutable := bourse.Message{Exchange: "topics", RoutingKey: "other", Mandatory: true}
	if err := b.Publish(ctx, unroutable); !errors.Is(err, bourse.ErrUnroutable) {
		log.Panic("a message without a route: ", err)
	}
	found := must(b.Peek(ctx, must(b.Job(ctx, "events", "event")).Locator))
	show("found", found.Message)
	check(b.Cancel(ctx, found.Locator))
	show("purged", must(b.Purge(ctx, "events")))
}

// startWork handles the queue "jobs" until stop is called.
func startWork(ctx context.Context, b *bourse.Broker, handler bourse.Handler) (stop func()) {
	working, cancel := context.WithCancel(ctx)
	worker := must(b.StartWork(working, "jobs", handler, bourse.WorkOptions{}))
	return func() {
		cancel()
		check(worker.Wait(ctx))
	}
}

func work(ctx context.Context, b *bourse.Broker) {
	job := bourse.Message{ID: "job", Priority: 2, GroupID: "tenant", Timeout: time.Minute, Body: []byte("b")}
	show("submitted", must(b.Submit(ctx, "jobs", job)))
	show("submitted again", must(b.Submit(ctx, "jobs", job)))
	stop := startWork(ctx, b, func(_ context.Context, d *bourse.Delivery) error {
		if d.Failures == 0 {
			return errors.New("not yet")
		}
		show("delivery", d)
		return d.SetResult([]byte("result"))
	})
	status := must(b.Wait(ctx, "jobs", "job"))
	stop()
	show("status", status)
}

func deadLetter(ctx context.Context, b *bourse.Broker) {
	must(b.Enqueue(ctx, "jobs", bourse.Message{ID: "dead"}))
	check(must(b.Get(ctx, "jobs")).Reject("no"))
	for must(b.CurrentStats(ctx, bourse.ParkingQueue)).Ready == 0 {
		time.Sleep(time.Millisecond)
	}
	show("dead letter", must(b.Peek(ctx, must(b.Job(ctx, bourse.ParkingQueue, "dead")).Locator)).Deaths)
	show("replayed", must(b.Replay(ctx, bourse.ParkingQueue, bourse.ReplayOptions{})))
	check(must(b.Get(ctx, "jobs")).AckSync(ctx))
	show("stats", must(b.CurrentStats(ctx, "jobs")))
}

func runFlow(ctx context.Context, b *bourse.Broker) {
	step := bourse.Kind[int]{Name: "step", Queue: "jobs"}
	handler := bourse.Mux(step.Handle(func(context.Context, int, *bourse.Delivery) error { return nil }))
	stop := startWork(ctx, b, handler)
	must(flow.Start(ctx, b, flow.Flow{ID: "flow", Steps: flow.Chain(flow.NewStep("a", step, 1), flow.NewStep("b", step, 2))}))
	show("flow", must(flow.Wait(ctx, b, "flow")))
	show("steps", must(flow.Steps(ctx, b, "flow", flow.StepOptions{})))
	stop()
}
