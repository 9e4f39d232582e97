package otelbourse_test

import (
	"context"
	"fmt"
	"log"

	sdktrace "go.opentelemetry.io/otel/sdk/trace"
	"go.opentelemetry.io/otel/sdk/trace/tracetest"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/otelbourse"
)

func Example() {
	ctx, stop := context.WithCancel(context.Background())
	defer stop()
	exporter := tracetest.NewInMemoryExporter()
	provider := sdktrace.NewTracerProvider(sdktrace.WithSyncer(exporter))

	plain, err := bourse.NewBroker(ctx, bourse.Options{InMemory: true})
	if err != nil {
		log.Fatal(err)
	}
	b := otelbourse.Wrap(plain, otelbourse.Options{TracerProvider: provider})
	defer b.Close()
	if err := b.Declare(ctx, bourse.Queue{Name: "mail"}); err != nil {
		log.Fatal(err)
	}
	if _, err := b.Enqueue(ctx, "mail", bourse.Message{Body: []byte("hello")}); err != nil {
		log.Fatal(err)
	}
	err = b.Work(ctx, "mail", func(ctx context.Context, d *bourse.Delivery) error {
		stop() // ctx has the span "process mail", for the calls that a handler makes
		return nil
	}, bourse.WorkOptions{})
	if err != nil {
		log.Fatal(err)
	}

	spans := exporter.GetSpans()
	for _, s := range spans {
		fmt.Println(s.Name, s.SpanKind, s.SpanContext.TraceID() == spans[0].SpanContext.TraceID())
	}
	// Output:
	// send mail producer true
	// process mail consumer true
	// ack mail client true
}
