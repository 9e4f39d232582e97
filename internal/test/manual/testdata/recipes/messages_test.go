package main

// These tests cover the pages on publishing, routing and priorities.

import (
	"context"
	"io"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse"
)

func TestPublishSubscribeAndAck(t *testing.T) {
	withService(t, func(ctx context.Context, t *testing.T, s *service) {
		require.ErrorIs(t, publishAudit(ctx, s.b, "early"), bourse.ErrNotFound)
		s.declare(mailQueue(), auditQueue())
		require.NoError(t, publishAudit(ctx, s.b, "sent"))
		var seen []string
		s.background(func() error {
			return consumeAudit(ctx, s.b, func(body []byte) error {
				seen = append(seen, string(body))
				if len(seen) == 1 {
					return io.EOF
				}
				return nil
			})
		})
		require.Equal(t, 1, s.stats("mail.audit").Delayed)
		time.Sleep(time.Minute)
		require.Equal(t, uint64(1), s.stats("mail.audit").Acked)
		require.Equal(t, []string{"sent", "sent"}, seen)
	})
}

func TestRouting(t *testing.T) {
	withService(t, func(ctx context.Context, t *testing.T, s *service) {
		require.NoError(t, declareEvents(ctx, s.b))
		s.serve(jobsAndEvents)
		require.NoError(t, announce(ctx, s.b, ann))
		require.NoError(t, s.b.Publish(ctx, bourse.Message{Exchange: "events", RoutingKey: "user.eu.left"}))
		require.Equal(t, "0s welcome to=ann", s.logAfter(0))
		require.Equal(t, uint64(1), s.stats("mail").Enqueued)
		require.Equal(t, 2, s.stats("mail.audit").Ready)
	})
}

func TestPriorities(t *testing.T) {
	withService(t, func(ctx context.Context, t *testing.T, s *service) {
		s.declare(mailWithPriorities())
		must(welcome.Enqueue(ctx, s.b, ann))
		require.NoError(t, welcomeFirst(ctx, s.b, bob))
		s.serve(jobs)
		require.Equal(t, "0s welcome to=bob; 0s welcome to=ann", s.logAfter(0))
	})
}

func TestAging(t *testing.T) {
	withService(t, func(ctx context.Context, t *testing.T, s *service) {
		s.declare(mailWithAging())
		must(welcome.Enqueue(ctx, s.b, ann))
		time.Sleep(2 * time.Minute)
		require.NoError(t, welcomeFirst(ctx, s.b, bob))
		s.serve(jobs)
		require.Equal(t, "2m0s welcome to=ann; 2m0s welcome to=bob", s.logAfter(0))
	})
}

func TestWeights(t *testing.T) {
	withService(t, func(ctx context.Context, t *testing.T, s *service) {
		s.declare(mailQueue(), bulk)
		for range 20 {
			must(welcome.Enqueue(ctx, s.b, ann))
			must(bulkWelcome.Enqueue(ctx, s.b, bob))
		}
		s.logTakes = time.Second
		s.background(func() error { return workBoth(ctx, s.b) })
		first := s.logAfter(time.Second)
		require.Equal(t, 6, strings.Count(first, "ann"))
		require.Equal(t, 2, strings.Count(first, "bob"))
	})
}
