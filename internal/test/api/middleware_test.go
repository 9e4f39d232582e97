package api_test

// Goal: the built-in middleware reports each way in which a handler can end, and a user's middleware cannot break a Work. Method: one
// handler for each outcome. handler_timeout_test.go checks the timing of Timeout.

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"reflect"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/internal/test/inspect"
)

var _ = bourse.WorkOptions{} == bourse.WorkOptions{} // programs may compare options

func TestLoggingAndMetrics(t *testing.T) {
	bubble(t, bourse.Options{}, queuesLike(bourse.Queue{MaxRetries: bourse.NoRetry}, "q"), func(t *testing.T, b *bourse.Broker) {
		var text strings.Builder
		logger := slog.New(slog.NewTextHandler(&text, &slog.HandlerOptions{Level: slog.LevelDebug}))
		mux := bourse.Mux(bourse.KindHandler{Kind: "k", Handler: func(ctx context.Context, d *bourse.Delivery) error {
			id := d.ID
			d.ID = "changed"
			d.Headers = nil
			switch id {
			case "fails":
				return errors.New("no luck")
			case "rejects":
				return bourse.Reject(nil)
			case "panics":
				panic("boom")
			}
			return takes(ctx, 2*time.Second)
		}})
		for _, id := range []string{"done", "fails", "rejects", "panics", "new"} {
			m := ofKind(map[bool]string{false: "k", true: "new"}[id == "new"])
			m.ID = id
			backlog(t, b, 1, m, "q")
			chain := bourse.Chain(bourse.Logging(logger), bourse.Metrics())
			require.NoError(t, b.WorkOne(ctx, "q", mux, bourse.WorkOptions{Middleware: chain}))
		}
		var lines []string
		for line := range strings.Lines(text.String()) {
			line = regexp.MustCompile(`api_test\S+ at middleware_test.go:\d+`).ReplaceAllString(line, "here")
			lines = append(lines, strings.TrimSpace(line[strings.Index(line, "level="):]))
		}
		require.Equal(t, []string{
			`level=INFO msg="job done" queue=q kind=k id=done attempt=1 took=2s`,
			`level=WARN msg="job failed" queue=q kind=k id=fails attempt=1 took=0s err="no luck"`,
			`level=WARN msg="job failed" queue=q kind=k id=rejects attempt=1 took=0s err=rejected`,
			`level=WARN msg="job failed" queue=q kind=k id=panics attempt=1 took=0s err="panic: boom (here)"`,
			`level=DEBUG msg="job put back" queue=q kind=new id=new attempt=1 took=0s`,
		}, lines)
		var counted []string
		for _, k := range inspect.Activity(t, b).Kinds {
			counted = append(counted, fmt.Sprintln(k.Queue, k.Kind, k.Done, k.Failed, k.Rejected, k.Unknown, k.Handled.Seconds()))
		}
		require.Equal(t, []string{"q bourse.other 0 0 0 1 0\n", "q k 1 2 1 0 2\n"}, counted)
		require.EqualValues(t, 3, stats(t, b, "q").Dead)
	})
}

func TestMetricsOfKindsAreBounded(t *testing.T) {
	b := open(t, bourse.Options{}, bourse.Queue{Name: "q", Transient: true})
	backlog(t, b, 2, ofKind("\xff"+long(1000)), "q")
	for i := range bourse.MaxMeasuredKinds + 9 {
		backlog(t, b, 1, ofKind(i), "q")
	}
	work(t, b, "q", bourse.WorkOptions{Middleware: bourse.Chain(bourse.Metrics())}, acks)
	done := map[string]uint64{}
	for _, k := range inspect.Activity(t, b).Kinds {
		done[k.Kind] = k.Done
	}
	require.Len(t, done, bourse.MaxMeasuredKinds+1)
	require.Equal(t, []uint64{10, 2}, []uint64{done[bourse.OtherKinds], done["?"+long(254)]})
}

func TestMiddlewareRefusals(t *testing.T) {
	b := open(t, bourse.Options{}, bourse.Queue{Name: "q"})
	for want, m := range map[string]bourse.Middleware{
		"WorkOptions.Middleware":      nil,
		"or returns nil":              func(bourse.Handler) bourse.Handler { return nil },
		"a Middleware panicked: boom": func(bourse.Handler) bourse.Handler { panic("boom") },
	} {
		require.ErrorContains(t, b.Work(ctx, "q", acks, bourse.WorkOptions{Middleware: bourse.Chain(bourse.Metrics(), m)}), want)
	}
	all := bourse.Chain(bourse.Logging(slog.New(slog.DiscardHandler)), bourse.Metrics(), bourse.Timeout(time.Hour))
	require.NoError(t, all.Wrap(acks)(ctx, &bourse.Delivery{}), "a delivery that a test has made")
}

func TestTimeoutPassesTheCauseOn(t *testing.T) {
	type key struct{}
	outer, end := context.WithCancelCause(context.WithValue(ctx, key{}, "value"))
	defer end(nil)
	require.NoError(t, bourse.Timeout(time.Hour)(func(ctx context.Context, _ *bourse.Delivery) error {
		end(bourse.ErrAborted)
		<-ctx.Done()
		require.Equal(t, []any{context.Canceled, bourse.ErrAborted, "value"}, []any{ctx.Err(), context.Cause(ctx), ctx.Value(key{})})
		return nil
	})(outer, &bourse.Delivery{}))
}

// Goal: Logging and Metrics report what has happened to the job, where that is not what the handler returns.
func TestLoggingAndMetricsFollowTheDelivery(t *testing.T) {
	type call struct {
		ctx  context.Context
		d    *bourse.Delivery
		b    *bourse.Broker
		stop func()
	}
	failing := func(error) error { return errors.New("no luck") }
	for name, c := range map[string]struct {
		h            func(c call) error
		record, kind string
	}{
		"Release":            {func(c call) error { return c.d.Release(time.Hour) }, "released", "Released"},
		"Release and error":  {func(c call) error { return failing(c.d.Release(time.Hour)) }, "released", "Released"},
		"Nack":               {func(c call) error { return c.d.Nack() }, "failed", "Failed"},
		"NackAfter":          {func(c call) error { return c.d.NackAfter(time.Hour) }, "failed", "Failed"},
		"Reject":             {func(c call) error { return c.d.Reject("bad") }, "failed", "Rejected"},
		"Ack and error":      {func(c call) error { return failing(c.d.Ack()) }, "done", "Done"},
		"AckSync and Reject": {func(c call) error { return bourse.Reject(c.d.AckSync(c.ctx)) }, "done", "Done"},
		"AckAndPublish":      {func(c call) error { return failing(c.d.AckAndPublish(c.ctx)) }, "done", "Done"},
		"Abort":              {func(c call) error { return c.b.Abort(ctx, "q", c.d.ID) }, "aborted", "Aborted"},
		"too late":           {func(call) error { return takes(ctx, 2*time.Hour) }, "failed", "Failed"},
		"the Work stops":     {func(c call) error { c.stop(); return context.Canceled }, "released", "Released"},
		"the grace is over":  {func(c call) error { c.stop(); <-c.ctx.Done(); return failing(nil) }, "released", "Released"},
	} {
		t.Run(name, func(t *testing.T) {
			bubble(t, bourse.Options{}, queuesLike(bourse.Queue{}, "q"), func(t *testing.T, b *bourse.Broker) {
				send(t, b, "q", "a")
				var text strings.Builder
				chain := bourse.Chain(bourse.Logging(slog.New(slog.NewTextHandler(&text, nil))), bourse.Metrics())
				until, stop := context.WithCancel(ctx)
				defer stop()
				require.NoError(t, b.WorkOne(until, "q", func(ctx context.Context, d *bourse.Delivery) error {
					return c.h(call{ctx, d, b, stop})
				}, bourse.WorkOptions{Middleware: chain}))
				require.Contains(t, text.String(), `msg="job `+c.record+`"`)
				k, s := inspect.Activity(t, b).Kinds[0], stats(t, b, "q")
				require.EqualValues(t, 1, reflect.ValueOf(k).FieldByName(c.kind).Uint())
				require.Equal(t, []uint64{s.Acked, s.Failed}, []uint64{k.Done, k.Failed + k.Rejected}, "as the queue has counted")
			})
		})
	}
}
