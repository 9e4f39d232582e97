package otelbourse_test

// Goal: the spans of a message follow the conventions, are connected, and show what the broker really did; and tracing does not change the
// message. Method: real brokers and the SDK's in-memory exporter.

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"runtime"
	"strings"
	"testing"
	"testing/synctest"
	"time"
	"unicode/utf8"

	"github.com/stretchr/testify/require"
	"go.opentelemetry.io/otel/baggage"
	"go.opentelemetry.io/otel/codes"
	"go.opentelemetry.io/otel/propagation"
	sdktrace "go.opentelemetry.io/otel/sdk/trace"
	"go.opentelemetry.io/otel/sdk/trace/tracetest"
	"go.opentelemetry.io/otel/trace"
	"go.opentelemetry.io/otel/trace/noop"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/otelbourse"
)

// traced is a broker with the queues q and dead, in a bubble of package synctest.
type traced struct {
	*testing.T
	b        *otelbourse.Broker
	ctx      context.Context // has the span "request"
	request  trace.SpanContext
	exporter *tracetest.InMemoryExporter
}

func run(t *testing.T, opts otelbourse.Options, f func(*traced)) {
	synctest.Test(t, func(t *testing.T) {
		exporter := tracetest.NewInMemoryExporter()
		provider := sdktrace.NewTracerProvider(sdktrace.WithSyncer(exporter))
		if opts.TracerProvider == nil {
			opts.TracerProvider = provider
		}
		b, err := bourse.NewBroker(t.Context(), bourse.Options{InMemory: true})
		require.NoError(t, err)
		defer func() { require.NoError(t, b.Shutdown(context.Background())) }()
		require.NoError(t, b.Declare(t.Context(),
			bourse.Queue{Name: "q", MaxRetries: 1, AckDeadline: time.Minute, DeadLetter: bourse.DeadLetter{RoutingKey: "dead"}},
			bourse.Queue{Name: "dead"}, bourse.Exchange{Name: "x"}, bourse.Binding{Exchange: "x", Queue: "q", Key: "k"}))
		ctx, request := provider.Tracer("test").Start(t.Context(), "request")
		f(&traced{t, otelbourse.Wrap(b, opts), ctx, request.SpanContext(), exporter})
	})
}

// spans returns the spans that have ended since the last call, and checks their names.
func (t *traced) spans(names ...string) tracetest.SpanStubs {
	t.Helper()
	synctest.Wait()
	all := t.exporter.GetSpans()
	t.exporter.Reset()
	var got []string
	for _, s := range all {
		got = append(got, s.Name)
	}
	require.Equal(t, names, got)
	return all
}

// send publishes a message to q, and returns its span.
func (t *traced) send() tracetest.SpanStub {
	t.Helper()
	require.NoError(t, t.b.Publish(t.ctx, bourse.Message{RoutingKey: "q"}))
	return t.spans("send q")[0]
}

func (t *traced) get(queue string) *bourse.Delivery {
	t.Helper()
	d, err := t.b.Get(t.ctx, queue)
	require.NoError(t, err)
	return d
}

// work runs h until all goroutines are idle.
func (t *traced) work(queue string, h bourse.Handler) {
	ctx, stop := context.WithCancel(t.ctx)
	w, err := t.b.StartWork(ctx, queue, h, bourse.WorkOptions{})
	require.NoError(t, err)
	synctest.Wait()
	stop()
	require.NoError(t, w.Wait(t.ctx))
}

func (t *traced) stats() bourse.QueueStats {
	synctest.Wait()
	s, err := t.b.QueueStatsContext(t.Context(), "q")
	require.NoError(t, err)
	return s
}

func succeed(context.Context, *bourse.Delivery) error { return nil }

func attributes(s tracetest.SpanStub) map[string]any {
	all := map[string]any{}
	for _, a := range s.Attributes {
		all[string(a.Key)] = a.Value.AsInterface()
	}
	return all
}

func ids(spans ...tracetest.SpanStub) (all []trace.SpanID) {
	for _, s := range spans {
		all = append(all, s.SpanContext.SpanID())
	}
	return all
}

func links(s tracetest.SpanStub) (all []trace.SpanID) {
	for _, l := range s.Links {
		all = append(all, l.SpanContext.SpanID())
	}
	return all
}

func parentHeader(s tracetest.SpanStub) string {
	return fmt.Sprintf("00-%s-%s-01", s.SpanContext.TraceID(), s.SpanContext.SpanID())
}

func (t *traced) childOf(parent trace.SpanContext, s tracetest.SpanStub) {
	t.Helper()
	require.Equal(t, []any{parent.TraceID(), parent.SpanID()}, []any{s.SpanContext.TraceID(), s.Parent.SpanID()}, s.Name)
}

func TestSendProcessSettle(t *testing.T) {
	run(t, otelbourse.Options{}, func(t *traced) {
		own := map[string]any{"tenant": "a"}
		require.NoError(t, t.b.Publish(t.ctx, bourse.Message{Exchange: "x", RoutingKey: "k", ID: "m1", Headers: own, Body: []byte("abc")}))
		require.Equal(t, map[string]any{"tenant": "a"}, own)
		var inside trace.SpanContext
		var headers map[string]any
		t.work("q", func(ctx context.Context, d *bourse.Delivery) error {
			inside = trace.SpanContextFromContext(ctx)
			headers = d.Headers
			d.Message = bourse.Message{}
			d.Queue = "changed"
			return nil
		})
		all := t.spans("send x", "process q", "ack q")
		send, process, ack := all[0], all[1], all[2]
		require.Equal(t, map[string]any{"tenant": "a", "traceparent": parentHeader(send)}, headers)
		require.Equal(t, process.SpanContext, inside)
		t.childOf(t.request, send)
		t.childOf(send.SpanContext, process)
		t.childOf(process.SpanContext, ack)
		require.Equal(t, [][]trace.SpanID{nil, ids(send), ids(send)}, [][]trace.SpanID{links(send), links(process), links(ack)})
		want := map[string]any{
			"messaging.system": "bourse", "messaging.message.id": "m1", "messaging.bourse.destination.routing_key": "k",
		}
		for i, c := range []struct {
			kind            trace.SpanKind
			name, class, to string
		}{
			{trace.SpanKindProducer, "send", "send", "x"}, {trace.SpanKindConsumer, "process", "process", "q"},
			{trace.SpanKindClient, "ack", "settle", "q"},
		} {
			want["messaging.operation.name"] = c.name
			want["messaging.operation.type"] = c.class
			want["messaging.destination.name"] = c.to
			require.Equal(t, want, attributes(all[i]))
			require.Equal(t, []any{c.kind, codes.Unset}, []any{all[i].SpanKind, all[i].Status.Code})
			want["messaging.bourse.message.deliveries"] = int64(1)
			want["messaging.bourse.message.failures"] = int64(0)
		}
		require.EqualValues(t, 1, t.stats().Acked)
	})
}

func TestEnqueueAndPublishAsync(t *testing.T) {
	run(t, otelbourse.Options{}, func(t *traced) {
		id, err := t.b.Enqueue(t.ctx, "q", bourse.Message{Exchange: "ignored"})
		require.NoError(t, err)
		send := t.spans("send q")[0]
		require.Equal(t, id, attributes(send)["messaging.message.id"])
		require.Equal(t, parentHeader(send), t.get("q").Headers["traceparent"])

		require.NoError(t, t.b.Declare(t.ctx, bourse.Queue{Name: "one", MaxMessages: 1, Overflow: bourse.Block}))
		t.b.PublishAsync(t.ctx, bourse.Message{RoutingKey: "one"})
		t.b.PublishAsync(t.ctx, bourse.Message{RoutingKey: "one"})
		first := t.spans("send one")[0] // the second waits for room
		d := t.get("one")
		require.Equal(t, parentHeader(first), d.Headers["traceparent"])
		require.NoError(t, d.Ack())
		t.spans("send one")
	})
}

func TestSubmit(t *testing.T) {
	run(t, otelbourse.Options{}, func(t *traced) {
		s, err := t.b.Submit(t.ctx, "q", bourse.Message{})
		require.NoError(t, err)
		send := t.spans("send q")[0]
		require.Equal(t, s.ID, attributes(send)["messaging.message.id"])
		require.Equal(t, parentHeader(send), t.get("q").Headers["traceparent"])

		all, err := t.b.SubmitBatch(t.ctx, []bourse.Message{{RoutingKey: "q"}, {RoutingKey: "q"}})
		require.NoError(t, err)
		created, d := t.spans("create q", "create q", "send q")[0], t.get("q")
		require.Equal(t, []any{all[0].ID, parentHeader(created)}, []any{d.ID, d.Headers["traceparent"]})
	})
}

func TestJobWithoutItsQueue(t *testing.T) {
	run(t, otelbourse.Options{}, func(t *traced) {
		m, err := bourse.Kind[int]{Name: "n", Queue: "none"}.Message(1)
		require.NoError(t, err)
		for _, row := range []struct {
			mandatory bool
			errorType string
		}{{false, "not_found"}, {true, "unroutable"}} {
			m.Mandatory = row.mandatory
			require.ErrorIs(t, t.b.Publish(t.ctx, m), bourse.ErrNotFound)
			require.Equal(t, row.errorType, attributes(t.spans("send")[0])["error.type"])
		}
		m.Mandatory = false
		require.ErrorIs(t, t.b.PublishAsync(t.ctx, m).Wait(t.ctx), bourse.ErrNotFound)
		require.ErrorIs(t, t.b.PublishBatch(t.ctx, []bourse.Message{m}), bourse.ErrNotFound)
		require.ErrorIs(t, t.b.PublishAtomic(t.ctx, []bourse.Message{m}), bourse.ErrNotFound)
	})
}

func TestFailedSends(t *testing.T) {
	run(t, otelbourse.Options{}, func(t *traced) {
		m := bourse.Message{RoutingKey: "none", Mandatory: true}
		require.ErrorIs(t, t.b.Publish(t.ctx, m), bourse.ErrUnroutable)
		require.ErrorIs(t, t.b.PublishAsync(t.ctx, m).Wait(t.ctx), bourse.ErrUnroutable)
		synctest.Wait()
		require.ErrorIs(t, t.b.PublishBatch(t.ctx, []bourse.Message{m}), bourse.ErrUnroutable)
		all := t.spans("send", "send", "create", "send")
		for _, s := range append(all[:2], all[3]) {
			require.Equal(t, []any{codes.Error, "unroutable"}, []any{s.Status.Code, attributes(s)["error.type"]})
		}

		require.ErrorIs(t, t.b.Publish(t.ctx, bourse.Message{RoutingKey: "\xff", ID: "a" + strings.Repeat("é", 999)}), bourse.ErrInvalid)
		s := t.spans("send")[0]
		text := fmt.Sprint(attributes(s), s.Status)
		require.True(t, utf8.ValidString(text) && len(text) < 1000, text)

		wrong := bourse.Message{RoutingKey: "q", Headers: map[string]any{"h": struct{}{}}}
		require.Equal(t, t.b.Broker.Publish(t.ctx, wrong).Error(), t.b.Publish(t.ctx, wrong).Error())
		require.ErrorIs(t, t.b.Work(t.ctx, "q", nil, bourse.WorkOptions{}), bourse.ErrInvalid)
	})
}

func TestBatchesLink(t *testing.T) {
	run(t, otelbourse.Options{}, func(t *traced) {
		shared := map[string]any{"h": 1}
		ms := []bourse.Message{{RoutingKey: "q", ID: "a", Headers: shared}, {RoutingKey: "q", ID: "b", Headers: shared}}
		require.NoError(t, t.b.PublishBatch(t.ctx, ms))
		require.Equal(t, []any{1, 1, 1}, []any{len(shared), len(ms[0].Headers), len(ms[1].Headers)})
		sent := t.spans("create q", "create q", "send q")

		sub, err := t.b.Subscribe(t.ctx, "q", bourse.SubscribeOptions{})
		require.NoError(t, err)
		ds, err := sub.NextBatch(t.ctx, 10)
		require.NoError(t, err)
		for i, d := range ds {
			require.Equal(t, []any{parentHeader(sent[i]), trace.SpanKindProducer}, []any{d.Headers["traceparent"], sent[i].SpanKind})
		}
		require.NoError(t, t.b.ProcessBatch(t.ctx, ds, func(ctx context.Context) error { return t.b.AckBatch(ctx, ds) }))
		done := t.spans("ack q", "process q")
		for _, s := range append(done, sent[2]) {
			require.Equal(t, ids(sent[:2]...), links(s), s.Name)
			require.EqualValues(t, 2, attributes(s)["messaging.batch.message_count"])
			require.NotContains(t, attributes(s), "messaging.message.id")
		}
		require.Equal(t, trace.SpanKindClient, sent[2].SpanKind)
		t.childOf(t.request, done[1])
		t.childOf(done[1].SpanContext, done[0])
		require.EqualValues(t, 2, t.stats().Acked)

		require.NoError(t, t.b.PublishAtomic(t.ctx, []bourse.Message{{RoutingKey: "q"}, {RoutingKey: "dead"}, {RoutingKey: "q"}}))
		require.NoError(t, t.b.PublishBatch(t.ctx, nil))
		t.spans("create q", "create dead", "create q", "send")
	})
}

func TestOptions(t *testing.T) {
	run(t, otelbourse.Options{LinksOnly: true, NoCreateSpans: true}, func(t *traced) {
		require.NoError(t, t.b.PublishBatch(t.ctx, []bourse.Message{{RoutingKey: "q"}, {RoutingKey: "q"}}))
		t.work("q", succeed)
		all := t.spans("send q", "process q", "ack q", "process q", "ack q")
		require.Equal(t, trace.SpanKindProducer, all[0].SpanKind)
		for _, process := range []tracetest.SpanStub{all[1], all[3]} {
			require.False(t, process.Parent.IsValid())
			require.Equal(t, ids(all[0]), links(process))
		}
	})
	run(t, otelbourse.Options{TracerProvider: noop.NewTracerProvider()}, func(t *traced) {
		require.NoError(t, t.b.PublishAsync(t.Context(), bourse.Message{RoutingKey: "q"}).Wait(t.ctx))
		require.Empty(t, t.get("q").Headers)
	})
}

// The result of a handler gets a span for the broker's settlement, and the broker settles as it would without tracing.
func TestResultsOfHandlers(t *testing.T) {
	refused := &fs.PathError{Op: "open", Path: "p", Err: fs.ErrPermission}
	for name, c := range map[string]struct {
		result              func() error
		settle, class, note string
	}{
		"error":       {func() error { return refused }, "nack", "*fs.PathError", refused.Error()},
		"RetryAfter":  {func() error { return bourse.RetryAfter(refused, 0) }, "nack", "*fs.PathError", refused.Error()},
		"Reject":      {func() error { return bourse.Reject(refused) }, "reject", "*fs.PathError", refused.Error()},
		"wrapped":     {func() error { return fmt.Errorf("a: %w", bourse.Reject(context.Canceled)) }, "reject", "canceled", "a: "},
		"panic":       {func() error { panic("boom") }, "nack", "panic", "panic: boom"},
		"Goexit":      {func() error { runtime.Goexit(); return nil }, "nack", "goexit", "the handler called runtime.Goexit"},
		"nil pointer": {func() error { return (*fs.PathError)(nil) }, "nack", "*fs.PathError", "in the error that the handler returned"},
	} {
		t.Run(name, func(t *testing.T) {
			run(t, otelbourse.Options{}, func(t *traced) {
				send := t.send()
				t.work("q", func(context.Context, *bourse.Delivery) error { return c.result() })
				names, reason := []string{"process q", c.settle + " q"}, bourse.ReasonRejected
				if c.settle == "nack" {
					names = append(names, names...)
					reason = bourse.ReasonDeliveryLimit
				}
				all := t.spans(names...)
				for i := 0; i < len(all); i += 2 {
					t.childOf(send.SpanContext, all[i])
					t.childOf(all[i].SpanContext, all[i+1])
					got := attributes(all[i])
					require.Equal(t, []any{codes.Error, c.class}, []any{all[i].Status.Code, got["error.type"]})
					require.EqualValues(t, i/2, got["messaging.bourse.message.failures"])
				}
				if name == "panic" {
					require.Contains(t, all[0].Events[0].Attributes[2].Value.AsString(), "TestResultsOfHandlers")
				}
				death := t.get("dead").Deaths[0]
				require.Equal(t, reason, death.Reason)
				require.Contains(t, death.Note, c.note)
			})
		})
	}
}

func TestDeadLettersAndReplaysStayInTheTrace(t *testing.T) {
	run(t, otelbourse.Options{MessageAsParent: true}, func(t *traced) {
		send := t.send()
		require.NoError(t, t.get("q").Reject("no"))
		synctest.Wait()
		d := t.get("dead")
		require.NoError(t, t.b.Process(t.ctx, d, func(ctx context.Context) error { return t.b.Release(ctx, d, 0) }))
		look := t.spans("release dead", "process dead")[1]
		t.childOf(send.SpanContext, look)
		require.Equal(t, append(ids(send), t.request.SpanID()), links(look))
		require.Subset(t, attributes(look), map[string]any{
			"messaging.bourse.message.death.queue": "q", "messaging.bourse.message.death.reason": "rejected",
		})
		_, err := t.b.Replay(t.ctx, "dead", bourse.ReplayOptions{})
		require.NoError(t, err)
		t.work("q", succeed)
		t.childOf(send.SpanContext, t.spans("process q", "ack q")[0])
	})
}

func TestHandlerThatStopsOrIsLate(t *testing.T) {
	run(t, otelbourse.Options{}, func(t *traced) {
		t.send()
		ctx, stop := context.WithCancel(t.ctx)
		stopping := func(context.Context, *bourse.Delivery) error { stop(); return ctx.Err() }
		require.NoError(t, t.b.Work(ctx, "q", stopping, bourse.WorkOptions{}))
		t.spans("process q", "release q")
		t.work("q", func(ctx context.Context, _ *bourse.Delivery) error {
			<-ctx.Done()
			return errors.New("the grace is over")
		})
		t.spans("process q", "release q")
		require.Equal(t, []uint64{2, 0}, []uint64{t.stats().Released, t.stats().Failed})

		ctx, stop = context.WithCancel(t.ctx)
		require.NoError(t, t.b.Work(ctx, "q", func(context.Context, *bourse.Delivery) error {
			<-time.After(150 * time.Second) // beyond the ack deadline, and the time to return
			stop()
			return nil
		}, bourse.WorkOptions{Grace: time.Hour}))
		require.Equal(t, "stale_delivery", attributes(t.exporter.GetSpans()[1])["error.type"])
	})
}

func TestHandlerThatSettles(t *testing.T) {
	run(t, otelbourse.Options{}, func(t *traced) {
		b, ignored := t.b, errors.New("ignored")
		for i, c := range []struct {
			name   string
			settle bourse.Handler
		}{
			{"ack q", b.Ack}, {"ack q", b.AckSync},
			{"nack q", func(ctx context.Context, d *bourse.Delivery) error { return b.NackAfter(ctx, d, time.Hour) }},
			{"reject q", func(ctx context.Context, d *bourse.Delivery) error { return b.Reject(ctx, d, "no") }},
			{"release q", func(ctx context.Context, d *bourse.Delivery) error { return b.Release(ctx, d, time.Hour) }},
		} {
			t.send()
			t.work("q", func(ctx context.Context, d *bourse.Delivery) error { return errors.Join(c.settle(ctx, d), ignored) })
			require.Equal(t, codes.Unset, t.spans(c.name, "process q")[0].Status.Code, i)
		}
		t.send()
		t.work("q", func(_ context.Context, d *bourse.Delivery) error { return d.Release(time.Hour) })
		t.spans("process q")
		t.send()
		require.NoError(t, b.Nack(t.ctx, t.get("q")))
		s := t.stats()
		require.Equal(t, []uint64{2, 3, 2, 1}, []uint64{s.Acked, s.Failed, s.Released, s.Dead})
	})
}

func TestMessageKeepsItsContext(t *testing.T) {
	run(t, otelbourse.Options{}, func(t *traced) {
		send, d := t.send(), t.get("q")
		require.NoError(t, t.b.AckAndPublish(t.ctx, d, d.Message, bourse.Message{RoutingKey: "dead"}))
		all := t.spans("create dead", "send", "ack q")
		require.Equal(t, ids(send, all[0]), links(all[1]))
		d = t.get("q")
		require.Equal(t, parentHeader(send), d.Headers["traceparent"])

		d.Headers["traceparent"] = []byte(parentHeader(send))
		require.NoError(t, t.b.Publish(t.ctx, d.Message))
		again := t.spans("send q")[0]
		require.Equal(t, []any{trace.SpanKindClient, ids(send)}, []any{again.SpanKind, links(again)})
		require.Equal(t, d.Headers, t.get("q").Headers)
	})
}

func TestWrongContexts(t *testing.T) {
	run(t, otelbourse.Options{}, func(t *traced) {
		for _, h := range []map[string]any{nil, {"traceparent": "nonsense", "tracestate": "a=b"}, {"traceparent": 7}} {
			m := bourse.Message{RoutingKey: "q", Headers: h}
			require.NoError(t, t.b.Broker.Publish(t.ctx, m))
			t.work("q", succeed)
			process := t.spans("process q", "ack q")[0]
			require.False(t, process.Parent.IsValid(), "the span around the Work is not its parent")
			require.Empty(t, process.Links)

			require.NoError(t, t.b.Publish(t.ctx, m))
			require.Equal(t, map[string]any{"traceparent": parentHeader(t.spans("send q")[0])}, t.get("q").Headers)
		}
	})
}

func TestHeadersAtTheirLimits(t *testing.T) {
	both := propagation.NewCompositeTextMapPropagator(propagation.TraceContext{}, propagation.Baggage{})
	run(t, otelbourse.Options{Propagator: both}, func(t *traced) {
		bag, err := baggage.Parse("user=7")
		require.NoError(t, err)
		many := func(n int) map[string]any {
			h := map[string]any{}
			for i := range n {
				h[fmt.Sprint(i)] = "v"
			}
			return h
		}
		for _, c := range []struct {
			headers map[string]any
			more    int
		}{
			{many(bourse.MaxHeaders), 0}, {many(bourse.MaxHeaders - 1), 1}, {many(bourse.MaxHeaders - 2), 2},
			{map[string]any{"h": strings.Repeat("v", bourse.MaxHeaderBytes-10)}, 0},
			{map[string]any{"h": strings.Repeat("v", bourse.MaxHeaderBytes-80)}, 1},
		} {
			before := maps.Clone(c.headers)
			require.NoError(t, t.b.Publish(baggage.ContextWithBaggage(t.ctx, bag), bourse.Message{RoutingKey: "q", Headers: c.headers}))
			require.Equal(t, before, c.headers)
			_, dropped := attributes(t.spans("send q")[0])["messaging.bourse.context_dropped"]
			d := t.get("q")
			_, carries := d.Headers["traceparent"]
			require.Equal(t, []any{len(before) + c.more, c.more == 0, c.more > 0}, []any{len(d.Headers), dropped, carries})
			require.NoError(t, t.b.Process(t.ctx, d, func(ctx context.Context) error {
				require.Equal(t, c.more == 2, baggage.FromContext(ctx).Member("user").Value() == "7")
				return nil
			}))
			t.spans("process q")
		}
	})
}

func TestKindsAndMiddleware(t *testing.T) {
	run(t, otelbourse.Options{}, func(t *traced) {
		_, err := bourse.Kind[int]{Name: "new", Queue: "q"}.Enqueue(t.ctx, t.b, 1)
		require.NoError(t, err)
		send := t.spans("send q")[0]
		require.NoError(t, t.b.WorkOne(t.ctx, "q", bourse.Mux(), bourse.WorkOptions{}))
		require.Equal(t, codes.Unset, t.spans("process q", "release q")[0].Status.Code)

		ctx, stop := context.WithCancel(t.ctx)
		var within trace.SpanID
		refuses := func(next bourse.Handler) bourse.Handler {
			return func(ctx context.Context, d *bourse.Delivery) error {
				defer stop()
				within = trace.SpanContextFromContext(ctx).SpanID()
				return bourse.Reject(next(ctx, d))
			}
		}
		opts := bourse.WorkOptions{Middleware: bourse.Chain(refuses)}
		require.NoError(t, t.b.WorkQueues(ctx, map[string]int{"q": 1}, succeed, opts))
		process := t.spans("process q", "reject q")[0]
		t.childOf(send.SpanContext, process)
		require.Equal(t, process.SpanContext.SpanID(), within)
		require.EqualValues(t, 1, t.stats().Dead)
	})
}

func TestTimeoutTakesTheLastHeader(t *testing.T) {
	run(t, otelbourse.Options{}, func(t *traced) {
		m := bourse.Message{RoutingKey: "q", Timeout: time.Second, Headers: map[string]any{}}
		for i := range bourse.MaxHeaders - 1 {
			m.Headers[fmt.Sprint(i)] = "v"
		}
		require.NoError(t, t.b.Publish(t.ctx, m))
		require.Equal(t, m.Headers, t.get("q").Headers)
	})
}
