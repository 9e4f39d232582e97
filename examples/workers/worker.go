package main

import (
	"context"
	"fmt"
	"time"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/remote"
)

// worker runs jobs until ctx ends. It needs no disk and no reconnect loop: its handlers continue while the web process restarts.
func worker(ctx context.Context, address, token string) error {
	b, err := remote.Dial(ctx, address, remote.Options{Token: token})
	if err != nil {
		return err
	}
	defer b.Close()
	handler := bourse.Mux(welcome.Handle(sendWelcome), mailing.Handle(sendNewsletter))
	return b.Work(ctx, mailQueue.Name, handler, bourse.WorkOptions{Concurrency: 8})
}

func sendWelcome(ctx context.Context, _ signup, d *bourse.Delivery) error {
	return send(ctx, d, 30*time.Millisecond)
}

func sendNewsletter(ctx context.Context, n newsletter, d *bourse.Delivery) error {
	return send(ctx, d, n.Takes)
}

// send stands in for a call to a mail service. After a crash a job can run again, so a real one passes d.ID as the idempotency key.
func send(ctx context.Context, d *bourse.Delivery, takes time.Duration) error {
	fmt.Println("started", d.ID)
	select {
	case <-time.After(takes):
		fmt.Println("finished", d.ID)
		return nil
	case <-ctx.Done(): // for example, the session is lost and the job will be requeued
		fmt.Println("cancelled", d.ID, context.Cause(ctx))
		return ctx.Err()
	}
}
