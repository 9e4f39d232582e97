package model

import (
	"slices"
	"time"

	"github.com/boursemq/bourse/engine"
)

// A message's crashes are its deliveries in a row that ended with the loss of their consumer.
const (
	// SuspectCrashes is the number of crashes from which a message is a suspect. Most single crashes are nobody's fault.
	SuspectCrashes = 2
	// MinMaxCrashes is the lowest Settings.MaxCrashes. Only the crash of a suspect tells a message from its neighbours.
	MinMaxCrashes = SuspectCrashes + 1
	// MaxMaxCrashes is the highest Settings.MaxCrashes, and the number at which a message stops counting.
	MaxMaxCrashes = 255
	// JobQueueCrashes is MaxCrashes in bourse.JobQueue. With the waits of a suspect, the last crash comes after about nine hours.
	JobQueueCrashes = 6
)

func (d *Settings) validateMaxCrashes() *engine.InvalidError {
	n := d.MaxCrashes
	if n == 0 || n == NoLimit || n >= MinMaxCrashes && n <= MaxMaxCrashes {
		return nil
	}
	return engine.Invalid("Queue.MaxCrashes", "is %d, want %d to %d, 0 or NoLimit: it takes %d crashes to tell a job from its neighbours",
		n, MinMaxCrashes, MaxMaxCrashes, MinMaxCrashes)
}

// Delays reports whether b delays any retry.
func (b *Backoff) Delays() bool {
	return b.Min > 0 || slices.ContainsFunc(b.Pauses, func(p time.Duration) bool { return p > 0 })
}
