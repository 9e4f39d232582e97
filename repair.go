package bourse

import (
	"cmp"
	"context"
	"errors"
	"fmt"

	"github.com/boursemq/bourse/internal/clock"
	"github.com/boursemq/bourse/internal/embedded"
	"github.com/boursemq/bourse/internal/localengine"
	"github.com/boursemq/bourse/internal/offline/repair"
	"github.com/boursemq/bourse/storage"
)

// RepairReport describes what Repair found and did.
type RepairReport struct {
	// Kept is a new subdirectory with a copy of the original files. It is empty if nothing was corrupt, and then nothing was written.
	Kept string
	// Losses lists the corrupt regions, and their contents as far as known.
	Losses []RepairLoss
	// Mended counts the single-bit errors that were corrected without loss.
	Mended int
	// Messages counts the intact messages in all queues, and the steps that wait in flows.
	Messages int
	// Repeats is an upper bound for the messages that are delivered again, although intact records say that they were acked, rejected or
	// dead-lettered. It counts neither those that were purged or cancelled, nor those whose ack is among the Losses.
	Repeats int
	// Parked counts the messages that were moved to ParkingQueue: because their queue's declaration or their flow is lost, or as copies of
	// an UntilDone job. Replay skips them, since they have no Deaths. Declare the queue if need be, then Get each message and return it with
	// AckAndPublish.
	Parked int
}

// RepairLoss is one lost message, or a corrupt region with unknown contents.
type RepairLoss struct {
	File   string
	Offset int64
	// Queue and ID identify the message. They are read from the corrupt region, so they may be wrong, or empty if unreadable.
	Queue string
	ID    string
	// Records bounds the log records lost here, such as messages, acks and declarations. 0 means none beyond those in other losses.
	Records int
}

// String describes the loss in one line.
func (l RepairLoss) String() string {
	where := fmt.Sprintf("%s is corrupt at offset %d", l.File, l.Offset)
	switch {
	case l.Records == 0:
		return where + ", but no message is lost"
	case l.ID != "" && l.Queue != "":
		return fmt.Sprintf("message %q of queue %q is lost: %s", l.ID, l.Queue, where)
	case l.ID != "":
		return fmt.Sprintf("message %q is lost: %s", l.ID, where)
	case l.Queue != "":
		return fmt.Sprintf("a message of queue %q is lost: %s", l.Queue, where)
	}
	return fmt.Sprintf("up to %d records are lost: %s", l.Records, where)
}

// Repair salvages everything that is intact in a corrupt data directory, so that it opens again. NewBroker refuses such a directory and
// never repairs it automatically, because a backup may have the missing data. Repair leaves an intact directory unchanged. A last record
// that a crash has truncated is not corruption, and needs no repair.
//
// Repair first copies all files to RepairReport.Kept, which doubles the disk usage until you delete the copy. It is safe to run again after
// an error, a crash or a power cut.
//
// Single-bit errors are corrected. Unreadable messages are removed and listed in Losses. Beyond that, Repair prefers duplicates to loss:
//
//   - Acks that follow the corruption cannot be attributed, so their messages are redelivered (Repeats). Messages that were purged or
//     cancelled there, or refused at a limit, may reappear too. A queue that is left with such messages, or above its limits, neither
//     evicts its backlog nor counts it against new messages.
//   - With Dedup, the copies of a message that have the same headers and body become one. A copy with other content may be a job of its
//     own, and is kept unless OnDuplicate replaces it. With UntilDone it goes to ParkingQueue, so that two never run at once.
//   - Messages that follow the corruption get new sequence numbers, so their earlier Locators give ErrNotFound.
//   - Steps of flows that were running at the corruption run again, because the steps that they added may be lost.
//   - If the latest checkpoint is lost, together with the contents of reused segments, all messages still in the log are redelivered.
//   - Messages whose queue is unknown, or whose queue's declaration is lost, go to ParkingQueue.
//
// Errors: ErrDirInUse, ErrForeignDir, ErrDiskFull, ErrStorage or ctx.Err(). After an error the directory is no worse than before.
func Repair(ctx context.Context, dir string) (RepairReport, error) {
	if err := localengine.RefuseNodeDir(dir); err != nil {
		return RepairReport{}, errorf("repair: %w", err)
	}
	return repairOn(ctx, storage.OS, storage.Shadow, dir)
}

// repairOn is Repair on a given file system. shadow returns a view of it whose changes stay in memory.
func repairOn(ctx context.Context, files storage.FS, shadow func() storage.FS, dir string) (RepairReport, error) {
	r, err := repair.Run(ctx, files, shadow, dir, readAll)
	out := RepairReport{Kept: r.Kept, Mended: r.Mended, Messages: r.Messages, Repeats: r.Repeats, Parked: r.Parked}
	for _, l := range r.Losses {
		out.Losses = append(out.Losses, RepairLoss(l))
	}
	return out, err
}

// readAll is the repair.Verify that opens a broker on dir and counts its readable and unreadable messages.
func readAll(ctx context.Context, files storage.FS, dir string) (good, bad int, err error) {
	e, err := NewLocalEngine(dir, LocalOptions{FS: files, MinFreeDisk: -1})
	if err != nil {
		return 0, 0, err
	}
	// Browse misses messages that change state. So the clock stands still, and all that is overdue happens first.
	stopped := NewTestClock(clock.New(nil, nil).Shown())
	b, err := NewBroker(ctx, Options{Engine: e, Clock: stopped, ScheduleWait: MaxDelay}) // No schedule may run before the program starts.
	if err != nil {
		return 0, 0, err
	}
	defer func() { _ = b.Close() }() // it was only read
	stopped.Advance(0)
	stats, err := b.StatsContext(ctx)
	if err != nil {
		return 0, 0, err
	}
	for _, q := range stats.Queues {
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
	own, _ := b.backend.(*embedded.Broker) // NewBroker opens nothing else
	for err := range own.UnreadableRecords {
		if errors.Is(err, storage.ErrNoDescriptor) {
			return good, bad, err
		}
		bad++
	}
	for err := range own.ReadHeldSteps {
		switch {
		case errors.Is(err, storage.ErrNoDescriptor) || ctx.Err() != nil:
			return good, bad, cmp.Or(ctx.Err(), err)
		case err == nil:
			good++
		default:
			bad++
		}
	}
	return good, bad, ctx.Err()
}
