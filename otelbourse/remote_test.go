package otelbourse_test

import (
	"context"
	"testing"

	"github.com/stretchr/testify/require"
	sdktrace "go.opentelemetry.io/otel/sdk/trace"
	"go.opentelemetry.io/otel/sdk/trace/tracetest"
	"go.opentelemetry.io/otel/trace"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/otelbourse"
	"github.com/boursemq/bourse/remote"
)

// The publisher and the handler are two clients with their own tracer providers, and the server has none.
func TestTraceCrossesConnection(t *testing.T) {
	dir := t.TempDir()
	join := func() *bourse.Broker {
		b, err := remote.Share(t.Context(), bourse.Options{Dir: dir, Preallocate: 1})
		require.NoError(t, err)
		t.Cleanup(func() { require.NoError(t, b.Close()) })
		return b
	}
	client := func() (*otelbourse.Broker, *tracetest.InMemoryExporter) {
		exporter := tracetest.NewInMemoryExporter()
		provider := sdktrace.NewTracerProvider(sdktrace.WithSyncer(exporter))
		return otelbourse.Wrap(join(), otelbourse.Options{TracerProvider: provider}), exporter
	}
	server := join()
	require.NoError(t, server.Declare(t.Context(), bourse.Queue{Name: "q"}))
	publisher, sent := client()
	worker, handled := client()
	stats, err := server.StatsContext(t.Context())
	require.NoError(t, err)
	require.Len(t, stats.Clients, 2)

	_, err = publisher.Enqueue(t.Context(), "q", bourse.Message{})
	require.NoError(t, err)
	var inside trace.SpanContext
	ctx, stop := context.WithCancel(t.Context())
	defer stop()
	require.NoError(t, worker.Work(ctx, "q", func(ctx context.Context, _ *bourse.Delivery) error {
		inside = trace.SpanContextFromContext(ctx)
		stop()
		return nil
	}, bourse.WorkOptions{}))

	send, process := sent.GetSpans()[0], handled.GetSpans()[0]
	require.Equal(t, []string{"send q", "process q"}, []string{send.Name, process.Name})
	require.Equal(t, send.SpanContext.TraceID(), inside.TraceID())
	require.Equal(t, send.SpanContext.SpanID(), process.Parent.SpanID())
	require.Equal(t, ids(send), links(process))
}
