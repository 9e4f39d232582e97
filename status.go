package bourse

import (
	"context"
	"encoding/json"
	"time"
	"unicode/utf8"

	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/backend"
	"github.com/boursemq/bourse/internal/machine"
)

// StatusMemory says how long a queue remembers how its messages have ended, for Broker.Status. With the zero value the
// queue does not know its messages by ID, and they cost nothing for it. Otherwise each message in the queue takes about
// 90 bytes more of Options.MemoryLimit.
type StatusMemory struct {
	// Window is how long an outcome is remembered after its message has left the queue, at most MaxStatusWindow.
	Window time.Duration
	// MaxBytes limits the memory for outcomes: 8 KiB to 4 GiB, default DefaultStatusBytes. Each outcome counts 128 bytes and
	// its result or note. Above the limit the oldest is forgotten early, and counted in QueueStats.Forgotten. With
	// Queue.Shards the limit is for each shard, and the default is divided among them.
	//
	// The outcomes of all queues count against Options.MemoryLimit up to half of it, so that they never stop publishers by
	// themselves. What they take beyond that comes on top, and Options.Logger is told.
	MaxBytes int64
}

// Limits of a StatusMemory and of a Status.
const (
	MaxStatusWindow    = 90 * 24 * time.Hour
	DefaultStatusBytes = 32 << 20 // a quarter of a million outcomes without results
	MaxResultBytes     = 4 << 10
)

// JobState says whether a job waits, runs or has ended, and how.
type JobState string

const (
	JobWaiting   JobState = "waiting"   // for a consumer or for its time
	JobRunning   JobState = "running"   // a consumer has it, which with a prefetch may not have begun yet
	JobDone      JobState = "done"      // it was acked
	JobDead      JobState = "dead"      // it was rejected, failed too often, expired or was evicted
	JobCancelled JobState = "cancelled" // Cancel or Abort has removed it
)

// Status says what has become of a message in one queue. Fields that do not apply to its State are zero. As JSON it
// leaves those out, so an HTTP API can pass it on.
type Status struct {
	State JobState `json:"state"`
	// Attempt counts the deliveries that failed, and the one that is running or that ended the message.
	Attempt int `json:"attempt,omitzero"`
	// Since is when the message came to its State: when it arrived, was delivered, or ended. For a message that waits
	// for a retry it is still the arrival.
	Since time.Time `json:"since"`

	// Place is 1 for the first of the ready messages, in the order of Browse. With Queue.Shards it counts within one
	// shard. Groups and Fairness may serve others earlier. Beyond 10,000 it may be too low. It is 0 while the message waits
	// for Due.
	Place int `json:"place,omitzero"`
	// Due is when a delay, or the pause before a retry, is over.
	Due time.Time `json:"due,omitzero"`

	// LastError is that of Browsed, for a job that waits for a retry or runs again.
	LastError string `json:"last_error,omitzero"`

	Reason string `json:"reason,omitzero"` // JobDead: such as ReasonRejected
	Note   string `json:"note,omitzero"`   // JobDead: the error of the handler, see Death.Note
	// Where names the queues that took the dead message, up to 64 that still exist. It is empty while the message is on
	// its way there, and if it was dropped.
	Where []string `json:"where,omitzero"`

	Result []byte `json:"result_base64,omitzero"` // JobDone: see Delivery.SetResult; the caller owns it
}

// statusFields is Status without its methods.
type statusFields Status

// statusJSON has a result that is JSON as a value of its own.
type statusJSON struct {
	statusFields
	Value json.RawMessage `json:"result,omitzero"`
}

// MarshalJSON implements json.Marshaler. A Result that is JSON, as that of WithResult is, becomes the value of "result". Any
// other becomes "result_base64".
func (s Status) MarshalJSON() ([]byte, error) {
	j := statusJSON{statusFields: statusFields(s)}
	if json.Valid(s.Result) && utf8.Valid(s.Result) {
		j.Value, j.Result = s.Result, nil
	}
	return json.Marshal(j)
}

// UnmarshalJSON implements json.Unmarshaler, for what MarshalJSON writes.
func (s *Status) UnmarshalJSON(text []byte) error {
	j := statusJSON{statusFields: statusFields(*s)}
	if err := json.Unmarshal(text, &j); err != nil {
		return err
	}
	if *s = Status(j.statusFields); j.Value != nil {
		s.Result = j.Value
	}
	return nil
}

// errNoStatus is the error for a queue that does not know its messages by ID.
var errNoStatus = engine.Invalid("Queue.Status", "is not set")

// Status returns what has become of the message with an ID in a queue that has Queue.Status. It reads no message
// from the disk.
//
// An outcome is stored in the same commit as the end of its message, and Status reports it only when that is durable,
// which may take a sync. So done, dead and cancelled hold after any crash. Each node of a cluster shows all that was confirmed
// before the call.
//
// If the queue has several messages with the ID, Status is of the newest. Outcomes count only when it has none, and a
// new message, also one that Replay brings back, replaces the outcome. A duplicate (see Dedup) changes nothing.
//
// Errors: ErrNotFound if there is no such queue, or if it knows nothing of the ID. That is so after
// StatusMemory.Window, for a message that Purge, Replay or Repair has taken out, and for one that came before Update
// first set Queue.Status. An *InvalidError if Queue.Status is not set; ErrClosed, ErrStorage, ErrNoQuorum or ctx.Err().
func (b *Broker) Status(ctx context.Context, queue, id string) (Status, error) {
	t, err := b.backend.Track(ctx, queue, id, true)
	switch {
	case err != nil:
	case !t.Tracks:
		err = errNoStatus
	case !t.Found:
		err = ErrNotFound
	default:
		names, _ := b.backend.Topology()
		return statusOf(&t, names), nil
	}
	return Status{}, errorf("status of %.255q in %.255q: %w", id, queue, err)
}

func statusOf(t *backend.Tracked, names *machine.Topology) Status {
	s := Status{Attempt: int(t.Attempts), Since: machine.WallTime(t.At, t.Offset)}
	switch at := t.Position.State; {
	case at == machine.StateReady || at == machine.StateDelayed:
		s.State, s.Place, s.Due, s.Since = JobWaiting, t.Place, s.Since, machine.WallTime(t.Arrived, t.Offset)
		s.LastError = t.Error
	case at == machine.StateUnacked:
		s.State, s.LastError = JobRunning, t.Error
	case at == machine.StateDying || t.Fate == machine.FateDead:
		s.State, s.Reason, s.Note = JobDead, t.Reason.String(), t.Text
		for _, id := range t.Where {
			if def, ok := names.QueueByID(id); ok {
				s.Where = append(s.Where, def.WholeName())
			}
		}
	case t.Fate == machine.FateCancelled:
		s.State = JobCancelled
	default:
		if s.State = JobDone; t.Text != "" {
			s.Result = []byte(t.Text)
		}
	}
	return s
}
