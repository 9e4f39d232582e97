package localengine

import (
	"bytes"
	"context"
	"errors"
	"io"

	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/errtext"
	"github.com/boursemq/bourse/internal/logapi"
	"github.com/boursemq/bourse/internal/machine"
	"github.com/boursemq/bourse/storage"
)

// recovered is the state of a replica that is not open: what the directory holds for it, or what its machine was when its log was closed.
type recovered struct {
	saved   bool           // it is in the checkpoint
	bytes   int64          // its size there
	entries []logapi.Entry // the log after the checkpoint
	closed  io.WriterTo    // the snapshot of a replica that was open; it replaces the other fields
}

// alreadyCounted is the logapi.Bodies for the snapshot of a closed replica. It ignores references, because the log already counts them.
type alreadyCounted struct{}

func (alreadyCounted) Keep(logapi.Ref, int) {}

func (alreadyCounted) Free(logapi.Ref) {}

// Open replays the log on its first call. The entries of other replicas stay in memory until those are opened.
func (e *Engine) Open(ctx context.Context, replica uint64, m logapi.Machine) (logapi.Log, error) {
	if err := ctx.Err(); err != nil {
		return nil, err
	}
	l, replayed, err := e.register(ctx, replica, m)
	if err == nil && replayed {
		err = e.startOffsite(ctx)
	}
	if err != nil {
		return nil, err
	}
	e.mu.Lock() // so that a failure of the log deposes the machine after this
	defer e.mu.Unlock()
	if e.closing.Load() {
		return nil, engine.ErrClosed
	}
	m.Lead(true)
	return l, nil
}

// register gives m the state of its replica, and opens that. replayed says that this call has replayed the log.
func (e *Engine) register(ctx context.Context, replica uint64, m logapi.Machine) (_ *Log, replayed bool, _ error) {
	e.mu.Lock()
	defer e.mu.Unlock()
	if e.closing.Load() {
		return nil, false, engine.ErrClosed
	}
	if e.replicas[replica] != nil {
		return nil, false, errtext.Errorf("replica %d is open", replica)
	}
	if had := e.unopened[replica]; had != nil {
		if had.closed != nil {
			var b bytes.Buffer
			if _, err := had.closed.WriteTo(&b); err != nil {
				return nil, false, err
			}
			if err := m.Restore(alreadyCounted{}, &b); err != nil {
				return nil, false, err
			}
		}
		if had.saved {
			if err := e.restore(replica, m, had.bytes); err != nil {
				return nil, false, err
			}
		}
		if len(had.entries) > 0 {
			if err := applyReplayed(m, &bodies{store: e.store}, had.entries); err != nil {
				return nil, false, err
			}
		}
	}
	if !e.running {
		if err := e.replay(ctx, replica, m); err != nil {
			if errors.Is(err, ctx.Err()) {
				return nil, false, err
			}
			return nil, false, openError(err)
		}
		e.running = true
		replayed = true
		e.identity.openedAt = e.store.Recovered()
	}
	delete(e.unopened, replica)
	s := &Log{e: e, replica: replica, m: m, empty: make(chan struct{}, 1)}
	e.replicas[replica] = s
	return s, replayed, nil
}

// replay applies the log to the machine of a replica. It fails for a new directory on a disk that is already low on space.
func (e *Engine) replay(ctx context.Context, replica uint64, m logapi.Machine) error {
	var entries []logapi.Entry // in a field, they would keep the buffer of a whole segment alive
	err := e.store.Replay(func(batch []storage.Committed) error {
		if err := ctx.Err(); err != nil {
			return err
		}
		entries = entries[:0]
		for i := range batch {
			c := &batch[i]
			entry := logapi.Entry{Index: c.Sequence, Ref: logapi.Ref(c.Pos), Cmd: c.Data}
			if c.Stream == replica {
				entries = append(entries, entry)
				continue
			}
			entry.Cmd = bytes.Clone(c.Data)
			other := e.unopened[c.Stream]
			if other == nil {
				other = &recovered{}
				e.unopened[c.Stream] = other
			}
			other.entries = append(other.entries, entry)
		}
		if len(entries) > 0 {
			return applyReplayed(m, &e.bodies, entries)
		}
		return nil
	})
	if err != nil {
		return err
	}
	if is := e.store.Stats(); is.Low && is.Sequence == 0 {
		low := e.low
		low.Free = is.Free
		return &low
	}
	return nil
}

// RefuseNewer is deferred during a replay. It turns the panic of a machine that cannot decode a command into ErrForeignDir: the checksum of
// the record is right, so a newer version must have written it.
func RefuseNewer(err *error) {
	switch bad := recover().(type) {
	case nil:
	case machine.NewerCommand:
		*err = errtext.Errorf("%w: %w", engine.ErrForeignDir, bad)
	case machine.Undecodable:
		*err = errtext.Errorf("%w: %w: the log was written by a newer version", engine.ErrForeignDir, bad)
	default:
		panic(bad)
	}
}

// applyReplayed applies entries that an earlier process wrote.
func applyReplayed(m logapi.Machine, refs *bodies, entries []logapi.Entry) (err error) {
	defer RefuseNewer(&err)
	m.Apply(refs, entries)
	refs.flush()
	return nil
}

// load reads the checkpoint once, which verifies it. Each replica reads its own snapshot when it is opened. The log is replayed when the
// first replica is opened, so that its entries need not be kept.
func (e *Engine) load() error {
	e.unopened = make(map[uint64]*recovered)
	return e.scanNewestCheckpoint(func(replica uint64, state io.Reader) error {
		n, err := io.Copy(io.Discard, state)
		e.unopened[replica] = &recovered{saved: true, bytes: n}
		e.size.Add(n)
		return err
	})
}

// scanNewestCheckpoint calls ScanCheckpoint for the newest checkpoint, if there is one.
func (e *Engine) scanNewestCheckpoint(fn func(replica uint64, state io.Reader) error) error {
	r, found, err := e.store.Checkpoint()
	if err != nil || !found {
		return err
	}
	defer func() { _ = r.Close() }() // it was only read
	return ScanCheckpoint(r, fn)
}

// restore gives m its snapshot from the checkpoint. bytes is the snapshot's size.
func (e *Engine) restore(replica uint64, m logapi.Machine, bytes int64) error {
	done := errors.New("restored")
	err := e.scanNewestCheckpoint(func(id uint64, state io.Reader) error {
		if id != replica {
			return nil
		}
		refs := bodies{store: e.store}
		if err := m.Restore(&refs, &sizedReader{state, int(bytes)}); err != nil {
			return err
		}
		refs.flush()
		return done
	})
	if err == nil {
		err = errtext.Errorf("replica %d is not in the checkpoint any more", replica)
	} else if errors.Is(err, done) {
		return nil
	}
	if errors.Is(err, engine.ErrForeignDir) || errors.Is(err, engine.ErrStorage) {
		return err
	}
	return StorageError(err)
}

// sizedReader is a reader that reports how much is left, see wire.ReaderOf.
type sizedReader struct {
	io.Reader
	left int
}

func (s *sizedReader) Len() int { return s.left }

func (s *sizedReader) Read(b []byte) (int, error) {
	n, err := s.Reader.Read(b)
	s.left -= n
	return n, err
}
