package main

import (
	"context"
	"errors"
	"time"

	"github.com/boursemq/bourse"
)

// User holds the arguments of both kinds of job. They are stored as JSON.
type User struct {
	Email string
}

var (
	welcome = bourse.Kind[User]{Name: "welcome", Queue: "mail"}
	tips    = bourse.Kind[User]{Name: "tips", Queue: "mail", Defaults: bourse.Message{Delay: 72 * time.Hour}}
)

func mailQueue() bourse.Queue {
	q := bourse.JobQueue("mail")
	q.Dedup = bourse.Dedup{Window: 24 * time.Hour} // ignore a job whose ID was enqueued in the last day
	return q
}

func enqueueWelcome(ctx context.Context, b *bourse.Broker, email string) error {
	_, err := welcome.With(bourse.Message{ID: "welcome-" + email}).Enqueue(ctx, b, User{Email: email})
	return err
}

func mailHandler() bourse.Handler {
	return bourse.Mux(welcome.Handle(sendWelcome), tips.Handle(sendTips))
}

func sendWelcome(ctx context.Context, u User, d *bourse.Delivery) error {
	if err := send(ctx, u, "Welcome"); err != nil {
		return err
	}
	next, err := tips.Message(u)
	if err != nil {
		return err
	}
	return d.AckAndPublish(ctx, next) // ends this job and enqueues the next: both happen, or neither
}

func sendTips(ctx context.Context, u User, _ *bourse.Delivery) error {
	return send(ctx, u, "Five tips")
}

func send(ctx context.Context, u User, subject string) error {
	err := sendMail(ctx, u.Email, subject)
	if errors.Is(err, errNoMailbox) {
		return bourse.Reject(err) // a retry cannot help
	}
	return err
}
