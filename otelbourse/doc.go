// Package otelbourse traces the messages of a broker with OpenTelemetry.
//
//	traced := otelbourse.Wrap(b, otelbourse.Options{})
//	_, err := traced.Enqueue(ctx, "mail", bourse.Message{Body: body}) // the span "send mail"
//	err = traced.Work(ctx, "mail", handler, bourse.WorkOptions{})     // "process mail", and "ack mail"
//
// The context of a trace travels in the header traceparent. So it is stored with the message, and outlasts retries,
// restarts, dead-lettering and replays. Spans follow version 1.44.0 of the semantic conventions for messaging.
// docs/monitoring.md lists them, and their attributes.
//
// send.go has the spans of publishers, process.go those of consumers, settle.go those of acks and nacks, headers.go the
// context in a message, and span.go what all spans share.
package otelbourse
