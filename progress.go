package bourse

import (
	"context"

	"github.com/boursemq/bourse/internal/model"
)

// MaxCheckpointBytes is the limit of Progress.Checkpoint.
const MaxCheckpointBytes = 4 << 10

// Progress is what a handler has saved of its work on a job. The broker does not interpret it.
type Progress struct {
	Done       int64  `json:"done,omitzero"`              // units of work completed, such as rows; not negative
	Total      int64  `json:"total,omitzero"`             // total units of work; 0: unknown
	Checkpoint []byte `json:"checkpoint_base64,omitzero"` // where to resume, such as a cursor; at most MaxCheckpointBytes
}

// IsZero reports whether p is empty, as for a job that has saved no progress.
func (p Progress) IsZero() bool { return p.Done == 0 && p.Total == 0 && len(p.Checkpoint) == 0 }

// SaveProgress replaces the progress of the job by a copy of p, and returns when that is durable. Later attempts read it with Progress,
// and Status and Browse show it. It works in any queue, and does not extend the ack deadline. Each call costs a commit, so save every few
// seconds and not for every row.
//
// The progress stays with the message until it is acked: through retries, Edit, dead-lettering and Replay. A duplicate that replaces the
// message (see Dedup) clears it, and it is not part of a message that is published again. It counts against Options.MemoryLimit.
//
// Errors: an *InvalidError if p exceeds a limit; ErrStaleDelivery if the broker has ended the delivery, so that a handler which has missed
// its deadline cannot overwrite the checkpoint of the next attempt; ErrUnknownDelivery if it is settled; ErrDiskFull; ErrOldMember; and
// ErrUnknownOutcome, after which either the old or the new progress is stored.
func (d *Delivery) SaveProgress(ctx context.Context, p Progress) error {
	err := d.unacked.Check()
	if wrong := model.Progress(p).Validate(); err == nil && wrong != nil {
		err = wrong
	}
	if err == nil {
		err = d.unacked.Consumer.SaveProgress(ctx, d.unacked.Ticket, model.Progress(p))
	}
	return d.describe("save the progress of", err)
}

// Progress returns what this or an earlier attempt has last saved with SaveProgress, or the zero value. The caller owns the checkpoint.
// Through package remote it takes a round trip. Errors: those of Ack if the delivery has ended, or ctx.Err().
func (d *Delivery) Progress(ctx context.Context) (Progress, error) {
	var p model.Progress
	err := d.unacked.Check()
	if err == nil {
		err = ctx.Err()
	}
	if err == nil {
		p, err = d.unacked.Consumer.Progress(ctx, d.unacked.Ticket)
	}
	return Progress(p), d.describe("read the progress of", err)
}

func progressOf(encoded string) Progress { return Progress(model.DecodeProgress(encoded)) }
