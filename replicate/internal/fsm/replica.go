package fsm

import (
	"errors"
	"fmt"
	"io"
	"sync/atomic"

	sm "github.com/lni/dragonboat/v4/statemachine"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/internal/invariant"
	"github.com/boursemq/bourse/replicate/internal/bodystore"
	"github.com/boursemq/bourse/replicate/internal/chansync"
	"github.com/boursemq/bourse/replicate/internal/datadir"
	"github.com/boursemq/bourse/replicate/internal/layout"
	"github.com/boursemq/bourse/replicate/internal/membership"
	"github.com/boursemq/bourse/replicate/internal/raftentry"
)

// Observer learns what happens to batches on this replica. An epoch may be the number of a stream. All calls are made
// with Replica.mu held.
type Observer interface {
	// applied: the commands of a batch were applied. entries contains their answers.
	Applied(epoch, seq uint64, entries []bourse.Entry)
	// opened: epoch was opened, and all earlier epochs are over.
	Opened(epoch uint64)
	// began: the stream with that number has begun.
	Began(stream uint64)
	// noted: a note was in the log.
	Noted(n raftentry.Note)
	// gap: a batch was refused because one before it is missing.
	Gap(epoch uint64, attempt uint32)
	// skipped: a snapshot has replaced the state, without the commands up to there being applied. epoch is that of the snapshot.
	Skipped(epoch uint64)
}

// Replica is the state machine of a Raft group on this node. It passes the commands to a bourse.Machine. Raft makes one
// call at a time, except that SaveSnapshot runs beside the others.
type Replica struct {
	groupID  uint64
	observer Observer
	env      Env

	store  atomic.Pointer[bodystore.Store]  // a log has another store each time that it gets a replica
	closed chan struct{}                    // closed by Close; replaced by renew
	table  atomic.Pointer[membership.Table] // of position.members

	bytes     atomic.Int64  // bytes of commands applied since the last snapshot
	saved     atomic.Int64  // bytes of that snapshot
	restoring atomic.Bool   // a snapshot is being restored
	received  atomic.Bool   // the last snapshot has a file of bodies, which the next one frees
	index     atomic.Uint64 // of the last entry that Update is done with
	snapIndex atomic.Uint64 // index when the last snapshot was taken or restored
	commands  atomic.Uint64 // applied since the start

	// mu is held during every call of the machine and of Proposal.Done, so that there is one at a time. See lock.
	mu       chansync.Mutex
	machine  bourse.Machine
	detached bool // the machine is not called any more
	retired  bool // the log has no replica, so Dragonboat's calls are those of one that is being stopped
	position position

	logged int64  // bytes of entries since the start
	marks  []mark // of the newest entries, in order

	// owned by Update
	entries []bourse.Entry
	spans   []span
}

// Env connects a replica to its node. Each function may be nil. They are called with the replica's lock held.
type Env struct {
	// Corrupt is told of a corrupt file of bodies.
	Corrupt func(error)

	// TableApplied is called when the metadata group has a new member table.
	TableApplied func()

	// LayoutApplied is called with each new layout of the metadata group.
	LayoutApplied func(*layout.Layout)

	// Applied is called when the machine has applied the commands up to an index.
	Applied func(group, index uint64, m bourse.Machine)

	// KeepsBodies reports whether the machine may outlive the replica, and still read its bodies. Close then leaves them open.
	KeepsBodies func() bool
}

// mark is a place in the Raft log: so many bytes had been logged behind the entry at index.
type mark struct {
	index  uint64
	logged int64
}

const (
	keptLog   = 64 << 20 // bytes of log that stay although a snapshot has them, for replicas that are a little behind
	markBytes = 1 << 20  // between two marks
)

// log notes an entry of the Raft log.
func (r *Replica) log(index uint64, bytes int) {
	r.logged += int64(bytes)
	if n := len(r.marks); n > 0 && r.logged-r.marks[n-1].logged < markBytes {
		return
	}
	r.marks = append(r.marks, mark{index, r.logged})
	for len(r.marks) > 1 && r.logged-r.marks[1].logged >= keptLog {
		r.marks = r.marks[1:]
	}
}

// CompactTo returns the entry up to which the log can go; 0: less than keptLog was logged since the start.
func (r *Replica) CompactTo() uint64 {
	r.mu.Lock()
	defer r.mu.Unlock()
	if len(r.marks) == 0 || r.logged-r.marks[0].logged < keptLog {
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
	applyBytes   = 1 << 20 // so many bytes of commands are enough for one Apply
	applyEntries = 8192    // so many commands are enough for one Apply
)

var _ sm.IConcurrentStateMachine = (*Replica)(nil)

// New returns the state machine of a group. It keeps bodies in memory until SetBodies is called. seen may be nil.
func New(groupID uint64, m bourse.Machine, seen Observer, env Env) *Replica {
	if seen == nil {
		seen = unobserved{}
	}
	r := &Replica{groupID: groupID, machine: m, observer: seen, env: env, closed: make(chan struct{})}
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

// SetBodies replaces that store. It must be called before Dragonboat starts the replica.
func (r *Replica) SetBodies(b bodystore.Store) { r.store.Store(&b) }

// Update applies committed entries. It never returns an error: a refused batch is a result.
func (r *Replica) Update(entries []sm.Entry) ([]sm.Entry, error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.detached || r.retired {
		return entries, nil // the replica is being stopped, and its state is not needed any more
	}
	bytes := 0
	for i := range entries {
		e := &entries[i]
		r.log(e.Index, max(len(e.Cmd), raftentry.MinCountedBytes))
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
		first := r.position.commands + 1
		result := r.position.judge(h, e.Cmd)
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
			r.entries = raftentry.Commands(r.entries, e.Cmd, h, e.Index, first)
			r.spans = append(r.spans, span{h.Epoch, h.Seq, len(r.entries)})
			bytes += len(e.Cmd)
			if bytes >= applyBytes || len(r.entries) >= applyEntries {
				r.flush()
				bytes = 0
			}
		}
	}
	r.flush()
	if n := len(entries); n > 0 {
		r.index.Store(entries[n-1].Index)
	}
	return entries, nil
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
	r.bytes.Add(int64(max(n, len(r.spans)*raftentry.MinCountedBytes)))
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

// PrepareSnapshot captures the state for SaveSnapshot. It returns no error, since Dragonboat cannot go on after one: SaveSnapshot does.
func (r *Replica) PrepareSnapshot() (any, error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.detached || r.retired {
		return snapshotState{failed: sm.ErrSnapshotStopped}, nil
	}
	w, err := r.machine.Snapshot()
	if err != nil {
		// Only one error is wrapped. Not every version of Dragonboat's errors package unwraps two, and it would then end the process.
		aborted := fmt.Errorf("%w: replicate: snapshot of shard %d: %s", sm.ErrSnapshotAborted, r.groupID, err.Error())
		return snapshotState{failed: aborted}, nil
	}
	r.bytes.Store(0)
	r.received.Store(false)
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
	r.saved.Store(counted.n)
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
			<-stop // or Dragonboat would go on with the entries behind the snapshot
		}
		return sm.ErrSnapshotStopped
	}
	defer r.mu.Unlock()
	r.restoring.Store(true)
	defer r.restoring.Store(false)
	p, err := readSnapshot(from, files, r.machine, r.Bodies(), stop)
	if errors.Is(datadir.StoreError(err), datadir.ErrCorrupt) && r.env.Corrupt != nil {
		r.env.Corrupt(err)
	}
	if errors.Is(err, sm.ErrSnapshotStopped) {
		return sm.ErrSnapshotStopped // Dragonboat compares it
	}
	if err != nil {
		return fmt.Errorf("replicate: restore shard %d: %w", r.groupID, err)
	}
	r.bytes.Store(0)
	r.received.Store(len(files) > 0)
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
	close(r.closed)
	return nil
}

// Detach waits for a running call of the machine, and prevents further ones.
func (r *Replica) Detach() {
	r.mu.Lock()
	r.detached = true
	r.mu.Unlock()
}

// WantsSnapshot reports whether a snapshot is worth its cost: so much was applied since the last one, or is freed by the next.
func (r *Replica) WantsSnapshot(least int64) bool {
	b, ok := r.Bodies().(*bodystore.InLog)
	if !ok {
		return r.bytes.Load() >= least
	}
	return r.received.Load() || r.bytes.Load()+b.FreedBytes() >= max(least, 8*r.saved.Load())
}

// Renew prepares r for another replica, after Dragonboat has closed the last one.
func (r *Replica) Renew() {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.retired = false
	r.closed = make(chan struct{})
	r.logged = 0
	r.marks = nil
	r.SetBodies(bodystore.NewInMemory())
	r.bytes.Store(0)
	r.saved.Store(0)
	r.index.Store(0)
	r.snapIndex.Store(0)
	r.received.Store(false)
}

// unobserved is the observer of a replica for which nobody waits.
type unobserved struct{}

func (unobserved) Applied(uint64, uint64, []bourse.Entry) {}
func (unobserved) Opened(uint64)                          {}
func (unobserved) Began(uint64)                           {}
func (unobserved) Noted(raftentry.Note)                   {}
func (unobserved) Gap(uint64, uint32)                     {}
func (unobserved) Skipped(uint64)                         {}
