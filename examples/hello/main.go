// Hello enqueues one message in a durable queue and processes it.
package main

import (
	"context"
	"fmt"
	"log"
	"log/slog"

	"github.com/boursemq/bourse"
)

func main() {
	if err := run(context.Background()); err != nil {
		log.Fatal(err)
	}
}

func run(ctx context.Context) error {
	b, err := bourse.NewBroker(ctx, bourse.Options{Dir: "hello-data", Logger: slog.Default()})
	if err != nil {
		return err
	}
	defer b.Close()

	if err := b.Declare(ctx, bourse.Queue{Name: "mail", Retry: bourse.DefaultBackoff}); err != nil {
		return err
	}
	if _, err := b.Enqueue(ctx, "mail", bourse.Message{Body: []byte("hello, world")}); err != nil {
		return err
	}

	// Work runs until its context ends. A real service would use signal.NotifyContext.
	ctx, stop := context.WithCancel(ctx)
	defer stop()
	handle := func(_ context.Context, d *bourse.Delivery) error {
		fmt.Println(string(d.Body))
		stop()
		return nil // nil acks the message; an error retries it
	}
	return b.Work(ctx, "mail", handle, bourse.WorkOptions{})
}
