package fsm

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"sync/atomic"

	sm "github.com/lni/dragonboat/v4/statemachine"

	"github.com/boursemq/bourse/internal/direct"
	"github.com/boursemq/bourse/internal/invariant"
	"github.com/boursemq/bourse/internal/logapi"
	"github.com/boursemq/bourse/replicate/internal/bodystore"
	"github.com/boursemq/bourse/replicate/internal/chansync"
	"github.com/boursemq/bourse/replicate/internal/datadir"
	"github.com/boursemq/bourse/replicate/internal/layout"
	"github.com/boursemq/bourse/replicate/internal/membership"
	"github.com/boursemq/bourse/replicate/internal/raftentry"
)

// Observer learns what happens to batches on this replica. For a batch of a stream, epoch is the number of the stream. All calls are made
// with the lock of the replica held.
type Observer interface {
	// Applied is called when the commands of a batch were applied. entries contains their answers.
	Applied(epoch, seq uint64, entries []logapi.Entry)
	// Opened is called when an epoch was opened. All earlier epochs are over.
	Opened(epoch uint64)
	// Began is called when a stream has begun.
	Began(stream uint64)
	// Noted is called for each note of a handover in the log.
	Noted(n raftentry.Note)
	// Gap is called when a batch was refused because an earlier one is missing.
	Gap(epoch uint64, attempt uint32)
	// Skipped is called when a snapshot has replaced the state. Applied is never called for the batches that the snapshot includes. epoch
	// is the last epoch in the snapshot.
	Skipped(epoch uint64)
}

// Replica is the state machine of a Raft group on this node. It passes the commands to a logapi.Machine. Raft makes one
// call at a time, except that SaveSnapshot runs beside the others.
type Replica struct {
	groupID  uint64
	observer Observer
	env      Env

	store  atomic.Pointer[bodystore.Store]  // replaced each time that the log gets a new replica
	closed atomic.Pointer[chan struct{}]    // closed by Close; replaced by Renew and Resume
	table  atomic.Pointer[membership.Table] // the table in position.members, for readers without the lock

	sinceSnapshot atomic.Int64  // bytes of commands applied since the last snapshot
	snapshotBytes atomic.Int64  // size of the last snapshot that was saved
	restoring     atomic.Bool   // a snapshot is being restored
	received      atomic.Bool   // the last snapshot came with a file of bodies, which the next snapshot frees
	corrupt       atomic.Bool   // a file of the last snapshot is corrupt
	index         atomic.Uint64 // of the last entry that Update is done with
	snapIndex     atomic.Uint64 // index when the last snapshot was taken or restored
	commands      atomic.Uint64 // applied since the start

	// mu is held during every call of the machine and of Proposal.Done, so that these calls never overlap. See Lock.
	mu       chansync.Mutex
	machine  direct.Replica
	detached bool // the machine is not called any more
	retired  bool // the node has given up the replica, so Dragonboat's remaining calls are ignored
	position position
	replay   replay

	logged int64  // bytes of entries since the start
	marks  []mark // places among the newest entries, in order, for CompactTo

	// Only Update uses these buffers.
	entries []logapi.Entry
	spans   []span
}

// Env connects a replica to its node. Each function may be nil. They are called with the replica's lock held.
type Env struct {
	// Corrupt is told of a corrupt file of bodies.
	Corrupt func(error)

	// Abandon is told why a snapshot cannot be restored, and does not return. Dragonboat would panic.
	Abandon func(error)

	// TableApplied is called when the metadata group has a new member table.
	TableApplied func()

	// LayoutApplied is called with each new layout of the metadata group.
	LayoutApplied func(*layout.Layout)

	// Applied is called when the machine has applied the commands up to an index.
	Applied func(group, index uint64, m logapi.Machine)

	// KeepsBodies reports whether the machine may outlive the replica, and still read its bodies. Close then leaves them open.
	KeepsBodies func() bool

	// KeptLogBytes replaces keptLogBytes, unless it is 0.
	KeptLogBytes int64
}

// mark is a place in the Raft log. logged is the total size of the entries up to and including index.
type mark struct {
	index  uint64
	logged int64
}

const (
	// keptLogBytes is how much log stays although a snapshot includes it, so that a replica which lags a little needs no snapshot.
	keptLogBytes = 64 << 20
	// markBytes is the distance between two marks.
	markBytes = 1 << 20
)

// noteEntry counts the size of an entry of the Raft log.
func (r *Replica) noteEntry(index uint64, bytes int) {
	r.logged += int64(bytes)
	if n := len(r.marks); n > 0 && r.logged-r.marks[n-1].logged < markBytes {
		return
	}
	r.marks = append(r.marks, mark{index, r.logged})
	for len(r.marks) > 1 && r.logged-r.marks[1].logged >= r.env.KeptLogBytes {
		r.marks = r.marks[1:]
	}
}

// CompactTo returns the index up to which the log can be cut so that keptLogBytes stay. It returns 0 if less than that was logged since the
// start.
func (r *Replica) CompactTo() uint64 {
	r.mu.Lock()
	defer r.mu.Unlock()
	if len(r.marks) == 0 || r.logged-r.marks[0].logged < r.env.KeptLogBytes {
		return 0
	}
	return r.marks[0].index
}

// span is one batch among the entries that are about to be applied.
type span struct {
	epoch, seq uint64
	end        int // index behind its last entry
}

const (
	applyBytes   = 1 << 20 // Update calls Apply when it has collected this many bytes,
	applyEntries = 8192    // or this many commands
)

var _ sm.IConcurrentStateMachine = (*Replica)(nil)

// New returns the state machine of a group. It keeps bodies in memory until SetBodies is called. observer may be nil.
func New(groupID uint64, m direct.Replica, observer Observer, env Env) *Replica {
	if observer == nil {
		observer = unobserved{}
	}
	env.KeptLogBytes = cmp.Or(env.KeptLogBytes, keptLogBytes)
	r := &Replica{groupID: groupID, machine: m, observer: observer, env: env}
	r.reopen()
	r.SetBodies(bodystore.NewInMemory())
	return r
}

func (r *Replica) tableApplied() {
	if r.env.TableApplied != nil {
		r.env.TableApplied()
	}
}

func (r *Replica) layoutApplied(l *layout.Layout) {
	if r.env.LayoutApplied != nil {
		r.env.LayoutApplied(l)
	}
}

// Bodies returns the store of the commands that the machine keeps.
func (r *Replica) Bodies() bodystore.Store { return *r.store.Load() }

// SetBodies replaces the store. It must be called before Dragonboat starts the replica.
func (r *Replica) SetBodies(b bodystore.Store) { r.store.Store(&b) }

// Update applies committed entries. It never returns an error: a refused batch is a result.
func (r *Replica) Update(all []sm.Entry) ([]sm.Entry, error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.detached || r.retired {
		return all, nil // the replica is being stopped, and its state is not needed any more
	}
	entries := r.replay.skip(all)
	bytes := 0
	for i := range entries {
		e := &entries[i]
		r.noteEntry(e.Index, max(len(e.Cmd), raftentry.MinCountedBytes))
		h := raftentry.ParseHeader(e.Cmd)
		if h.Kind == raftentry.KindTable {
			r.flush()
			e.Result.Value = r.changeMembers(e.Cmd)
			continue
		}
		if h.Kind == raftentry.KindLayout {
			r.flush()
			e.Result.Value = r.changeLayout(e.Cmd)
			continue
		}
		result := r.position.advance(h, e.Cmd)
		e.Result.Value = result
		switch {
		case result == resultGap:
			r.observer.Gap(h.Epoch, h.Attempt)
		case result != ResultApplied:
			if n, ok := raftentry.NoteOf(h, e.Cmd); ok {
				r.observer.Noted(n)
			}
		case h.Kind == raftentry.KindForgetStream:
		case h.Kind == raftentry.KindOpenEpoch:
			r.flush()
			r.observer.Opened(h.Epoch)
		case h.Kind == raftentry.KindBeginStream:
			r.observer.Began(h.Epoch)
		default:
			r.entries = raftentry.Commands(r.entries, e.Cmd, h, e.Index, r.position.commands+1-uint64(h.Commands))
			r.spans = append(r.spans, span{h.Epoch, h.Seq, len(r.entries)})
			bytes += len(e.Cmd)
			if bytes >= applyBytes || len(r.entries) >= applyEntries {
				r.flush()
				bytes = 0
			}
		}
	}
	r.flush()
	if n := len(all); n > 0 {
		r.index.Store(all[n-1].Index)
	}
	return all, nil
}

// flush applies the collected commands to the machine and reports the answers to the observer.
func (r *Replica) flush() {
	if len(r.spans) == 0 {
		return
	}
	if len(r.entries) > 0 {
		r.machine.Apply(r.Bodies().Applying(r.entries), r.entries)
		if r.env.Applied != nil {
			r.env.Applied(r.groupID, r.entries[len(r.entries)-1].Index, r.machine)
		}
	}
	n, from := 0, 0
	for _, s := range r.spans {
		r.observer.Applied(s.epoch, s.seq, r.entries[from:s.end])
		from = s.end
	}
	for i := range r.entries {
		n += len(r.entries[i].Cmd)
	}
	r.sinceSnapshot.Add(int64(max(n, len(r.spans)*raftentry.MinCountedBytes)))
	r.commands.Add(uint64(len(r.entries)))
	clear(r.entries) // they point into Raft's buffers
	r.entries = r.entries[:0]
	r.spans = r.spans[:0]
}

// snapshotState is the state at one moment, to be written into a snapshot.
type snapshotState struct {
	failed   error // why there is no state to write; nil if there is
	position position
	bodystore.Captured
}

// PrepareSnapshot captures the state for SaveSnapshot. It never returns an error, since Dragonboat cannot continue after one. SaveSnapshot
// returns the error instead.
func (r *Replica) PrepareSnapshot() (any, error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.detached || r.retired {
		return snapshotState{failed: sm.ErrSnapshotStopped}, nil
	}
	if r.replay.until != 0 { // Dragonboat would give the snapshot an index that is older than the state
		return snapshotState{failed: sm.ErrSnapshotAborted}, nil
	}
	w, err := r.machine.Snapshot()
	if err != nil {
		// Only one error is wrapped. Not every version of Dragonboat's errors package unwraps two, and it would then end the process.
		aborted := fmt.Errorf("%w: replicate: snapshot of Raft group %d: %s", sm.ErrSnapshotAborted, r.groupID, err.Error())
		return snapshotState{failed: aborted}, nil
	}
	r.sinceSnapshot.Store(0)
	r.received.Store(false)
	r.corrupt.Store(false)
	r.snapIndex.Store(r.index.Load())
	m := snapshotState{position: r.position, Captured: bodystore.Captured{Machine: w}}
	r.Bodies().Capture(&m.Captured)
	return m, nil
}

// SaveSnapshot writes the state that PrepareSnapshot captured. It runs beside Update.
func (r *Replica) SaveSnapshot(prepared any, w io.Writer, _ sm.ISnapshotFileCollection, stop <-chan struct{}) error {
	m, ok := prepared.(snapshotState)
	invariant.Check(ok, "a snapshot of %T", prepared)
	if m.failed != nil {
		return m.failed
	}
	if m.Refer != nil {
		m.Refer(stop)
	}
	counted := &counter{to: w}
	err := writeSnapshot(counted, m, stop)
	r.snapshotBytes.Store(counted.n)
	if errors.Is(err, sm.ErrSnapshotStopped) {
		return sm.ErrSnapshotStopped // however the machine has wrapped it
	}
	return err
}

type counter struct {
	to io.Writer
	n  int64
}

func (c *counter) Write(p []byte) (int, error) {
	c.n += int64(len(p))
	return c.to.Write(p)
}

// RecoverFromSnapshot replaces the state by that of a snapshot.
func (r *Replica) RecoverFromSnapshot(from io.Reader, files []sm.SnapshotFile, stop <-chan struct{}) error {
	r.mu.Lock()
	if r.detached || r.retired {
		r.mu.Unlock()
		if stop != nil {
			<-stop // otherwise Dragonboat would go on with the entries after the snapshot
		}
		return sm.ErrSnapshotStopped
	}
	defer r.mu.Unlock()
	if r.replay.snapshot {
		r.replay.snapshot = false
		_, err := io.Copy(io.Discard, from) // Dragonboat verifies the file when it closes it
		return err
	}
	r.replay = replay{}
	r.restoring.Store(true)
	defer r.restoring.Store(false)
	p, err := readSnapshot(from, files, r.machine, r.Bodies(), stop)
	if errors.Is(datadir.StoreError(err), datadir.ErrCorrupt) && r.env.Corrupt != nil {
		r.env.Corrupt(err)
	}
	if errors.Is(err, sm.ErrSnapshotStopped) {
		return sm.ErrSnapshotStopped // Dragonboat compares with ==
	}
	if err != nil {
		err = fmt.Errorf("replicate: restore Raft group %d: %w", r.groupID, err)
		if r.env.Abandon != nil {
			r.env.Abandon(err)
		}
		return err
	}
	r.sinceSnapshot.Store(0)
	r.received.Store(len(files) > 0)
	r.corrupt.Store(false)
	r.snapIndex.Store(r.index.Load())
	r.position = p
	if p.members != nil {
		r.table.Store(p.members.Table)
		r.tableApplied()
	}
	if p.layout != nil {
		r.layoutApplied(p.layout)
	}
	r.observer.Skipped(p.epoch)
	return nil
}

// Lookup is not used: reads go to the machine directly.
func (r *Replica) Lookup(any) (any, error) { return nil, nil }

// Close is called when Raft does not use the replica any more.
func (r *Replica) Close() error {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.detached || r.env.KeepsBodies == nil || !r.env.KeepsBodies() { // otherwise whoever deletes the replica closes them
		r.Bodies().Close()
	}
	close(*r.closed.Load())
	return nil
}

// Detach waits for a running call of the machine, and prevents further ones.
func (r *Replica) Detach() {
	r.mu.Lock()
	r.detached = true
	r.mu.Unlock()
}

// WantsSnapshot reports whether a snapshot is worth its cost. It is when the bytes that were applied since the last snapshot, plus those
// that the next one frees, reach least. With bodies in the log they must also be 8 times the size of the last snapshot, unless that came
// with a file of bodies. A corrupt snapshot is always worth replacing.
func (r *Replica) WantsSnapshot(least int64) bool {
	if r.corrupt.Load() {
		return true
	}
	b, ok := r.Bodies().(*bodystore.InLog)
	if !ok {
		return r.sinceSnapshot.Load() >= least
	}
	return r.received.Load() || r.sinceSnapshot.Load()+b.FreedBytes() >= max(least, 8*r.snapshotBytes.Load())
}

// MarkSnapshotCorrupt makes WantsSnapshot true until the next snapshot. It reports whether the mark is new.
func (r *Replica) MarkSnapshotCorrupt() (first bool) { return !r.corrupt.Swap(true) }

// Renew prepares r for another replica, after Dragonboat has closed the last one.
func (r *Replica) Renew() {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.retired = false
	r.reopen()
	r.replay = replay{}
	r.logged = 0
	r.marks = nil
	r.SetBodies(bodystore.NewInMemory())
	r.sinceSnapshot.Store(0)
	r.snapshotBytes.Store(0)
	r.index.Store(0)
	r.snapIndex.Store(0)
	r.received.Store(false)
	r.corrupt.Store(false)
}

// unobserved is the observer of a replica for which nobody waits.
type unobserved struct{}

func (unobserved) Applied(uint64, uint64, []logapi.Entry) {}
func (unobserved) Opened(uint64)                          {}
func (unobserved) Began(uint64)                           {}
func (unobserved) Noted(raftentry.Note)                   {}
func (unobserved) Gap(uint64, uint32)                     {}
func (unobserved) Skipped(uint64)                         {}
