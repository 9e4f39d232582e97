package replicate

import (
	"errors"
	"fmt"
	"io"
	"sync/atomic"

	sm "github.com/lni/dragonboat/v4/statemachine"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/internal/invariant"
	"github.com/boursemq/bourse/replicate/internal/chansync"
	"github.com/boursemq/bourse/replicate/internal/layout"
	"github.com/boursemq/bourse/replicate/internal/membership"
)

// observer learns what happens to batches on this replica. An epoch may be the number of a stream. All calls are made
// with replica.run held.
type observer interface {
	// applied: the commands of a batch were applied. entries contains their answers.
	applied(epoch, seq uint64, entries []bourse.Entry)
	// opened: epoch was opened, and all earlier epochs are over.
	opened(epoch uint64)
	// began: the stream with that number has begun.
	began(stream uint64)
	// noted: a note was in the log.
	noted(n note)
	// gap: a batch was refused because one before it is missing.
	gap(epoch uint64, attempt uint32)
	// skipped: a snapshot has replaced the state, without the commands up to there being applied. epoch is that of the snapshot.
	skipped(epoch uint64)
}

// replica is the state machine of a Raft group on this node. It passes the commands to a bourse.Machine. Raft makes one
// call at a time, except that SaveSnapshot runs beside the others.
type replica struct {
	groupID uint64
	seen    observer
	env     replicaEnv

	store  atomic.Pointer[bodies]           // a log has another store each time that it gets a replica
	closed chan struct{}                    // closed by Close; replaced by renew
	table  atomic.Pointer[membership.Table] // of position.members

	bytes     atomic.Int64  // bytes of commands applied since the last snapshot
	saved     atomic.Int64  // bytes of that snapshot
	restoring atomic.Bool   // a snapshot is being restored
	received  atomic.Bool   // the last snapshot has a file of bodies, which the next one frees
	index     atomic.Uint64 // of the last entry that Update is done with
	snapped   atomic.Uint64 // index when the last snapshot was taken or restored
	commands  atomic.Uint64 // applied since the start

	// run is held during every call of the machine and of Proposal.Done, so that there is one at a time. See lock.
	run      chansync.Mutex
	machine  bourse.Machine
	detached bool // the machine is not called any more
	retired  bool // the log has no replica, so the library's calls are those of one that is being stopped
	position position

	logged int64  // bytes of entries since the start
	marks  []mark // of the newest entries, in order

	// owned by Update
	entries []bourse.Entry
	spans   []span
}

// replicaEnv connects a replica to its node. Each function may be nil. They are called with the replica's lock held.
type replicaEnv struct {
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
func (r *replica) log(index uint64, bytes int) {
	r.logged += int64(bytes)
	if n := len(r.marks); n > 0 && r.logged-r.marks[n-1].logged < markBytes {
		return
	}
	r.marks = append(r.marks, mark{index, r.logged})
	for len(r.marks) > 1 && r.logged-r.marks[1].logged >= keptLog {
		r.marks = r.marks[1:]
	}
}

// compactTo returns the entry up to which the log can go; 0: less than keptLog was logged since the start.
func (r *replica) compactTo() uint64 {
	r.run.Lock()
	defer r.run.Unlock()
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

var _ sm.IConcurrentStateMachine = (*replica)(nil)

// newReplica returns the state machine of a group. It keeps bodies in memory until setBodies is called. seen may be nil.
func newReplica(groupID uint64, m bourse.Machine, seen observer, env replicaEnv) *replica {
	if seen == nil {
		seen = unobserved{}
	}
	r := &replica{groupID: groupID, machine: m, seen: seen, env: env, closed: make(chan struct{})}
	r.setBodies(newMemoryBodies())
	return r
}

func (r *replica) tableApplied() {
	if r.env.TableApplied != nil {
		r.env.TableApplied()
	}
}

func (r *replica) layoutApplied(l *layout.Layout) {
	if r.env.LayoutApplied != nil {
		r.env.LayoutApplied(l)
	}
}

// bodies returns the store of the commands that the machine keeps.
func (r *replica) bodies() bodies { return *r.store.Load() }

// setBodies replaces that store. It must be called before Dragonboat starts the replica.
func (r *replica) setBodies(b bodies) { r.store.Store(&b) }

// Update applies committed entries. It never returns an error: a refused batch is a result.
func (r *replica) Update(entries []sm.Entry) ([]sm.Entry, error) {
	r.run.Lock()
	defer r.run.Unlock()
	if r.detached || r.retired {
		return entries, nil // the replica is being stopped, and its state is not needed any more
	}
	bytes := 0
	for i := range entries {
		e := &entries[i]
		r.log(e.Index, max(len(e.Cmd), entryBytes))
		h := parseHeader(e.Cmd)
		if h.kind == batchTable {
			r.flush()
			e.Result.Value = r.changeMembers(e.Cmd)
			continue
		}
		if h.kind == batchLayout {
			r.flush()
			e.Result.Value = r.changeLayout(e.Cmd)
			continue
		}
		first := r.position.commands + 1
		verdict := r.position.judge(h, e.Cmd)
		e.Result.Value = verdict
		switch {
		case verdict == verdictGap:
			r.seen.gap(h.epoch, h.attempt)
		case verdict != verdictApplied:
			if n, ok := noteOf(h, e.Cmd); ok {
				r.seen.noted(n)
			}
		case h.kind == batchForgets:
		case h.kind == batchOpens:
			r.flush()
			r.seen.opened(h.epoch)
		case h.kind == batchBegins:
			r.seen.began(h.epoch)
		default:
			r.entries = commands(r.entries, e.Cmd, h, e.Index, first)
			r.spans = append(r.spans, span{h.epoch, h.seq, len(r.entries)})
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
func (r *replica) flush() {
	if len(r.spans) == 0 {
		return
	}
	if len(r.entries) > 0 {
		r.machine.Apply(r.bodies().applying(r.entries), r.entries)
		if r.env.Applied != nil {
			r.env.Applied(r.groupID, r.entries[len(r.entries)-1].Index, r.machine)
		}
	}
	n, from := 0, 0
	for _, s := range r.spans {
		r.seen.applied(s.epoch, s.seq, r.entries[from:s.end])
		from = s.end
	}
	for i := range r.entries {
		n += len(r.entries[i].Cmd)
	}
	r.bytes.Add(int64(max(n, len(r.spans)*entryBytes)))
	r.commands.Add(uint64(len(r.entries)))
	clear(r.entries) // they point into Raft's buffers
	r.entries = r.entries[:0]
	r.spans = r.spans[:0]
}

// moment is the state at one moment, to be written into a snapshot.
type moment struct {
	failed   error // why there is no state to write; nil if there is
	position position
	captured
}

// PrepareSnapshot captures the state for SaveSnapshot. It returns no error, since the library cannot go on after one: SaveSnapshot does.
func (r *replica) PrepareSnapshot() (any, error) {
	r.run.Lock()
	defer r.run.Unlock()
	if r.detached || r.retired {
		return moment{failed: sm.ErrSnapshotStopped}, nil
	}
	w, err := r.machine.Snapshot()
	if err != nil {
		// Only one error is wrapped. Not every version of the library's errors package unwraps two, and it would then end the process.
		return moment{failed: fmt.Errorf("%w: replicate: snapshot of shard %d: %s", sm.ErrSnapshotAborted, r.groupID, err.Error())}, nil
	}
	r.bytes.Store(0)
	r.received.Store(false)
	r.snapped.Store(r.index.Load())
	m := moment{position: r.position, captured: captured{machine: w}}
	r.bodies().capture(&m.captured)
	return m, nil
}

// SaveSnapshot writes the state that PrepareSnapshot captured. It runs beside Update.
func (r *replica) SaveSnapshot(prepared any, w io.Writer, _ sm.ISnapshotFileCollection, stop <-chan struct{}) error {
	m, ok := prepared.(moment)
	invariant.Check(ok, "a snapshot of %T", prepared)
	if m.failed != nil {
		return m.failed
	}
	if m.refer != nil {
		m.refer(stop)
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
func (r *replica) RecoverFromSnapshot(from io.Reader, files []sm.SnapshotFile, stop <-chan struct{}) error {
	r.run.Lock()
	if r.detached || r.retired {
		r.run.Unlock()
		if stop != nil {
			<-stop // or the library would go on with the entries behind the snapshot
		}
		return sm.ErrSnapshotStopped
	}
	defer r.run.Unlock()
	r.restoring.Store(true)
	defer r.restoring.Store(false)
	p, err := readSnapshot(from, files, r.machine, r.bodies(), stop)
	if errors.Is(storeError(err), errCorrupt) && r.env.Corrupt != nil {
		r.env.Corrupt(err)
	}
	if errors.Is(err, sm.ErrSnapshotStopped) {
		return sm.ErrSnapshotStopped // the library compares it
	}
	if err != nil {
		return fmt.Errorf("replicate: restore shard %d: %w", r.groupID, err)
	}
	r.bytes.Store(0)
	r.received.Store(len(files) > 0)
	r.snapped.Store(r.index.Load())
	r.position = p
	if p.members != nil {
		r.table.Store(p.members.Table)
		r.tableApplied()
	}
	if p.layout != nil {
		r.layoutApplied(p.layout)
	}
	r.seen.skipped(p.epoch)
	return nil
}

// Lookup is not used: reads go to the machine directly.
func (r *replica) Lookup(any) (any, error) { return nil, nil }

// Close is called when Raft does not use the replica any more.
func (r *replica) Close() error {
	r.run.Lock()
	defer r.run.Unlock()
	if r.detached || r.env.KeepsBodies == nil || !r.env.KeepsBodies() { // otherwise whoever deletes the replica closes them
		r.bodies().close()
	}
	close(r.closed)
	return nil
}

// detach waits for a running call of the machine, and prevents further ones.
func (r *replica) detach() {
	r.run.Lock()
	r.detached = true
	r.run.Unlock()
}

// wantsSnapshot reports whether a snapshot is worth its cost: so much was applied since the last one, or is freed by the next.
func (r *replica) wantsSnapshot(least int64) bool {
	b, ok := r.bodies().(*logBodies)
	if !ok {
		return r.bytes.Load() >= least
	}
	return r.received.Load() || r.bytes.Load()+b.freedBytes() >= max(least, 8*r.saved.Load())
}

// renew prepares r for another replica, after the library has closed the last one.
func (r *replica) renew() {
	r.run.Lock()
	defer r.run.Unlock()
	r.retired = false
	r.closed = make(chan struct{})
	r.logged = 0
	r.marks = nil
	r.setBodies(newMemoryBodies())
	r.bytes.Store(0)
	r.saved.Store(0)
	r.index.Store(0)
	r.snapped.Store(0)
	r.received.Store(false)
}

// unobserved is the observer of a replica for which nobody waits.
type unobserved struct{}

func (unobserved) applied(uint64, uint64, []bourse.Entry) {}
func (unobserved) opened(uint64)                          {}
func (unobserved) began(uint64)                           {}
func (unobserved) noted(note)                             {}
func (unobserved) gap(uint64, uint32)                     {}
func (unobserved) skipped(uint64)                         {}
