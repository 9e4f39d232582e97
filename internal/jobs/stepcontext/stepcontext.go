// Package stepcontext tells package outbox which step of a durable job calls it. Neither of those packages imports the other.
package stepcontext

import "context"

// Step is a step of a durable job, or the code of its handler outside the steps.
type Step struct {
	Job        string // the same in every run of the job until it continues, and different for every other message
	Generation int64  // how often the job has called durable.Continue
	Name       string // "": outside the steps
	Delivery   any    // the *bourse.Delivery of the job; set only outside the steps
}

type key struct{}

// With returns the context for the function of s.
func With(ctx context.Context, s Step) context.Context { return context.WithValue(ctx, key{}, s) }

// From returns the step whose function has got ctx. Outside its steps, a handler may also work on other deliveries than its own.
func From(ctx context.Context, delivery any) (Step, bool) {
	s, ok := ctx.Value(key{}).(Step)
	return s, ok && (s.Name != "" || s.Delivery == delivery)
}
