package api_test

// Goal: the context of a handler ends exactly after the timeout that takes precedence, and a Message.Timeout stays within the limits that
// releases without it can read. Method: synctest bubbles. Package jobtest checks that the timeout survives each path of a message.

import (
	"context"
	"strconv"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/internal/test/testenv"
)

func TestWhichTimeoutCounts(t *testing.T) {
	limited := func(d time.Duration) bourse.WorkOptions {
		return bourse.WorkOptions{Middleware: bourse.Chain(bourse.Timeout(d))}
	}
	for name, c := range map[string]struct {
		own  time.Duration
		opts bourse.WorkOptions
		want time.Duration
	}{
		"its own":                           {own: time.Second, want: time.Second},
		"longer than that of the Work":      {20 * time.Second, bourse.WorkOptions{Timeout: time.Second}, 20 * time.Second},
		"as long as the deadline":           {own: time.Minute, want: time.Minute},
		"longer than the deadline":          {own: time.Hour, want: time.Hour},
		"with AutoExtend":                   {time.Hour, bourse.WorkOptions{AutoExtend: true, Timeout: time.Second}, time.Hour},
		"longer than that of a middleware":  {time.Hour, limited(time.Second), time.Hour},
		"that of a middleware":              {0, limited(time.Second), time.Second},
		"a middleware without a limit":      {0, bourse.WorkOptions{Timeout: 5, Middleware: limited(0).Middleware}, 5},
		"a middleware within a shorter one": {0, bourse.WorkOptions{Timeout: 5, Middleware: limited(time.Second).Middleware}, 5},
	} {
		t.Run(name, func(t *testing.T) {
			ds := queuesLike(bourse.Queue{AckDeadline: time.Minute, MaxRetries: bourse.NoRetry}, "q")
			bubble(t, bourse.Options{}, ds, func(t *testing.T, b *bourse.Broker) {
				backlog(t, b, 1, bourse.Message{Timeout: c.own}, "q")
				begin := time.Now()
				var said, took time.Duration
				var ended error
				require.NoError(t, b.WorkOne(ctx, "q", func(ctx context.Context, _ *bourse.Delivery) error {
					end, _ := ctx.Deadline()
					derived, cancel := context.WithCancel(ctx)
					defer cancel()
					<-derived.Done()
					said, took, ended = end.Sub(begin), time.Since(begin), derived.Err()
					return takes(context.Background(), time.Second/2) // it cleans up, and is done after all
				}, c.opts))
				require.Equal(t, []any{c.want, c.want, context.DeadlineExceeded}, []any{said, took, ended})
				require.EqualValues(t, 1, stats(t, b, "q").Acked)
			})
		})
	}
}

func TestMessageTimeoutLimits(t *testing.T) {
	b := open(t, bourse.Options{}, bourse.Queue{Name: "q"})
	headers := func(n int) map[string]any {
		h := map[string]any{}
		for i := range n {
			h[strconv.Itoa(i)] = "v"
		}
		return h
	}
	for want, m := range map[string]bourse.Message{
		"Message.Timeout: is -1ns":                  {Timeout: -1},
		"want 0 to 168h0m0s":                        {Timeout: bourse.MaxAckDeadline + 1},
		"stored as a header, it has 65 headers":     {Timeout: 1, Headers: headers(bourse.MaxHeaders)},
		"is reserved: set Message.Timeout":          {Headers: map[string]any{"bourse.timeout": uint8(5)}},
		`Message.Headers: header "bourse.timeout" `: {Timeout: 1, Headers: map[string]any{"bourse.timeout": "soon"}},
	} {
		m.RoutingKey = "q"
		require.ErrorContains(t, b.Publish(ctx, m), want)
		err := b.Declare(ctx, bourse.Schedule{Name: "s", Every: time.Hour, Message: m})
		require.ErrorContains(t, err, want)
		require.ErrorContains(t, err, "Schedule.Message.")
	}
	for _, m := range []bourse.Message{
		{Timeout: bourse.MaxAckDeadline, Headers: headers(bourse.MaxHeaders - 1)},
		{Timeout: 1, Transient: true},
		{Headers: map[string]any{"bourse.timeout": "soon"}},
	} {
		m.RoutingKey = "q"
		require.NoError(t, b.PublishAtomic(ctx, []bourse.Message{m}))
		require.NoError(t, b.Publish(ctx, m))
		for range 2 {
			d, err := b.Get(ctx, "q")
			require.NoError(t, err)
			require.Equal(t, []any{m.Timeout, m.Headers}, []any{d.Timeout, d.Headers})
		}
	}
}

// Goal: a timeout of any length, however it is set, runs in full, and the handler has time to clean up after it.
func TestTimeoutLeavesTimeToCleanUp(t *testing.T) {
	const ackDeadline = 30 * time.Minute
	for _, timeout := range []time.Duration{
		10 * time.Minute, ackDeadline - time.Second, ackDeadline, 2 * time.Hour, bourse.MaxAckDeadline, 3 * bourse.MaxAckDeadline,
	} {
		for name, c := range map[string]struct {
			own  time.Duration
			opts bourse.WorkOptions
		}{
			"message":    {own: timeout},
			"Work":       {opts: bourse.WorkOptions{Timeout: timeout}},
			"middleware": {opts: bourse.WorkOptions{Middleware: bourse.Chain(bourse.Timeout(timeout))}},
			"AutoExtend": {own: timeout, opts: bourse.WorkOptions{AutoExtend: true}},
		} {
			if c.own > bourse.MaxAckDeadline {
				continue
			}
			t.Run(name+"/"+timeout.String(), func(t *testing.T) {
				ds := queuesLike(bourse.Queue{AckDeadline: ackDeadline, MaxRetries: 3}, "q")
				bubble(t, bourse.Options{}, ds, func(t *testing.T, b *bourse.Broker) {
					backlog(t, b, 1, bourse.Message{Timeout: c.own}, "q")
					took := make(chan time.Duration, 9)
					c.opts.Concurrency = 2
					startQueues(t, b, map[string]int{"q": 1}, func(ctx context.Context, _ *bourse.Delivery) error {
						begin := time.Now()
						<-ctx.Done()
						took <- time.Since(begin)
						return bourse.Reject(takes(context.Background(), ackDeadline/3-time.Second))
					}, c.opts)
					elapse(5 * (timeout + ackDeadline))
					require.Len(t, took, 1)
					require.Equal(t, timeout, <-took)
					s := stats(t, b, "q")
					require.Equal(t, []uint64{1, 0}, []uint64{s.Dead, s.TimedOut})
				})
			})
		}
	}
}

// Goal: when TestClock.Advance returns, the contexts whose time is over have ended. Method: many rounds, since a context that another
// goroutine ends is sometimes in time.
func TestAdvanceEndsTheContextsOfHandlers(t *testing.T) {
	cancelable := func(next bourse.Handler) bourse.Handler {
		return func(ctx context.Context, d *bourse.Delivery) error {
			ctx, cancel := context.WithCancel(ctx)
			defer cancel()
			return next(ctx, d)
		}
	}
	long, short := bourse.Timeout(time.Hour), bourse.Timeout(time.Minute)
	for name, opts := range map[string]bourse.WorkOptions{
		"middleware":                  {Middleware: bourse.Chain(short)},
		"Work, behind middleware":     {Timeout: time.Minute, Middleware: bourse.Chain(long)},
		"behind several":              {Middleware: bourse.Chain(short, cancelable, long, long)},
		"the grace":                   {Grace: time.Minute},
		"the grace, behind a timeout": {Grace: time.Minute, Middleware: bourse.Chain(long)},
	} {
		t.Run(name, func(t *testing.T) {
			for range testenv.Quick(5, 50) {
				clock := bourse.NewTestClock(time.Date(2030, 1, 1, 0, 0, 0, 0, time.UTC))
				b := open(t, bourse.Options{Clock: clock}, bourse.Queue{Name: "q"})
				send(t, b, "q", "a")
				running, goOn := make(chan (<-chan struct{})), make(chan struct{})
				until, stop := context.WithCancel(ctx)
				w, err := b.StartWork(until, "q", func(ctx context.Context, _ *bourse.Delivery) error {
					running <- ctx.Done()
					select {
					case <-goOn:
					case <-ctx.Done(): // At the end of the grace, Advance waits for the handler.
					}
					return nil
				}, opts)
				require.NoError(t, err)
				done := <-running
				if opts.Grace > 0 {
					stop()
				}
				clock.Advance(time.Minute)
				select {
				case <-done:
				default:
					t.Error("the context has not ended")
				}
				stop()
				close(goOn)
				require.NoError(t, w.Wait(ctx))
				require.NoError(t, b.Close())
			}
		})
	}
}
