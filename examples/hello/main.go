// Hello enqueues a job, and runs jobs until it gets Ctrl-C or SIGTERM.
package main

import (
	"context"
	"log"
	"log/slog"
	"os"
	"os/signal"
	"syscall"
	"time"

	"github.com/boursemq/bourse"
)

type User struct{ Email string }

func mailQueue() bourse.Queue { return bourse.JobQueue("mail") }

var (
	welcome = bourse.Kind[User]{Name: "welcome", Queue: "mail"}
	jobs    = bourse.Mux(welcome.Handle(sendWelcome))
)

func sendWelcome(ctx context.Context, u User, _ *bourse.Delivery) error {
	slog.InfoContext(ctx, "welcome", "to", u.Email)
	return nil // nil acks the job; an error retries it
}

func main() {
	if err := run(); err != nil {
		log.Fatal(err)
	}
}

func run() error {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()

	b, err := bourse.NewBroker(ctx, bourse.Options{Dir: "hello-data"})
	if err != nil {
		return err
	}
	defer b.Close()
	if _, err := b.Reconcile(ctx, bourse.ReconcileOptions{}, mailQueue()); err != nil {
		return err
	}

	if _, err := welcome.Enqueue(ctx, b, User{Email: "ann@example.com"}); err != nil {
		return err
	}

	// After a signal, Work lets the running jobs finish, and returns.
	return b.Work(ctx, "mail", jobs, bourse.WorkOptions{Concurrency: 8, Timeout: time.Minute})
}
