// Package split reads the directory of a single process without changing it, for a new cluster that takes over its data.
package split

import (
	"context"
	"errors"
	"io"
	"log/slog"
	"sync/atomic"

	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/errtext"
	"github.com/boursemq/bourse/internal/localengine"
	"github.com/boursemq/bourse/internal/logapi"
	"github.com/boursemq/bourse/internal/machine"
	"github.com/boursemq/bourse/internal/model"
	"github.com/boursemq/bourse/internal/offsite"
	"github.com/boursemq/bourse/internal/topology"
	"github.com/boursemq/bourse/internal/wire"
	"github.com/boursemq/bourse/storage"
)

// Source is an open directory. One goroutine uses it.
type Source struct {
	// Pieces are the directory's data, divided among Raft groups. Read returns the commands that they refer to.
	Pieces []machine.Piece
	log    *storage.Log
}

// Open recovers the state in dir as a broker would at the wall-clock time now, and divides its queues among Raft groups. The caller
// holds the lock of dir. The error matches ErrForeignDir, also if dir has a backup in a bucket, ErrStorage or the error of ctx.
func Open(ctx context.Context, dir string, now model.Instant, groups topology.Grouping) (*Source, error) {
	files := &frozenFS{FS: storage.Shadow()}
	log, err := storage.Open(dir, storage.Options{
		FS: files, SegmentBytes: 1 << 20, CacheBytes: -1, Commit: func([]storage.Committed, error) {},
		Logger: slog.New(slog.DiscardHandler), // a repair of the shadow does not happen to the directory
	})
	if err != nil {
		return nil, localengine.StorageError(err)
	}
	var m *machine.Machine
	err = offsite.RefuseImport(log, dir)
	if err == nil {
		m, err = replay(ctx, log)
	}
	files.frozen.Store(true)
	if err != nil {
		_ = log.Close()
		if ctx.Err() != nil {
			return nil, ctx.Err()
		}
		return nil, localengine.StorageError(err)
	}
	// The source may come from a backup, or may run again after a rollback.
	m.SkipNumbers(localengine.NewSkip())
	return &Source{Pieces: m.Split(now, groups), log: log}, nil
}

// onlyReplica is the replica in which a single process has all queues.
const onlyReplica = 1

var errPlacement = errtext.Errorf("%w: its queues are not in one log, as those of a single process are", engine.ErrForeignDir)

func replay(ctx context.Context, log *storage.Log) (m *machine.Machine, err error) {
	m, err = restore(log)
	if err != nil {
		return nil, err
	}
	var out []machine.Effect
	return m, log.Replay(func(batch []storage.Committed) (err error) {
		defer localengine.RefuseNewer(&err)
		for i := range batch {
			c, res := &batch[i], machine.Applied{}
			if c.Stream != onlyReplica {
				return errPlacement
			}
			res, out = m.Apply(logapi.Ref(c.Pos), c.Data, out[:0])
			if res.Kept > 0 {
				log.Keep(c.Pos, res.Kept)
			}
			for j := range out {
				if out[j].Kind == machine.EffectFree {
					log.Free(storage.Position(out[j].Ref))
				}
			}
		}
		return ctx.Err()
	})
}

// restore returns the machine in the newest checkpoint, or a new one.
func restore(log *storage.Log) (*machine.Machine, error) {
	m := machine.NewMachine(machine.RoleAll, topology.New(topology.Limits{}))
	var size int64 // a snapshot can be streamed only if its size is known
	err := scan(log, func(state io.Reader) (err error) {
		size, err = io.Copy(io.Discard, state)
		return err
	})
	if err != nil {
		return nil, err
	}
	err = scan(log, func(state io.Reader) (err error) {
		m, err = machine.ReadMachine(wire.NewStreamReader(state, int(size)), func(ref logapi.Ref) { log.Keep(storage.Position(ref), 1) })
		if err == nil && (m.Role != machine.RoleAll || m.Shared) {
			return errPlacement
		}
		return err
	})
	return m, err
}

func scan(log *storage.Log, read func(state io.Reader) error) error {
	r, found, err := log.Checkpoint()
	if err != nil || !found {
		return err
	}
	defer func() { _ = r.Close() }() // it was only read
	return localengine.ScanCheckpoint(r, func(replica uint64, state io.Reader) error {
		if replica != onlyReplica {
			return errPlacement
		}
		return read(state)
	})
}

// Bytes returns about how much the commands of all messages take.
func (s *Source) Bytes() int64 { return s.log.Stats().LiveBytes }

// Read appends the command at ref to dst, and verifies its checksum. The error matches ErrStorage.
func (s *Source) Read(ref logapi.Ref, dst []byte) ([]byte, error) {
	dst, err := s.log.Read(storage.Position(ref), 0, dst)
	return dst, localengine.StorageError(err)
}

// Close releases the files. Closing the log fails, because frozenFS refuses its last write. That write would only have gone to memory.
func (s *Source) Close() { _ = s.log.Close() }

// frozenFS is a storage.Shadow that takes no lock, and refuses writes once recovery is over. The log's compactor would otherwise copy the
// backlog into memory.
type frozenFS struct {
	storage.FS
	frozen atomic.Bool
}

func (*frozenFS) Lock(string) (io.Closer, error) { return io.NopCloser(nil), nil }

func (f *frozenFS) Create(name string) (storage.File, error) { return f.wrap(f.FS.Create(name)) }

func (f *frozenFS) Open(name string) (storage.File, error) { return f.wrap(f.FS.Open(name)) }

func (f *frozenFS) wrap(file storage.File, err error) (storage.File, error) {
	if err != nil {
		return nil, err
	}
	return frozenFile{file, &f.frozen}, nil
}

type frozenFile struct {
	storage.File
	frozen *atomic.Bool
}

func (f frozenFile) WriteAt(b []byte, at int64) (int, error) {
	if f.frozen.Load() {
		return 0, errors.ErrUnsupported
	}
	return f.File.WriteAt(b, at)
}
