package outbox

import (
	"bytes"
	"context"
	"math"
)

// Flush waits until the broker has confirmed all jobs whose transactions committed before the call. Call it after a commit, before
// anything that looks for the job in the broker, such as Status, Abort or durable.Signal. It does not wait for later jobs, so it also
// returns under load. Nor does it wait for an upload to a bucket. The relay may be in any instance.
//
// A held row is waited for too, as is a relay that does not run, so use ctx to bound the call. Do not call Flush within a transaction: on
// SQLite the relay would wait for that.
//
// Errors: those of the database, and one that matches ctx.Err() and says what the last row waits for.
func (b *Box) Flush(ctx context.Context) error {
	b.pace.committed()
	if err := b.awaitReleases(ctx); err != nil {
		return errorf("flush: %w", err)
	}
	last := waitingRow{seq: math.MaxInt64}
	for pause := minPause; ctx.Err() == nil; pause = min(pause+pause/2, b.opts.Poll) {
		found, err := read(ctx, b, scanWaitingRow, b.selectWaitingRow("seq <= ?", "DESC"), last.seq)
		switch {
		case err != nil && ctx.Err() == nil:
			return errorf("flush: %w", err)
		case err != nil:
		case len(found) == 0:
			return nil
		case found[0].seq == last.seq && last.id != nil && !bytes.Equal(found[0].id, last.id): // SQLite has given its number to a later row
			last = waitingRow{seq: last.seq - 1}
		default:
			last = found[0]
			b.sleep(ctx, pause, nil)
		}
	}
	if last.id == nil {
		return errorf("flush: %w", ctx.Err())
	}
	return errorf("flush: a job for %.255q has not been relayed: %s: %w", last.destination, last.cause(), ctx.Err())
}

// awaitReleases waits until the marked rows whose jobs the broker has lost are new again.
func (b *Box) awaitReleases(ctx context.Context) error {
	for pause := minPause; ; pause = min(pause+pause/2, b.opts.Poll) {
		id := b.identity()
		if b.opts.ShareTable || b.isUnidentified(id) { // another broker may have the jobs
			return nil
		}
		if _, lost, err := b.lastMark(ctx, id); !lost {
			return err
		}
		if !b.sleep(ctx, pause, nil) {
			return errorf("the broker may have lost jobs, and no relay has taken their rows again: %w", ctx.Err())
		}
	}
}
