// Package otelbourse adds OpenTelemetry tracing to a broker.
//
//	traced := otelbourse.Wrap(b, otelbourse.Options{})
//	_, err := traced.Enqueue(ctx, "mail", bourse.Message{Body: body}) // span "send mail"
//	err = traced.Work(ctx, "mail", handler, bourse.WorkOptions{})     // spans "process mail" and "ack mail"
//
// The trace context is propagated in the traceparent header. It is stored with the message, so it survives retries, restarts,
// dead-lettering and replays. Spans follow version 1.44.0 of the semantic conventions for messaging; docs/reference/monitoring.md lists
// them with their attributes.
package otelbourse
