package raftlog

import (
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"sync"
	"sync/atomic"

	"github.com/lni/dragonboat/v4/raftio"
	pb "github.com/lni/dragonboat/v4/raftpb"

	"github.com/boursemq/bourse/replicate/internal/chansync"
	"github.com/boursemq/bourse/replicate/internal/shortage"
	"github.com/boursemq/bourse/storage"
)

// Options are the options of Open.
type Options struct {
	Storage storage.Options // Commit is set by Open
	// CheckpointBytes is the least amount of log between two checkpoints. Default 64 MiB.
	CheckpointBytes int64
	// Root is the directory below which the files of snapshots are. It may change between two opens.
	Root string
	// Corrupt is told of each *storage.CorruptError that a read returns. It may be nil, and need not return.
	Corrupt func(error)
	// Acked returns the follower whose next entry is low, or 0, and the last one that it has confirmed. It may be nil.
	Acked func(groupID, low uint64) (follower, index uint64)
	// Applied returns the last entry that the replica of a group has applied. A read up to there is for a follower. It may be nil.
	Applied func(groupID uint64) uint64
	// MakeRoom is called when the disk has no space to open the log, or for a record. It reports whether it has freed some. If it is nil,
	// such a record fails at once.
	MakeRoom func() bool
	// Shortages waits for disk space and file descriptors. It may be nil.
	Shortages *shortage.Watch
	// Steps is told of each call of SaveRaftState. It may be nil.
	Steps StepObserver
}

// StepObserver is called on Dragonboat's step worker, which does nothing else meanwhile.
type StepObserver interface {
	// Saving is called before the updates of a step are stored. It must not change their entries or their state.
	Saving(updates []pb.Update)
	// Saved is called when they are durable, or storing them has failed.
	Saved()
}

// Store is an open log. It implements raftio.ILogDB. Its methods may be called concurrently.
type Store struct {
	opts Options // opts and log never change
	log  *storage.Log

	order     chansync.Mutex // held while records are appended, so that none comes between an entry and its step
	closeOnce sync.Once
	closeErr  error

	saving     sync.WaitGroup // the checkpoint that is being written
	busy       atomic.Bool    // a checkpoint is being written
	checkpoint int64          // size of the last checkpoint; owned by commit

	readers     atomic.Int64                // see BeginRead
	markRequest atomic.Pointer[chan marked] // Shrink's request for a mark; the channel has capacity 1

	mu        sync.Mutex // guards below; taken before the locks of log
	node      []byte
	groups    map[raftio.NodeInfo]*group
	staged    []staged                 // entries that wait for their step
	temporary map[storage.Position]int // references to records of Put that end with the process
	offered   map[raftio.NodeInfo][]Block

	expected   map[raftio.NodeInfo]*expected
	allowances map[raftio.NodeInfo]*allowance // by follower
}

// Open opens or creates the log in dir. Its errors are those of storage.Open and Log.Replay.
func Open(dir string, opts Options) (*Store, error) {
	s, err := open(dir, opts)
	for errors.Is(err, storage.ErrDiskFull) && opts.MakeRoom != nil && opts.MakeRoom() {
		s, err = open(dir, opts)
	}
	return s, err
}

// newStore returns a store that lacks its log.
func newStore(opts Options) *Store {
	s := &Store{groups: map[raftio.NodeInfo]*group{}, temporary: map[storage.Position]int{}, offered: map[raftio.NodeInfo][]Block{}}
	s.allowances = map[raftio.NodeInfo]*allowance{}
	s.expected = map[raftio.NodeInfo]*expected{}
	opts.Storage.Commit = s.commit
	opts.Storage.Logger = cmp.Or(opts.Storage.Logger, slog.New(slog.DiscardHandler))
	opts.CheckpointBytes = cmp.Or(opts.CheckpointBytes, 64<<20)
	s.opts = opts
	return s
}

func open(dir string, opts Options) (_ *Store, err error) {
	s := newStore(opts)
	s.log, err = storage.Open(dir, s.opts.Storage)
	if err != nil {
		return nil, err
	}
	if err := s.recover(s.applyAllLocked); err != nil {
		return nil, errors.Join(err, s.log.Close())
	}
	return s, nil
}

// recover restores the checkpoint, and gives the records after it to applyLocked.
func (s *Store) recover(applyLocked func([]storage.Committed) error) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	r, found, err := s.log.Checkpoint()
	if found {
		var state []byte
		state, err = io.ReadAll(r)
		err = errors.Join(err, r.Close())
		if err == nil {
			err = s.restoreLocked(state)
		}
	}
	if err == nil {
		err = s.log.Replay(applyLocked)
	}
	if err != nil {
		return err
	}
	s.unstageLocked(0)
	for pos := range s.temporary {
		s.releaseLocked(pos)
	}
	return nil
}

// record is a record to append. Its payload is head followed by rest, which saves a copy of the command.
type record struct {
	groupID    uint64
	head, rest []byte
	pos        storage.Position // set when it is reported
	done       chan error       // gets the result; capacity 1; nil if nobody waits
}

func (r *record) AppendTo(dst []byte) []byte { return append(append(dst, r.head...), r.rest...) }

// write appends records, and returns when they are applied.
func (s *Store) write(sync bool, records ...record) error {
	last := &records[len(records)-1]
	last.done = make(chan error, 1)
	s.order.Lock()
	for i := range records {
		r := &records[i]
		if err := s.append(r, sync && r == last); err != nil {
			s.order.Unlock()
			return err
		}
	}
	s.order.Unlock()
	return <-last.done
}

// commit is storage.Options.Commit.
func (s *Store) commit(batch []storage.Committed, err error) {
	if err == nil {
		s.mu.Lock()
		err = s.applyAllLocked(batch)
		s.mu.Unlock()
	}
	for i := range batch {
		if r, ok := batch[i].Owner.(*record); ok {
			r.pos = batch[i].Pos
			if r.done != nil {
				r.done <- err
			}
		}
	}
	if err == nil && s.markRequest.Load() != nil {
		*s.markRequest.Swap(nil) <- s.mark()
	}
	if err == nil && !s.busy.Load() && s.checkpointPays() {
		s.save()
	}
}

// checkpointPays reports whether a checkpoint frees more than its own size, or the log to replay has become long.
func (s *Store) checkpointPays() bool {
	frees := int64(s.log.Reclaimable()) * int64(cmp.Or(s.opts.Storage.SegmentBytes, storage.DefaultSegmentBytes))
	return frees > s.checkpoint || s.log.SinceCheckpoint() >= max(s.opts.CheckpointBytes, 8*s.checkpoint)
}

// save begins a checkpoint.
func (s *Store) save() {
	m := s.mark()
	s.checkpoint = m.state.size()
	s.busy.Store(true)
	s.saving.Go(func() { // ends with the checkpoint; Close waits for it
		err := s.log.WriteCheckpoint(m.mark, bytes.NewReader(m.state.encode()))
		s.busy.Store(false)
		switch {
		case err == nil:
			s.log.Poke() // more may have been freed meanwhile
		case !errors.Is(err, storage.ErrClosed) && !errors.Is(err, storage.ErrSuperseded): // Shrink can supersede a checkpoint
			s.opts.Storage.Logger.Warn("a checkpoint of the Raft log was not written", "err", err)
		}
	})
}

// Node returns what SetNode has stored, or nil. The caller must not change it.
func (s *Store) Node() []byte {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.node
}

// SetNode durably stores a record that identifies the node.
func (s *Store) SetNode(b []byte) error {
	return s.write(true, record{head: []byte{kindNode}, rest: b})
}

// Stats describes the log.
func (s *Store) Stats() storage.Stats { return s.log.Stats() }

// Close implements raftio.ILogDB. No other call may write meanwhile. A second call returns the result of the first.
func (s *Store) Close() error {
	s.closeOnce.Do(func() {
		var records []record
		s.mu.Lock()
		for id, g := range s.groups {
			if g.commitUnsaved {
				records = append(records, stepRecord(id, g.state, 0))
			}
		}
		s.mu.Unlock()
		if len(records) > 0 {
			_ = s.write(false, records...) // Raft can do without them
		}
		s.closeErr = s.log.Close()
		s.saving.Wait()
	})
	return s.closeErr
}

var errFormat = fmt.Errorf("%w: the Raft log was written by a newer version", storage.ErrForeign)
