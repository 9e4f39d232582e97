package main

// These tests cover the pages on delays, schedules and the second release.

import (
	"context"
	"log/slog"
	"net/http/httptest"
	"regexp"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/admin"
)

func TestDelays(t *testing.T) {
	withService(t, func(ctx context.Context, t *testing.T, s *service) {
		s.serve(jobs)
		must(welcomeInAnHour(ctx, s.b, ann))
		id := must(welcomeAt(ctx, s.b, bob, s.start.Add(2*time.Hour)))
		require.NoError(t, moveWelcome(ctx, s.b, id, s.start.Add(3*time.Hour)))
		require.Equal(t, "1h0m0s welcome to=ann; 3h0m0s welcome to=bob", s.logAfter(day))
		require.ErrorIs(t, moveWelcome(ctx, s.b, id, s.start), bourse.ErrNotFound)
	})
}

func TestNightlyJobAndSecondRelease(t *testing.T) {
	withService(t, func(ctx context.Context, t *testing.T, s *service) {
		s.background(func() error { return workWithDigest(ctx, s.b) })
		require.Equal(t, "2h0m0s digest to=team@example.com for=2000-01-01 02:00:00 +0000 UTC", s.logAfter(day))
		require.NoError(t, declareSecondRelease(ctx, s.b))
		require.Contains(t, s.logAfter(0), `update queue "mail": MaxRetries from 20 to 5`)
		require.Equal(t, "31h0m0s digest to=team@example.com for=2000-01-02 07:00:00 +0000 UTC", s.logAfter(day))
	})
}

func TestRunsDoNotPileUp(t *testing.T) {
	withService(t, func(ctx context.Context, t *testing.T, s *service) {
		require.NoError(t, declareSync(ctx, s.b, must(digest.Message(ann))))
		must(s.b.StartWork(ctx, "mail", func(ctx context.Context, d *bourse.Delivery) error {
			slog.Info("run", "of", d.Timestamp.Sub(s.start))
			<-ctx.Done()
			return nil
		}, bourse.WorkOptions{Concurrency: 8, Timeout: 210 * time.Second}))
		runs := regexp.MustCompile(`run of=\w+`).FindAllString(s.logAfter(6*time.Minute), -1)
		require.Equal(t, []string{"run of=1m0s", "run of=5m0s"}, runs)
	})
}

func TestSchedulesOfUsers(t *testing.T) {
	withService(t, func(ctx context.Context, t *testing.T, s *service) {
		require.NoError(t, setDigest(ctx, s.b, 17, ann, "0 9 * * *"))
		require.NoError(t, setDigest(ctx, s.b, 17, ann, "0 1 * * *"))
		require.NoError(t, declareSecondRelease(ctx, s.b))
		require.NotContains(t, s.logAfter(0), "user.", "Prune spares the schedules outside its prefix")
		s.background(func() error { return workWithDigest(ctx, s.b) })
		require.Equal(t, "1h0m0s digest to=ann for=2000-01-01 01:00:00 +0000 UTC", s.logAfter(90*time.Minute))
		require.NoError(t, stopDigest(ctx, s.b, 17))
		require.NotContains(t, s.logAfter(2*day), "to=ann")
	})
}

func TestMetricsNameNoUser(t *testing.T) {
	withService(t, func(ctx context.Context, t *testing.T, s *service) {
		require.NoError(t, setDigest(ctx, s.b, 17, User{Email: "ann@example.com"}, "0 9 * * *"))
		scrape := httptest.NewRecorder()
		admin.Metrics(s.b).ServeHTTP(scrape, httptest.NewRequest("GET", "/metrics", nil))
		require.NotContains(t, scrape.Body.String(), "example.com")
		require.Contains(t, scrape.Body.String(), `schedule="user.17"`)
	})
}

func TestArgumentsThatChange(t *testing.T) {
	withService(t, func(ctx context.Context, t *testing.T, s *service) {
		must(welcome.Enqueue(ctx, s.b, ann))
		must(welcomeTeam.Enqueue(ctx, s.b, Team{Emails: []string{"bob", "cleo"}}))
		s.serve(secondJobs)
		require.Equal(t, "0s welcome to=ann; 0s welcome to=bob,cleo", s.logAfter(0))
	})
}

func TestRetireAQueue(t *testing.T) {
	withService(t, func(ctx context.Context, t *testing.T, s *service) {
		s.declare(mailQueue(), bulk)
		must(bulkWelcome.Enqueue(ctx, s.b, ann))
		require.NoError(t, declareSecondRelease(ctx, s.b))
		require.ErrorIs(t, retireBulk(ctx, s.b), bourse.ErrNotEmpty)
		require.NoError(t, s.b.WorkOne(ctx, bulk.Name, jobs, bourse.WorkOptions{}))
		require.NoError(t, retireBulk(ctx, s.b))
		_, err := s.b.QueueContext(ctx, bulk.Name)
		require.ErrorIs(t, err, bourse.ErrNotFound)
		require.NoError(t, retireBulk(ctx, s.b))
	})
}

func TestMistakesThatTheGuideWarnsOf(t *testing.T) {
	withService(t, func(ctx context.Context, t *testing.T, s *service) {
		unique := digest
		unique.Unique = true
		refused := bourse.Schedule{Name: "mail.unique", Every: time.Hour, Message: must(unique.Message(ann))}
		_, err := s.b.Reconcile(ctx, bourse.ReconcileOptions{}, refused)
		require.ErrorIs(t, err, bourse.ErrInvalid)

		s.declare(bourse.Schedule{Name: "mail.forgotten", Every: 45 * time.Minute, Message: must(welcome.Message(ann))})
		s.declare(mailQueue())
		must(s.b.Enqueue(ctx, "mail", bourse.Message{ID: "no kind"}))
		must(welcome.With(bourse.Message{ID: "same"}).Enqueue(ctx, s.b, ann))
		must(welcome.With(bourse.Message{ID: "same", Priority: 2}).Enqueue(ctx, s.b, bob))
		s.serve(jobs)
		require.Equal(t, "0s welcome to=ann; 0s welcome to=bob; 45m0s welcome to=ann", s.logAfter(time.Hour),
			"there is neither Dedup nor Priorities, and a schedule that is not declared again keeps running")
		stuck := must(s.b.Peek(ctx, must(s.b.Job(ctx, "mail", "no kind")).Locator))
		require.Zero(t, stuck.Failures)
		require.EqualValues(t, 32, stuck.Deliveries, "it has come to rest")
	})
}
