package api_test

// Goal: a JobQueue retries for as long as its documentation says, and a queue that uses up its retries without a backoff causes one
// warning. Method: handlers that always fail, in the virtual time of a synctest bubble. internal/test/jobtest declares a JobQueue in a
// cluster and through package remote.

import (
	"context"
	"errors"
	"log/slog"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/internal/test/brokertest"
	"github.com/boursemq/bourse/internal/test/remotetest"
)

var errOutage = errors.New("the database is down")

func TestJobQueueRetriesForDays(t *testing.T) {
	const day = 24 * time.Hour
	bubble(t, bourse.Options{}, []bourse.Declaration{bourse.JobQueue("mail")}, func(t *testing.T, b *bourse.Broker) {
		start := time.Now()
		attempts := make(chan time.Duration, 100)
		_, err := b.StartWork(ctx, "mail", func(context.Context, *bourse.Delivery) error {
			attempts <- time.Since(start)
			return errOutage
		}, bourse.WorkOptions{})
		require.NoError(t, err)
		send(t, b, "mail", "welcome")
		elapse(6 * day)

		require.Len(t, attempts, 21)
		var at []time.Duration
		for len(attempts) > 0 {
			at = append(at, <-attempts)
		}
		require.InEpsilon(t, time.Second, at[1], 0.2)
		require.InEpsilon(t, 17*time.Minute, at[10], 0.2)
		require.InEpsilon(t, day, at[20]-at[19], 0.2)
		require.NotEqual(t, at[20]-at[19], at[19]-at[18], "the longest backoffs have jitter too")
		require.Greater(t, at[20], 7*day/2)
		require.Equal(t, 1, stats(t, b, bourse.ParkingQueue).Ready)
	})
}

func TestBurnedRetriesWarnOnce(t *testing.T) {
	fail := func(context.Context, *bourse.Delivery) error { return errOutage }
	for name, c := range map[string]struct {
		queue   bourse.Queue
		job     bourse.Message
		handler bourse.Handler
		remote  bool
		attempt string // in the warning; "" if there must be none
	}{
		"a plain queue":   {handler: fail, attempt: "21"},
		"through remote":  {handler: fail, remote: true, attempt: "21"},
		"a sharded queue": {queue: bourse.Queue{Shards: 4, MaxRetries: 4}, handler: fail, attempt: "5"},
		"the job's retries": {queue: bourse.Queue{MaxRetries: bourse.NoRetry}, job: bourse.Message{MaxRetries: 9}, handler: fail,
			attempt: "10"},
		"Nack": {handler: func(_ context.Context, d *bourse.Delivery) error { return d.Nack() }, attempt: "21"},

		"a JobQueue":        {queue: bourse.JobQueue(""), handler: fail},
		"listed delays":     {queue: bourse.Queue{Retry: bourse.Backoff{Pauses: []time.Duration{0, time.Second}}}, handler: fail},
		"few retries":       {queue: bourse.Queue{MaxRetries: 3}, handler: fail},
		"no retries":        {queue: bourse.Queue{MaxRetries: bourse.NoRetry}, handler: fail},
		"the job's backoff": {job: bourse.Message{Retry: &bourse.Backoff{Min: time.Second}}, handler: fail},
		"RetryAfter":        {handler: func(context.Context, *bourse.Delivery) error { return bourse.RetryAfter(errOutage, time.Second) }},
		"NackAfter":         {handler: func(_ context.Context, d *bourse.Delivery) error { return d.NackAfter(time.Second) }},
		"a late Reject": {handler: func(_ context.Context, d *bourse.Delivery) error {
			if d.Failures == 10 {
				return bourse.Reject(errOutage)
			}
			return errOutage
		}},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				log := new(logged)
				opts := bourse.Options{Logger: slog.New(slog.NewTextHandler(log, nil))}
				b, err := bourse.NewBroker(ctx, brokertest.Defaults(opts))
				require.NoError(t, err)
				if c.remote {
					b, err = remotetest.Through(b, opts)
					require.NoError(t, err)
				}
				defer func() { require.NoError(t, b.Shutdown(ctx)) }()
				c.queue.Name = "mail"
				require.NoError(t, b.Declare(ctx, c.queue))
				_, err = b.StartWork(ctx, "mail", c.handler, bourse.WorkOptions{})
				require.NoError(t, err)

				// The jobs die one by one, so that they do not trigger the warning about a burst of deaths.
				longEnough := time.Minute
				if c.queue.Retry.Max > 0 {
					longEnough = 6 * 24 * time.Hour
				}
				for _, c.job.ID = range []string{"a", "b"} {
					_, err := b.Enqueue(ctx, "mail", c.job)
					require.NoError(t, err)
					elapse(longEnough)
				}
				require.Equal(t, 2, stats(t, b, bourse.ParkingQueue).Ready)
				if c.attempt == "" {
					require.Empty(t, backoffWarnings(log))
					return
				}
				want := `level=WARN msg="a job used up its retries without delay, since its queue has no retry backoff" ` +
					`queue=mail id=a attempt=` + c.attempt + ` cure="bourse.JobQueue, or Queue.Retry; Reconcile changes a queue that exists"`
				require.Equal(t, []string{want}, backoffWarnings(log))
			})
		})
	}
}

// An outage kills many jobs at once, which is also the cause of the warning of TestQueueWithoutBackoffIsLogged. A queue gets one of the
// two.
func TestOutageWarnsOncePerQueue(t *testing.T) {
	log := new(logged)
	opts := bourse.Options{Logger: slog.New(slog.NewTextHandler(log, nil))}
	bubble(t, opts, []bourse.Declaration{bourse.Queue{Name: "a"}, bourse.Queue{Name: "b"}}, func(t *testing.T, b *bourse.Broker) {
		fail := func(context.Context, *bourse.Delivery) error { return errOutage }
		_, err := b.StartWorkQueues(ctx, map[string]int{"a": 1, "b": 1}, fail, bourse.WorkOptions{})
		require.NoError(t, err)
		for range 5 {
			send(t, b, "a", "job")
			send(t, b, "b", "job")
		}
		elapse(time.Second)
		require.Equal(t, 10, stats(t, b, bourse.ParkingQueue).Ready)
		require.Len(t, backoffWarnings(log), 2)
	})
}

// backoffWarnings returns the lines about a missing backoff that were logged since the last call.
func backoffWarnings(log *logged) []string {
	return slices.DeleteFunc(log.since(), func(line string) bool { return !strings.Contains(line, "no retry backoff") })
}
