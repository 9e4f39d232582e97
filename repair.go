package bourse

import (
	"context"
	"errors"
	"fmt"

	"github.com/boursemq/bourse/internal/local"
	"github.com/boursemq/bourse/internal/repair"
	"github.com/boursemq/bourse/storage"
)

// RepairReport says what Repair found and did.
type RepairReport struct {
	// Kept is the directory with the files as they were. It is a new directory inside the repaired one. Empty: nothing
	// was damaged, and nothing was written.
	Kept string
	// Losses are the damaged places, with what was there as far as that can be determined.
	Losses []RepairLoss
	// Mended counts the places where one bit was wrong. They were restored, and nothing is missing there.
	Mended int
	// Messages counts the intact messages in all queues.
	Messages int
	// Repeats counts acks and other results of deliveries that were dropped, because it is not certain which message
	// they belong to. As many messages are delivered again, although they were done or had failed before.
	Repeats int
	// Parked counts the messages that are now in ParkingQueue because the declaration of their queue is lost. Replay
	// skips them, because they did not die. Declare the queue, then Get each message and return it with AckAndPublish.
	Parked int
}

// RepairLoss is one lost message, or a damaged place whose contents are unknown.
type RepairLoss struct {
	File   string
	Offset int64
	// Queue and ID are those of the message, as the damaged place reads, so they may be damaged too. They are empty if
	// they cannot be read.
	Queue string
	ID    string
	// Records is the maximum number of records that may be lost here: messages, results of deliveries, declarations and
	// others. 0: none, except what other losses name.
	Records int
}

// String returns a line for an operator.
func (l RepairLoss) String() string {
	where := fmt.Sprintf("%s is damaged at offset %d", l.File, l.Offset)
	switch {
	case l.Records == 0:
		return where + ", and no message is lost by that"
	case l.ID != "" && l.Queue != "":
		return fmt.Sprintf("message %q of queue %q is lost: %s", l.ID, l.Queue, where)
	case l.ID != "":
		return fmt.Sprintf("message %q is lost: %s", l.ID, where)
	case l.Queue != "":
		return fmt.Sprintf("a message of queue %q is lost: %s", l.Queue, where)
	}
	return fmt.Sprintf("up to %d records are lost: %s", l.Records, where)
}

// Repair makes a damaged directory open again, with everything in it that is intact. NewBroker refuses a directory if
// data is damaged that it needs to open, and never repairs by itself, because a backup may have what is missing. Repair
// does not change a directory without damage. A last record that a crash cut off is no damage either: opening the
// directory is enough.
//
// Before the first change all files are copied to RepairReport.Kept, which takes as much space again. Remove the copy
// when you no longer need it. After an error, a crash or a power cut Repair can be called again, and nothing is lost by
// it.
//
// Data with a single flipped bit is restored. A message that cannot be read is removed, and reported in Losses. If more
// is lost the broker prefers to deliver a message twice to losing one:
//
//   - Behind the damage it is not known which messages were delivered and settled, so these are delivered again
//     (Repeats). So may be messages that were purged or cancelled there, and publishes that were refused at a limit or
//     as a duplicate.
//   - Messages whose queue is not known are in ParkingQueue.
//   - If the newest checkpoint is lost, and with it the contents of files that have been reused, all messages that are
//     still in the files are delivered again. Messages of a queue whose declaration is not in the files are in
//     ParkingQueue.
//
// Errors: ErrDirInUse; ErrForeignDir if it is no broker's directory or that of a newer version; ErrDiskFull;
// ErrStorage; or ctx.Err(). The directory is then as it was, or as damaged as before.
func Repair(ctx context.Context, dir string) (RepairReport, error) {
	if err := local.RefuseNodeDir(dir); err != nil {
		return RepairReport{}, errorf("repair: %w", err)
	}
	return repairOn(ctx, storage.OS, storage.Shadow, dir)
}

// repairOn is Repair on a file system. shadow returns a copy of it whose changes stay in memory.
func repairOn(ctx context.Context, files storage.FS, shadow func() storage.FS, dir string) (RepairReport, error) {
	r, err := repair.Run(ctx, files, shadow, dir, readAll)
	out := RepairReport{Kept: r.Kept, Mended: r.Mended, Messages: r.Messages, Repeats: r.Repeats, Parked: r.Parked}
	for _, l := range r.Losses {
		out.Losses = append(out.Losses, RepairLoss(l))
	}
	return out, err
}

// readAll is a repair.Verify.
func readAll(ctx context.Context, files storage.FS, dir string) (good, bad int, err error) {
	e, err := NewLocalEngine(dir, LocalOptions{FS: files, MinFreeDisk: -1})
	if err != nil {
		return 0, 0, err
	}
	b, err := NewBroker(ctx, Options{Engine: e, ScheduleWait: MaxDelay}) // runs of schedules are left to the program
	if err != nil {
		return 0, 0, err
	}
	defer func() { _ = b.Close() }() // it was only read
	for _, q := range b.Stats().Queues {
		for m, err := range b.Browse(ctx, q.Name, BrowseOptions{}) {
			switch {
			case err == nil:
				good++
			case m == nil || errors.Is(err, storage.ErrNoDescriptor):
				return good, bad, err
			default:
				bad++
			}
		}
	}
	return good, bad, ctx.Err()
}
