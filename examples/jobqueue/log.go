package main

import (
	"context"
	"log/slog"
)

// withoutDeadLetters is a slog.Handler that drops the broker's warnings about dead letters, and passes on all other records. This program
// expects dead letters, since some files do not parse, and lists them in its own report. A service should usually keep these warnings.
type withoutDeadLetters struct{ slog.Handler }

func (h withoutDeadLetters) Handle(ctx context.Context, r slog.Record) error {
	if r.Message == "a message is dead-lettered" || r.Message == "more messages died" {
		return nil
	}
	return h.Handler.Handle(ctx, r)
}

func (h withoutDeadLetters) WithAttrs(attrs []slog.Attr) slog.Handler {
	return withoutDeadLetters{h.Handler.WithAttrs(attrs)}
}

func (h withoutDeadLetters) WithGroup(name string) slog.Handler {
	return withoutDeadLetters{h.Handler.WithGroup(name)}
}
