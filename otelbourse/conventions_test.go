package otelbourse_test

// Goal: span names, opt-in attributes and parents follow the messaging conventions, and spans show a job's kind and its abort. Method: as
// in trace_test.go.

import (
	"context"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"go.opentelemetry.io/otel/attribute"
	"go.opentelemetry.io/otel/codes"
	"go.opentelemetry.io/otel/trace"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/otelbourse"
)

func TestTemporaryQueuesAreNotInSpanNames(t *testing.T) {
	for _, q := range []bourse.Queue{
		{Name: "reply-1", Exclusive: true, Transient: true}, {Name: "reply-2", AutoDelete: true, Transient: true},
		{Name: "reply-3", Expires: time.Hour},
	} {
		run(t, otelbourse.Options{}, func(t *traced) {
			require.NoError(t, t.b.Declare(t.ctx, q, bourse.Exchange{Name: q.Name}))
			m := bourse.Message{RoutingKey: q.Name}
			require.NoError(t, t.b.PublishBatch(t.ctx, []bourse.Message{m}))
			ds := []*bourse.Delivery{t.get(q.Name)}
			require.NoError(t, t.b.ProcessBatch(t.ctx, ds, func(ctx context.Context) error { return t.b.AckBatch(ctx, ds) }))
			require.NoError(t, t.b.Publish(t.ctx, m))
			t.work(q.Name, succeed)
			for _, s := range t.spans("create", "send", "ack", "process", "send", "process", "ack") {
				got := attributes(s)
				require.Equal(t, []any{q.Name, true}, []any{got["messaging.destination.name"], got["messaging.destination.temporary"]})
			}

			require.NoError(t, t.b.Publish(t.ctx, bourse.Message{Exchange: q.Name}))
			require.NotContains(t, attributes(t.spans("send " + q.Name)[0]), "messaging.destination.temporary")
		})
	}
	run(t, otelbourse.Options{}, func(t *traced) {
		require.NoError(t, t.b.Declare(t.ctx, bourse.Queue{Name: "fast", Transient: true}, bourse.Queue{Name: "wide", Shards: 2}))
		for _, queue := range []string{"fast", "wide", "reply-to-a-client-that-left"} {
			require.NoError(t, t.b.Publish(t.ctx, bourse.Message{RoutingKey: queue, Transient: true}))
		}
		t.spans("send fast", "send wide", "send")
	})
}

func TestBodySizeIsOptIn(t *testing.T) {
	for _, on := range []bool{false, true} {
		run(t, otelbourse.Options{BodySize: on}, func(t *traced) {
			require.NoError(t, t.b.PublishBatch(t.ctx, []bourse.Message{{RoutingKey: "q", Body: []byte("abc")}}))
			t.work("q", succeed)
			all := t.spans("create q", "send q", "process q", "ack q")
			lists := [][]attribute.KeyValue{all[0].Attributes, all[1].Links[0].Attributes, all[2].Attributes, all[3].Attributes}
			for _, list := range lists {
				set := attribute.NewSet(list...)
				size, has := set.Value("messaging.message.body.size")
				require.Equal(t, []bool{on, on}, []bool{has, size.AsInt64() == 3})
			}
		})
	}
}

func TestParentOfProcess(t *testing.T) {
	calls := map[string]func(*traced, context.Context) error{
		"WorkOne": func(t *traced, ctx context.Context) error {
			return t.b.WorkOne(ctx, "q", succeed, bourse.WorkOptions{})
		},
		"Process": func(t *traced, ctx context.Context) error {
			d := t.get("q")
			return t.b.Process(ctx, d, func(context.Context) error { return d.Ack() })
		},
	}
	for _, c := range []struct {
		name   string
		opts   otelbourse.Options
		within bool // the call is made within the span "request"
		parent string
		links  []string
	}{
		{"alone", otelbourse.Options{}, false, "send", []string{"send"}},
		{"within a span", otelbourse.Options{}, true, "request", []string{"send"}},
		{"MessageAsParent", otelbourse.Options{MessageAsParent: true}, true, "send", []string{"send", "request"}},
		{"LinksOnly wins", otelbourse.Options{MessageAsParent: true, LinksOnly: true}, true, "request", []string{"send"}},
	} {
		for name, call := range calls {
			t.Run(name+"/"+c.name, func(t *testing.T) {
				run(t, c.opts, func(t *traced) {
					names := map[trace.SpanID]string{t.send().SpanContext.SpanID(): "send", t.request.SpanID(): "request"}
					ctx := t.Context()
					if c.within {
						ctx = t.ctx
					}
					require.NoError(t, call(t, ctx))
					process := t.exporter.GetSpans()[0]
					var linked []string
					for _, id := range links(process) {
						linked = append(linked, names[id])
					}
					require.Equal(t, []any{"process q", c.parent, c.links}, []any{process.Name, names[process.Parent.SpanID()], linked})
				})
			})
		}
	}
}

func TestSpansHaveTheKind(t *testing.T) {
	run(t, otelbourse.Options{}, func(t *traced) {
		_, err := bourse.Kind[int]{Name: "welcome", Queue: "q"}.Enqueue(t.ctx, t.b, 1)
		require.NoError(t, err)
		t.work("q", succeed)
		for _, s := range t.spans("send q", "process q", "ack q") {
			require.Equal(t, "welcome", attributes(s)["messaging.bourse.message.kind"], s.Name)
		}
		require.NotContains(t, attributes(t.send()), "messaging.bourse.message.kind")
	})
}

// Whatever the handler returns after an abort, the broker ignores it, and the spans say so.
func TestAbort(t *testing.T) {
	abort := []string{"process q", "abort q"}
	for name, c := range map[string]struct {
		result func(*traced, context.Context, *bourse.Delivery) error
		spans  []string
		failed int // the index of the span with the error "aborted"; -1: none
	}{
		"stops":    {func(_ *traced, ctx context.Context, _ *bourse.Delivery) error { return ctx.Err() }, abort, 0},
		"rejects":  {func(*traced, context.Context, *bourse.Delivery) error { return bourse.Reject(nil) }, abort, 0},
		"succeeds": {func(*traced, context.Context, *bourse.Delivery) error { return nil }, abort, -1},
		"acks": {func(t *traced, ctx context.Context, d *bourse.Delivery) error {
			_ = t.b.Ack(ctx, d)
			return nil
		}, []string{"ack q", "process q"}, 0},
	} {
		t.Run(name, func(t *testing.T) {
			run(t, otelbourse.Options{}, func(t *traced) {
				require.NoError(t, t.b.Broker.Publish(t.ctx, bourse.Message{RoutingKey: "q", ID: "job"}))
				t.work("q", func(ctx context.Context, d *bourse.Delivery) error {
					if err := t.b.Abort(t.ctx, "q", "job"); err != nil {
						t.Error(err)
						return nil
					}
					<-ctx.Done()
					return c.result(t, ctx, d)
				})
				for i, s := range t.spans(c.spans...) {
					want := []any{codes.Unset, nil}
					if i == c.failed {
						want = []any{codes.Error, "aborted"}
					}
					require.Equal(t, want, []any{s.Status.Code, attributes(s)["error.type"]}, s.Name)
				}
				require.Zero(t, t.stats().Released)
			})
		})
	}
}
