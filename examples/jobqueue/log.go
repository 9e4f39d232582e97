package main

import (
	"context"
	"log/slog"
	"slices"
)

// withoutFailures is a slog.Handler that drops the broker's records about failed jobs, and passes on all others. This program
// expects failures, since some files do not parse, and lists them in its own report. A service should usually keep these warnings.
type withoutFailures struct{ slog.Handler }

var aboutFailures = []string{
	"a job failed; further failures of its kind are summarized", "more jobs of this kind have failed", "jobs of this kind succeed again",
	"a message is dead-lettered", "more messages died", "a queue loses messages within a second, since it has no retry backoff",
}

func (h withoutFailures) Handle(ctx context.Context, r slog.Record) error {
	if slices.Contains(aboutFailures, r.Message) {
		return nil
	}
	return h.Handler.Handle(ctx, r)
}

func (h withoutFailures) WithAttrs(attrs []slog.Attr) slog.Handler {
	return withoutFailures{h.Handler.WithAttrs(attrs)}
}

func (h withoutFailures) WithGroup(name string) slog.Handler {
	return withoutFailures{h.Handler.WithGroup(name)}
}
