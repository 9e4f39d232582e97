package main

import (
	"context"
	"fmt"
	"time"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/remote"
)

// worker runs jobs until ctx ends. It needs no disk and no reconnect loop: Work continues when the web process is back.
func worker(ctx context.Context, address, token string) error {
	b, err := remote.Dial(ctx, address, remote.Options{Token: token})
	if err != nil {
		return err
	}
	defer b.Close()
	return b.Work(ctx, mailQueue.Name, bourse.Mux(welcome.Handle(sendWelcome)), bourse.WorkOptions{Concurrency: 4})
}

// sendWelcome stands in for a call to a mail service. After a crash a job can run again, so a real one passes d.ID as the idempotency key.
func sendWelcome(ctx context.Context, s signup, d *bourse.Delivery) error {
	fmt.Println("started", d.ID, s.Email)
	select {
	case <-time.After(30 * time.Millisecond):
		fmt.Println("finished", d.ID, s.Email)
		return nil
	case <-ctx.Done(): // for example, the session is lost and the job will be requeued
		return ctx.Err()
	}
}
