package bourse

// This file has the settings for retries. The decision is made in internal/machine/retry.go: Queue.fail counts the failure, and either
// requeues the message after its backoff or makes it a dead letter (deadletter.go).

import (
	"cmp"
	"strings"
	"time"
)

// Backoff is the delay before a retry. The zero value is no delay. After the n-th failure of a message the delay is
//
//	min(Min * Factor^(n-1), Max) * (1 ± Jitter)
//
// or the n-th element of Pauses, whose last element repeats. It never exceeds MaxDelay. NackAfter and RetryAfter override it for one
// failure, without jitter. A message in backoff counts against no prefetch or ack deadline.
type Backoff struct {
	Min time.Duration // the delay after the first failure
	Max time.Duration // the longest delay; default Min, which gives a constant delay
	// Factor multiplies the delay with each failure: 1 to MaxBackoffFactor, in steps of 0.01. The default is 2.
	Factor float64
	// Pauses lists explicit delays, instead of Min, Max and Factor: at most MaxPauses, each from 0 to MaxDelay.
	Pauses []time.Duration
	// Jitter is the fraction by which delays vary, so that messages which failed together are not retried together: 0 (the default) to 1,
	// in steps of 0.01. It is derived from the queue, message and failure count, so it is the same on all replicas and after a restart.
	Jitter float64
	// AtTail requeues a message at the tail of its priority level after the delay, instead of at its original position. It applies to Nack,
	// NackAfter, RetryAfter, a missed ack deadline and a delayed Release, provided that the delay is at least a nanosecond. It does not
	// apply to messages with a GroupID, which must stay in order. Arrival time, TTL, counters and Locator.Seq do not change.
	AtTail bool
}

// DefaultBackoff is an exponential backoff for messages that should be retried soon. It starts at 100 ms, doubles with each failure, and
// with jitter stays below 5 minutes. With DefaultRetries, a message outlasts an outage of half an hour; JobQueue retries for days. A queue
// uses DefaultBackoff only if you set it as Queue.Retry. The variable is shared by the whole program, so modify a copy.
var DefaultBackoff = Backoff{Min: 100 * time.Millisecond, Max: 4 * time.Minute, Jitter: 0.2}

// Limits of a Backoff.
const (
	MaxBackoffFactor = 10
	MaxPauses        = 64 // of Backoff.Pauses
)

// Values for Queue.MaxRetries. NoLimit is also a value for Queue.GroupConcurrency and in GroupLimits.
const (
	NoRetry = -2 // dead-letter a message at its first failure
	NoLimit = -1 // retry forever; allow a group any number of unacked messages
)

// fewRetries is the most retries that make sense without a backoff. So few are a choice: they bridge a glitch or a crash, not an outage.
const fewRetries = 3

// warnIfRetriesBurned logs a warning, once per queue, if the nack of d has used up many retries that had no backoff. It is called only
// after a nack that left the backoff to the queue, so a handler that chooses its own with RetryAfter or NackAfter causes no warning.
func (d *Delivery) warnIfRetriesBurned() {
	if d.Failures <= fewRetries || !d.LastAttempt() {
		return
	}
	queue := d.unacked.Consumer.Settings()
	backoff := cmp.Or(d.plain().Retry, &queue.Retry)
	if backoff.Delays() || !d.b.noBackoff.First(queue.DeclaredName()) {
		return
	}
	d.b.log.Warn("a job used up its retries without delay, since its queue has no retry backoff",
		"queue", queue.DeclaredName(), "id", strings.Clone(d.ID), "attempt", d.Failures+1,
		"cure", "bourse.JobQueue, or Queue.Retry; Reconcile changes a queue that exists")
}
