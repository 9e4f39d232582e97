package main

// These tests cover the pages on jobs, unique jobs and their status.

import (
	"context"
	"io"
	"log/slog"
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse"
)

func TestKindsAndTimeouts(t *testing.T) {
	withService(t, func(ctx context.Context, t *testing.T, s *service) {
		billing := Billing{Send: func(ctx context.Context, order int) error {
			<-ctx.Done()
			slog.Info("invoice", "order", order, "err", ctx.Err())
			return nil
		}}
		s.background(func() error { return work(ctx, s.b, billing) })
		must(invoice.Enqueue(ctx, s.b, Invoice{Order: 17}))
		must(invoice.With(bourse.Message{Timeout: 2 * time.Hour}).Enqueue(ctx, s.b, Invoice{Order: 18}))
		must(welcome.Enqueue(ctx, s.b, ann))
		require.Equal(t, "0s welcome to=ann; 5m0s invoice order=17 err=context deadline exceeded", s.logAfter(time.Hour))
		require.Equal(t, "2h0m0s invoice order=18 err=context deadline exceeded", s.logAfter(day))
	})
}

func TestMiddleware(t *testing.T) {
	withService(t, func(ctx context.Context, t *testing.T, s *service) {
		must(s.b.StartWork(ctx, "mail", func(ctx context.Context, d *bourse.Delivery) error {
			slog.Info("for", "request", ctx.Value(requestKey{}))
			return jobs(ctx, d)
		}, workOptions()))
		id := must(welcomeFor("r1").Enqueue(ctx, s.b, ann))
		require.Equal(t, "0s for request=r1; 0s welcome to=ann; 0s job done queue=mail kind=welcome id="+id+" attempt=1 took=0s",
			s.logAfter(0))
	})
}

func TestBatchAndLimits(t *testing.T) {
	withService(t, func(ctx context.Context, t *testing.T, s *service) {
		s.declare(limitedMail())
		require.NoError(t, welcomeAll(ctx, s.b, slices.Repeat([]User{ann, bob}, 500)))
		require.ErrorIs(t, welcomeAll(ctx, s.b, []User{ann}), bourse.ErrQueueFull)
		s.serve(jobs)
		require.Equal(t, "0s welcome to=ann; 100ms welcome to=bob", s.logAfter(150*time.Millisecond))
	})
}

func TestGroups(t *testing.T) {
	withService(t, func(ctx context.Context, t *testing.T, s *service) {
		must(s.b.StartWork(ctx, "mail", jobsThen(time.Second, nil), bourse.WorkOptions{Concurrency: 8}))
		require.NoError(t, welcomeInOrder(ctx, s.b, "acme", ann))
		require.NoError(t, welcomeInOrder(ctx, s.b, "acme", bob))
		require.NoError(t, welcomeInOrder(ctx, s.b, "globex", ann))
		require.Equal(t, "0s welcome to=ann; 0s welcome to=ann; 1s welcome to=bob", s.logAfter(time.Minute))
	})
}

func TestUnique(t *testing.T) {
	withService(t, func(ctx context.Context, t *testing.T, s *service) {
		s.declare(uniqueMail())
		require.False(t, must(welcomeOnce(ctx, s.b, ann)))
		require.True(t, must(welcomeOnce(ctx, s.b, ann)))
		s.serve(jobs)
		require.Equal(t, "0s welcome to=ann", s.logAfter(time.Second))
		require.False(t, must(welcomeOnce(ctx, s.b, ann)))
	})
}

func TestDebounce(t *testing.T) {
	withService(t, func(ctx context.Context, t *testing.T, s *service) {
		s.declare(debouncedMail())
		s.serve(bourse.Mux(changed.Handle(func(_ context.Context, d Document, _ *bourse.Delivery) error {
			slog.Info(d.Text)
			return nil
		})))
		for _, text := range []string{"a", "ab", "abc"} {
			must(changed.Enqueue(ctx, s.b, Document{Name: "notes", Text: text}))
			time.Sleep(20 * time.Second)
		}
		require.Equal(t, "1m10s abc", s.logAfter(time.Hour))
	})
}

func TestStatus(t *testing.T) {
	withService(t, func(ctx context.Context, t *testing.T, s *service) {
		s.declare(mailWithStatus())
		id := must(startWelcome(ctx, s.b, ann))
		require.False(t, must(isDone(ctx, s.b, id)))
		s.serve(jobs)
		require.Equal(t, "0s welcome to=ann", s.logAfter(0))
		require.True(t, must(isDone(ctx, s.b, id)))
		require.NoError(t, logFinished(ctx, s.b))
		require.Equal(t, "0s finished id="+id+" kind=welcome state=done", s.logAfter(day+time.Second))
		_, err := isDone(ctx, s.b, id)
		require.ErrorIs(t, err, bourse.ErrNotFound)
	})
}

func TestResult(t *testing.T) {
	withService(t, func(ctx context.Context, t *testing.T, s *service) {
		s.declare(mailWithStatus())
		_, err := isValid(ctx, s.b, ann)
		require.ErrorIs(t, err, context.DeadlineExceeded)
		require.Equal(t, 1, s.stats("mail").Ready)
		s.serve(jobsWithVerify)
		require.False(t, must(isValid(ctx, s.b, ann)))
		require.True(t, must(isValid(ctx, s.b, User{Email: "ann@example.com"})))
	})
}

func TestProgress(t *testing.T) {
	withService(t, func(ctx context.Context, t *testing.T, s *service) {
		var pages [2]int // by attempt
		s.serve(func(ctx context.Context, d *bourse.Delivery) error {
			return sendPages(ctx, d, func(page int64) error {
				if page == 60 && d.Failures == 0 {
					return io.EOF
				}
				pages[d.Failures]++
				return nil
			})
		})
		must(welcome.Enqueue(ctx, s.b, ann))
		s.logAfter(time.Minute)
		require.Equal(t, [2]int{60, 40}, pages)
	})
}
