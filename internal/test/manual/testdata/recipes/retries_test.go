package main

// These tests cover the pages on retries and guarantees.

import (
	"context"
	"io"
	"log/slog"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse"
)

func TestOutcomes(t *testing.T) {
	withService(t, func(ctx context.Context, t *testing.T, s *service) {
		answers := []int{429, 503, 500, 400, 200}
		s.declare(impatientMail())
		s.serve(func(_ context.Context, d *bourse.Delivery) error {
			answer := answers[0]
			answers = answers[1:]
			slog.Info("try", "failures", d.Failures)
			return outcome(answer, d)
		})
		must(welcome.Enqueue(ctx, s.b, ann))
		require.Equal(t, "0s try failures=0; 10m0s try failures=0; 11m0s try failures=1; 13m0s try failures=2", s.logAfter(time.Hour))
		require.Equal(t, 1, s.stats(bourse.ParkingQueue).Ready)
		must(welcome.Enqueue(ctx, s.b, ann))
		require.Equal(t, uint64(1), s.stats("mail").Acked)
	})
}

func TestRetriesOfAQueue(t *testing.T) {
	withService(t, func(ctx context.Context, t *testing.T, s *service) {
		s.declare(impatientMail())
		s.serve(jobsThen(0, io.EOF))
		must(welcome.Enqueue(ctx, s.b, ann))
		require.Equal(t, "0s welcome to=ann; 1m0s welcome to=ann; 3m0s welcome to=ann; 7m0s welcome to=ann", s.logAfter(day))
	})
}

func TestRetriesOfAJob(t *testing.T) {
	withService(t, func(ctx context.Context, t *testing.T, s *service) {
		s.serve(reporting.Wrap(jobsThen(0, io.EOF)))
		id := must(quickWelcome.Enqueue(ctx, s.b, ann))
		require.Equal(t, "0s welcome to=ann; 5s welcome to=ann; 10s welcome to=ann; 10s giving up kind=welcome id="+id+" err=EOF",
			s.logAfter(day))
	})
}

func TestDeadLetters(t *testing.T) {
	withService(t, func(ctx context.Context, t *testing.T, s *service) {
		require.NoError(t, declareDeadLetters(ctx, s.b))
		s.background(func() error { return workDeadLetters(ctx, s.b) })
		s.serve(jobsThen(0, bourse.Reject(io.EOF)))
		must(welcome.Enqueue(ctx, s.b, ann))
		require.Equal(t, "0s welcome to=ann; 0s job died kind=welcome queue=mail reason=rejected err=EOF", s.logAfter(time.Minute))
	})
}

func TestRepeats(t *testing.T) {
	withService(t, func(ctx context.Context, t *testing.T, s *service) {
		s.declare(mailWithWindow())
		var keys []string
		s.serve(idempotentJobs(func(_ context.Context, _, key string) error {
			keys = append(keys, key)
			if len(keys) == 1 {
				return io.EOF
			}
			return nil
		}))
		for range 3 {
			require.NoError(t, welcomeSafely(ctx, s.b, "r1", ann))
			time.Sleep(time.Minute)
		}
		require.Equal(t, uint64(1), s.stats("mail").Acked)
		require.Equal(t, []string{"r1", "r1"}, keys)
	})
}
