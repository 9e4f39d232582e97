package bourse

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"slices"
	"strings"

	"github.com/boursemq/bourse/internal/machine"
	"github.com/boursemq/bourse/internal/wire"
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
	if err := refuseNodeDir(dir); err != nil {
		return RepairReport{}, errorf("repair: %w", err)
	}
	return repair(ctx, storage.OS, storage.Shadow, dir)
}

// repair is Repair on a file system. shadow returns a copy of it whose changes stay in memory.
func repair(ctx context.Context, files storage.FS, shadow func() storage.FS, dir string) (r RepairReport, err error) {
	fail := func(err error) (RepairReport, error) {
		if !isKnown(err) {
			err = storageError(err)
		}
		if r.Kept != "" {
			err = errorf("%w; the old files are in %s", err, r.Kept)
		}
		return r, errorf("repair: %w", err)
	}
	names, err := shadow().ReadDir(dir)
	if err == nil && !slices.ContainsFunc(names, func(name string) bool { return name == "FORMAT" || strings.HasSuffix(name, ".log") }) {
		err = errorf("%w: there is no log in %s", ErrForeignDir, dir)
	}
	if err != nil {
		return fail(err)
	}
	bad, err := r.look(ctx, shadow(), dir)
	switch {
	case err == nil && bad == 0:
		return r, nil
	case errors.Is(err, storage.ErrNoDescriptor) || errors.Is(err, fs.ErrPermission): // no sign of corruption
		return fail(err)
	case err != nil && !errors.Is(err, ErrStorage) && !errors.Is(err, ErrForeignDir): // a damaged FORMAT file reads as foreign
		return fail(err)
	}
	// First on a copy in memory, so that a directory that cannot be repaired stays as it is.
	if err := new(RepairReport).salvage(ctx, shadow(), dir, true); err != nil {
		return fail(err)
	}
	if err := r.salvage(ctx, files, dir, false); err != nil {
		return fail(err)
	}
	if bad, err = r.look(ctx, shadow(), dir); err == nil && bad > 0 {
		err = errorf("%w: %d messages cannot be read", ErrStorage, bad)
	}
	if err != nil {
		return fail(err)
	}
	return r, nil
}

// isKnown reports whether err is one of the broker's, or of a context.
func isKnown(err error) bool {
	return slices.ContainsFunc([]error{
		ErrDirInUse, ErrForeignDir, ErrDiskFull, ErrStorage, context.Canceled, context.DeadlineExceeded,
	}, func(known error) bool { return errors.Is(err, known) })
}

// openError is storageError for errors that prevent a directory from opening. For damage it says how to repair the
// directory.
func openError(err error) error {
	err = storageError(err)
	if damage := (*storage.CorruptError)(nil); errors.As(err, &damage) {
		return errorf("%w; to recover all that is intact, use Repair or the command: bourse repair DIR", err)
	}
	return err
}

// look opens the directory as a broker does and reads all messages. It returns how many of them cannot be read.
func (r *RepairReport) look(ctx context.Context, files storage.FS, dir string) (bad int, err error) {
	e, err := NewLocalEngine(dir, LocalOptions{FS: files, MinFreeDisk: -1})
	if err != nil {
		return 0, err
	}
	b, err := NewBroker(ctx, Options{Engine: e, ScheduleWait: MaxDelay}) // runs of schedules are left to the program
	if err != nil {
		return 0, err
	}
	defer func() { _ = b.Close() }() // it was only read
	r.Messages = 0
	for _, q := range b.Stats().Queues {
		for m, err := range b.Browse(ctx, q.Name, BrowseOptions{}) {
			switch {
			case err == nil:
				r.Messages++
			case m == nil || errors.Is(err, storage.ErrNoDescriptor):
				return bad, err
			default:
				bad++
			}
		}
	}
	return bad, ctx.Err()
}

// salvage opens the log as far as it is intact, and saves the resulting state.
func (r *RepairReport) salvage(ctx context.Context, files storage.FS, dir string, dry bool) (err error) {
	var log *storage.Log
	s, missing, restored := machine.NewSalvager(), false, false
	how := &storage.Salvaging{Dry: dry, Found: func(d storage.Damage) {
		if d.Mended {
			r.Mended++
			return
		}
		if d.Pos != 0 && restored && !missing {
			if kept, ok := s.Stand(Ref(d.Pos), d.Payloads()[0]); ok {
				log.Keep(d.Pos, kept)
				r.Losses = append(r.Losses, RepairLoss{File: d.File, Offset: d.Offset})
				return
			}
		}
		if missing = missing || d.Records > 0; missing && restored {
			s.Begin()
		}
		r.note(s.M.Topology, d)
	}}
	marks, failed := make(chan storage.Mark, 1), make(chan error, 1)
	log, err = storage.Salvage(dir, storage.Options{
		FS: files, SegmentBytes: salvageSegmentBytes, CacheBytes: -1, AheadBytes: -1,
		Commit: func(_ []storage.Committed, err error) { // nothing is appended; Poke below triggers the call
			if err != nil {
				select {
				case failed <- err:
				default:
				}
				return
			}
			select {
			case marks <- log.Mark():
			default:
			}
		},
	}, how)
	r.Kept = how.Kept
	if err != nil {
		return err
	}
	defer func() {
		if closed := log.Close(); err == nil {
			err = closed
		}
	}()
	state, found, err := log.Checkpoint()
	if err != nil {
		return err
	}
	if found {
		err = scanCheckpoint(state, func(shard uint64, state io.Reader) error {
			if shard != firstShard {
				return errorf("%w: it holds more than one shard", ErrForeignDir)
			}
			input, err := snapshotReader(state)
			if err != nil {
				return err
			}
			s.M, err = machine.ReadMachine(input, func(ref Ref) { log.Keep(storage.Position(ref), 1) })
			return err
		})
		_ = state.Close() // it was only read
		if err != nil {
			return err
		}
	}
	if !found {
		remember(s, how)
	}
	if restored = true; missing {
		s.Begin()
	}
	if err := log.Replay(func(batch []storage.Committed) error { return replaySalvaged(ctx, s, log, batch) }); err != nil {
		return err
	}
	r.Repeats, r.Parked = s.Again, s.Homeless
	if err := r.discard(ctx, s, log); err != nil {
		return err
	}
	log.Poke()
	select {
	case mark := <-marks:
		return log.WriteCheckpoint(mark, &checkpoint{shards: []savedShard{{firstShard, snapshot{s.M.View()}}}})
	case err := <-failed:
		return err
	}
}

// discard removes the messages that cannot be read, so that they are not reported again.
func (r *RepairReport) discard(ctx context.Context, s *machine.Salvager, log *storage.Log) error {
	reader := shard{log: &localShard{e: &localEngine{store: log}}}
	var unopened error // a file could not be opened, which says nothing about the message
	s.Discard(func(m *machine.Item) error {
		if ctx.Err() != nil || unopened != nil {
			return nil // discard returns this error below
		}
		err := reader.read(nil, m.Entry.Ref, m.Entry.Part, m.Entry.Size, new(Delivery))
		if path, ok := errors.AsType[*fs.PathError](err); ok && path.Op == "open" || errors.Is(err, storage.ErrNoDescriptor) {
			unopened = err
			return nil
		}
		return err
	}, func(queue string, m *machine.Item) {
		d := log.DamageAt(storage.Position(m.Entry.Ref))
		loss := RepairLoss{File: d.File, Offset: d.Offset}
		r.Losses = slices.DeleteFunc(r.Losses, func(known RepairLoss) bool { return known == loss })
		loss.Queue, loss.Records = queue, 1
		for _, cmd := range d.Payloads() {
			loss.ID = idIn(cmd, m.Entry.Part)
		}
		r.Losses = append(r.Losses, loss)
	}, func(ref Ref) { log.Free(storage.Position(ref)) })
	return cmp.Or(ctx.Err(), unopened)
}

// idIn is the id of the message in a command, or in part of one; empty if it cannot be read.
func idIn(cmd []byte, part uint8) string {
	var e machine.Envelope
	err := error(nil)
	if part == 0 {
		err = e.Find(cmd)
	} else if cmd, err = machine.PartOf(cmd, part); err == nil {
		err = e.FindIn(cmd)
	}
	if err != nil {
		return ""
	}
	return e.IDText()
}

// remember gives s what a lost checkpoint said about queues and exchanges, as far as that can be read.
func remember(s *machine.Salvager, how *storage.Salvaging) {
	if len(how.Remains) == 0 {
		return
	}
	_ = scanCheckpoint(bytes.NewReader(how.Remains), func(shard uint64, state io.Reader) error { // an error is why it is lost
		b, _ := io.ReadAll(state)
		if shard == firstShard {
			s.Remember(b, how.Since)
		}
		return nil
	})
}

// salvageSegmentBytes keeps the files small that a repair prepares. The next broker creates its own.
const salvageSegmentBytes = 1 << 20

// replaySalvaged applies records of the log.
func replaySalvaged(ctx context.Context, s *machine.Salvager, log *storage.Log, batch []storage.Committed) (err error) {
	defer func() {
		switch bad := recover().(type) {
		case nil:
		case machine.NewerCommand:
			err = errorf("%w: %w", ErrForeignDir, bad)
		case machine.Undecodable:
			err = errorf("%w: %w: the log was written by a newer version", ErrForeignDir, bad)
		default:
			panic(bad)
		}
	}()
	var out []machine.Effect
	for i := range batch {
		c, kept := &batch[i], 0
		if c.Stream > firstShard { // 0: it is no longer known
			return errorf("%w: it holds more than one shard", ErrForeignDir)
		}
		if kept, out = s.Apply(c.Sequence, Ref(c.Pos), c.Data, out[:0]); kept > 0 {
			log.Keep(c.Pos, kept)
		}
		for j := range out {
			if out[j].Kind == machine.EffectFree {
				log.Free(storage.Position(out[j].Ref))
			}
		}
	}
	return ctx.Err()
}

// firstShard is the shard in which a local engine has all queues.
const firstShard = 1

// note adds what is lost at d: one entry for each message whose id can be read there.
func (r *RepairReport) note(t *machine.Topology, d storage.Damage) {
	told := len(r.Losses)
	add := func(id string, targets []byte) {
		if id != "" {
			r.Losses = append(r.Losses, RepairLoss{File: d.File, Offset: d.Offset, Queue: firstTarget(t, targets), ID: id, Records: 1})
		}
	}
	for _, cmd := range d.Payloads() {
		if len(cmd) > machine.CommandHeader && machine.CommandKind(cmd[0]) == machine.CmdTransaction {
			for part := uint8(1); part <= machine.MaxParts; part++ {
				b, err := machine.PartOf(cmd, part)
				if err != nil {
					break
				}
				add(idIn(cmd, part), b)
			}
		} else if len(cmd) > machine.CommandHeader && machine.CommandKind(cmd[0]) == machine.CmdEnqueue {
			add(idIn(cmd, 0), cmd[machine.CommandHeader:])
		} else {
			add(idIn(cmd, 0), nil)
		}
	}
	if len(r.Losses) == told {
		r.Losses = append(r.Losses, RepairLoss{File: d.File, Offset: d.Offset, Records: int(d.Records)})
	}
}

// firstTarget is the name of the first queue in the targets at the start of b, or empty.
func firstTarget(t *machine.Topology, b []byte) string {
	r := wire.NewReader(b)
	if r.Count(1) == 0 {
		return ""
	}
	def, _ := t.QueueByID(queueID(r.Uvarint()))
	return def.Name
}
