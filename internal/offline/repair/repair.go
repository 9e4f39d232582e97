package repair

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"io"
	"io/fs"
	"log/slog"
	"slices"
	"strings"

	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/errtext"
	"github.com/boursemq/bourse/internal/localengine"
	"github.com/boursemq/bourse/internal/logapi"
	"github.com/boursemq/bourse/internal/machine"
	"github.com/boursemq/bourse/internal/model"
	"github.com/boursemq/bourse/internal/payload"
	"github.com/boursemq/bourse/internal/wire"
	"github.com/boursemq/bourse/storage"
)

// Verify opens a directory as a broker does, and counts the readable and the unreadable messages.
type Verify func(ctx context.Context, files storage.FS, dir string) (good, bad int, err error)

// Run repairs dir in files. shadow returns a copy of files whose changes stay in memory.
func Run(ctx context.Context, files storage.FS, shadow func() storage.FS, dir string, verify Verify) (r Report, err error) {
	fail := func(err error) (Report, error) {
		if !isKnown(err) {
			err = localengine.StorageError(err)
		}
		if r.Kept != "" {
			err = errtext.Errorf("%w; the old files are in %s", err, r.Kept)
		}
		return r, errtext.Errorf("repair: %w", err)
	}
	names, err := shadow().ReadDir(dir)
	if err == nil && !slices.ContainsFunc(names, func(name string) bool { return name == "FORMAT" || strings.HasSuffix(name, ".log") }) {
		err = errtext.Errorf("%w: there is no log in %s", engine.ErrForeignDir, dir)
	}
	if err != nil {
		return fail(err)
	}
	var bad int
	r.Messages, bad, err = verify(ctx, shadow(), dir)
	switch {
	case err == nil && bad == 0:
		return r, nil
	case errors.Is(err, storage.ErrNoDescriptor) || errors.Is(err, fs.ErrPermission): // no sign of corruption
		return fail(err)
	case err != nil && !errors.Is(err, engine.ErrStorage) && !errors.Is(err, engine.ErrForeignDir): // a corrupt FORMAT looks foreign
		return fail(err)
	}
	// Dry run on a copy in memory, so that a directory that cannot be repaired stays as it is.
	if err := new(Report).salvage(ctx, shadow(), dir, true); err != nil {
		return fail(err)
	}
	if err := r.salvage(ctx, files, dir, false); err != nil {
		return fail(err)
	}
	r.Messages, bad, err = verify(ctx, shadow(), dir)
	if err == nil && bad > 0 {
		err = errtext.Errorf("%w: %d messages cannot be read", engine.ErrStorage, bad)
	}
	if err != nil {
		return fail(err)
	}
	return r, nil
}

// isKnown reports whether err is already an error of the broker or of a context.
func isKnown(err error) bool {
	return slices.ContainsFunc([]error{
		engine.ErrDirInUse, engine.ErrForeignDir, engine.ErrDiskFull, engine.ErrStorage, context.Canceled, context.DeadlineExceeded,
	}, func(known error) bool { return errors.Is(err, known) })
}

// salvage opens the log as far as it is intact, and saves the resulting state.
func (r *Report) salvage(ctx context.Context, files storage.FS, dir string, dry bool) (err error) {
	var log *storage.Log
	s, missing, restored := machine.NewSalvager(), false, false
	s.Skip = localengine.NewSkip()
	how := &storage.Salvaging{Dry: dry, Found: func(d storage.Damage) {
		if d.Mended {
			r.Mended++
			return
		}
		if d.Pos != 0 && restored && !missing {
			if kept, ok := s.ApplyCorrupt(logapi.Ref(d.Pos), d.Payloads()[0]); ok {
				log.Keep(d.Pos, kept)
				r.Losses = append(r.Losses, Loss{File: d.File, Offset: d.Offset})
				return
			}
		}
		missing = missing || d.Records > 0
		if missing && restored {
			s.BeginGap()
		}
		r.note(s.M.Topology, d)
	}}
	marks, failed := make(chan storage.Mark, 1), make(chan error, 1)
	log, err = storage.Salvage(dir, storage.Options{
		FS: files, SegmentBytes: salvageSegmentBytes, CacheBytes: -1, AheadBytes: -1,
		Logger: slog.New(slog.DiscardHandler), // the report has what was found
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
		err = localengine.ScanCheckpoint(state, func(replica uint64, state io.Reader) error {
			if replica != firstReplica {
				return errtext.Errorf("%w: it holds the data of more than one replica", engine.ErrForeignDir)
			}
			input, err := wire.ReaderOf(state)
			if err != nil {
				return err
			}
			s.M, err = machine.ReadMachine(input, func(ref logapi.Ref) { log.Keep(storage.Position(ref), 1) })
			return err
		})
		_ = state.Close() // it was only read
		if err != nil {
			return err
		}
	} else {
		recoverDeclarations(s, how)
	}
	restored = true
	if missing {
		s.BeginGap()
	}
	if err := log.Replay(func(batch []storage.Committed) error { return replaySalvaged(ctx, s, log, batch) }); err != nil {
		return err
	}
	if err := r.discard(ctx, s, log); err != nil {
		return err
	}
	if err := mergeCopies(ctx, s, log); err != nil {
		return err
	}
	s.Finish()
	r.Repeats = s.Repeats()
	r.Parked = s.Parked
	log.Poke()
	select {
	case mark := <-marks:
		return log.WriteCheckpoint(mark, localengine.CheckpointOf(firstReplica, s.M.View()))
	case err := <-failed:
		return err
	}
}

// discard removes the messages that cannot be read, so that they are not reported again.
func (r *Report) discard(ctx context.Context, s *machine.Salvager, log *storage.Log) error {
	reader := payload.Reader{Log: records{log}}
	var unopened error // a file could not be opened, which says nothing about the message
	free := func(ref logapi.Ref) { log.Free(storage.Position(ref)) }
	check := func(read func() error) error {
		if ctx.Err() != nil || unopened != nil {
			return nil // discard returns this error below
		}
		err := read()
		if path, ok := errors.AsType[*fs.PathError](err); ok && path.Op == "open" || errors.Is(err, storage.ErrNoDescriptor) {
			unopened = err
			return nil
		}
		return err
	}
	s.Discard(func(m *model.Item) error {
		return check(func() error {
			_, err := reader.Read(nil, m.Entry.Ref, m.Entry.Part, m.Entry.Size, new(model.Message))
			return err
		})
	}, func(queue string, m *model.Item) {
		d := log.DamageAt(storage.Position(m.Entry.Ref))
		loss := Loss{File: d.File, Offset: d.Offset}
		r.Losses = slices.DeleteFunc(r.Losses, func(known Loss) bool { return known == loss })
		loss.Queue = queue
		loss.Records = 1
		for _, cmd := range d.Payloads() {
			loss.ID = idIn(cmd, m.Entry.Part)
		}
		r.Losses = append(r.Losses, loss)
	}, free)
	s.DiscardRecords(func(ref logapi.Ref) bool {
		err := check(func() error {
			_, err := reader.Log.Read(ref, 0, nil)
			return err
		})
		if err != nil {
			d := log.DamageAt(storage.Position(ref))
			r.noteCorruption(d.File, d.Offset)
		}
		return err == nil
	}, free)
	return cmp.Or(ctx.Err(), unopened)
}

// mergeCopies runs after discard, so all messages can be read.
func mergeCopies(ctx context.Context, s *machine.Salvager, log *storage.Log) error {
	reader := payload.Reader{Log: records{log}}
	return s.MergeCopies(func(e model.Entry, m *model.Message) error {
		_, err := reader.Read(nil, e.Ref, e.Part, e.Size, m)
		return cmp.Or(ctx.Err(), err)
	}, func(ref logapi.Ref) { log.Free(storage.Position(ref)) })
}

// noteCorruption reports a place that has cost no message, but a value or some history.
func (r *Report) noteCorruption(file string, offset int64) {
	if !slices.ContainsFunc(r.Losses, func(known Loss) bool { return known.File == file && known.Offset == offset }) {
		r.Losses = append(r.Losses, Loss{File: file, Offset: offset, Records: 1})
	}
}

// records reads the commands of a salvaged log.
type records struct{ *storage.Log }

func (r records) Read(ref logapi.Ref, size int, dst []byte) ([]byte, error) {
	return r.Log.Read(storage.Position(ref), size, dst)
}

// recoverDeclarations gives s the queues and exchanges of a corrupt checkpoint, as far as that can be read.
func recoverDeclarations(s *machine.Salvager, how *storage.Salvaging) {
	if len(how.Remains) == 0 {
		return
	}
	// An error is expected, since the checkpoint is corrupt.
	_ = localengine.ScanCheckpoint(bytes.NewReader(how.Remains), func(replica uint64, state io.Reader) error {
		b, _ := io.ReadAll(state)
		if replica == firstReplica {
			s.UseCheckpoint(b, how.Since)
		}
		return nil
	})
}

// salvageSegmentBytes keeps the segments small that the log preallocates during a repair. The next broker creates its own.
const salvageSegmentBytes = 1 << 20

// replaySalvaged applies records of the log.
func replaySalvaged(ctx context.Context, s *machine.Salvager, log *storage.Log, batch []storage.Committed) (err error) {
	defer localengine.RefuseNewer(&err)
	var out []machine.Effect
	for i := range batch {
		c, kept := &batch[i], 0
		if c.Stream > firstReplica { // the stream is 0 if it is no longer known
			return errtext.Errorf("%w: it holds the data of more than one replica", engine.ErrForeignDir)
		}
		kept, out = s.Apply(c.Sequence, logapi.Ref(c.Pos), c.Data, out[:0])
		if kept > 0 {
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

// firstReplica is the replica in which the local engine has all queues.
const firstReplica = 1
