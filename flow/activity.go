package flow

import (
	"time"

	"github.com/boursemq/bourse/internal/backend"
	"github.com/boursemq/bourse/internal/clock"
	"github.com/boursemq/bourse/internal/model"
)

// JobState says what the job of an active step is doing.
type JobState string

// The states of the job of an active step.
const (
	JobRunning   JobState = "running"    // a consumer has it
	JobReady     JobState = "ready"      // it waits for its turn, and for a consumer with room
	JobLimited   JobState = "limited"    // it is ready, but a rate, Queue.Concurrency or message groups hold its whole queue back
	JobBackoff   JobState = "backoff"    // it has failed, and waits for its next attempt
	JobDelayed   JobState = "delayed"    // it has not failed, and waits for its Delay or for the pause of Delivery.Release
	JobSuspended JobState = "suspended"  // it is a durable job that sleeps, or awaits a signal
	JobInTransit JobState = "in_transit" // it is on its way to its queue, or the report of its end is on its way to the flow
	JobUnknown   JobState = "unknown"    // its queue has not answered
)

// Activity says why an active step has not ended yet. It comes from the step's queue, which needs no Queue.Status for it.
// In a cluster it may lag by a few milliseconds. In a queue with more than 65,536 unacked messages, a running step may show no earlier
// attempts.
type Activity struct {
	State     JobState  `json:"state"`
	Attempts  int       `json:"attempts,omitzero"`   // those that have failed, plus the running one; a replay restarts the count
	LastError string    `json:"last_error,omitzero"` // see bourse.Browsed.LastError
	Due       time.Time `json:"due,omitzero"`        // when the backoff, the delay, the suspension or a rate limit ends

	// These describe the queue, or the step's shard of it. They are false while the job is running.
	NoConsumer bool `json:"no_consumer,omitzero"` // no Work or subscription consumes from it; callers of Get and WorkOne do not count
	Paused     bool `json:"paused,omitzero"`
	// GroupPaused says that the step's message group is paused in that queue, see bourse.Broker.PauseGroup.
	GroupPaused bool `json:"group_paused,omitzero"`
}

// activityOf returns the Activity of an active step, by its index in the page of r.
func activityOf(r *backend.FlowReport, index int) Activity {
	if index >= len(r.Activities) || !r.Activities[index].Known {
		return Activity{State: JobUnknown}
	}
	found := &r.Activities[index]
	a := Activity{
		State: JobInTransit, Attempts: found.Failures, LastError: found.LastError, Due: clock.WallTime(found.Due, found.Offset),
		NoConsumer: found.NoConsumer, Paused: found.Paused, GroupPaused: found.GroupPaused,
	}
	switch {
	case found.State == model.StateUnacked:
		return Activity{State: JobRunning, Attempts: found.Failures + 1, LastError: found.LastError}
	case found.Suspended:
		a.State = JobSuspended
	case found.Limited:
		a.State = JobLimited
	case found.State == model.StateReady:
		a.State = JobReady
	case found.State == model.StateDelayed && found.Failures > 0:
		a.State = JobBackoff
	case found.State == model.StateDelayed:
		a.State = JobDelayed
	}
	return a
}
