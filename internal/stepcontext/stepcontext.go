// Package stepcontext tells package outbox which step of a durable job calls it. Neither of those packages imports the other.
package stepcontext

import "context"

// Step is a step of a durable job.
type Step struct {
	Job        string // the same in every run of the job until it continues, and different for every other message
	Generation int64  // how often the job has called durable.Continue
	Name       string
}

type key struct{}

// With returns the context for the function of s.
func With(ctx context.Context, s Step) context.Context { return context.WithValue(ctx, key{}, s) }

// From returns the step whose function has got ctx.
func From(ctx context.Context) (Step, bool) {
	s, ok := ctx.Value(key{}).(Step)
	return s, ok
}
