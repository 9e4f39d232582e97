package bodystore

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"slices"
	"sort"
	"sync"
	"sync/atomic"

	"github.com/lni/dragonboat/v4/raftio"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/internal/invariant"
	"github.com/boursemq/bourse/internal/logapi"
	"github.com/boursemq/bourse/replicate/internal/raftentry"
	"github.com/boursemq/bourse/replicate/internal/raftlog"
	"github.com/boursemq/bourse/storage"
)

// InLog is a Store that leaves the commands where Raft has written them. A kept command takes 4 bytes of memory, and its entry 56.
type InLog struct {
	store   *raftlog.Store // never changes, like the other fields of this block
	groupID uint64
	cache   *Cache
	space   DiskBudget
	packing PackPolicy
	fail    func(error)

	replica atomic.Uint64 // the id of the replica; see Rename
	freed   atomic.Int64  // bytes of blocks that only the last snapshot still needs
	aborted atomic.Bool   // a snapshot was given up for lack of disk space; reset by TakeAborted

	mu sync.Mutex // guards below; taken before the locks of store
	blockTable
	captured uint64          // the last entry with a block in the last snapshot
	saving   bool            // a snapshot is being saved: from Capture until its Refer ends
	deferred []raftlog.Block // blocks whose release waits until saving is false
}

// Env is what the stores of all groups of a node share.
type Env struct {
	Log   *raftlog.Store
	Cache *Cache

	// Space and Packing may be nil. Disk space is then not watched, and blocks are packed only if more than half is garbage.
	Space   DiskBudget
	Packing PackPolicy

	// Fail is told of an error after which the node cannot go on.
	Fail func(error)
}

// DiskBudget keeps snapshots and packs from filling the disk.
type DiskBudget interface {
	// HasRoom reports whether the log can take so many bytes besides its entries.
	HasRoom(bytes int64) bool

	// AwaitRoom waits until HasRoom is true. It returns false if stop is closed first, or the node is.
	AwaitRoom(bytes int64, stop <-chan struct{}) bool

	// WithinFreeSpace returns a state that gives up its snapshot, and calls aborted, before a write would fail.
	WithinFreeSpace(state io.WriterTo, aborted func()) io.WriterTo
}

// PackPolicy says when a snapshot should free as much of the log as it can.
type PackPolicy interface {
	// PacksThoroughly reports whether the snapshots of a group should pack all blocks that are at least one eighth garbage.
	PacksThoroughly(groupID uint64) bool

	// Scrubs reports whether such a snapshot should pack all blocks that have any garbage. The redactor may be nil.
	Scrubs(groupID uint64) (storage.Redactor, bool)

	// RoomToPack reports whether such a snapshot may write so many bytes.
	RoomToPack(bytes int64) bool
}

// unlimited is the DiskBudget and the PackPolicy of a store that has none.
type unlimited struct{}

func (unlimited) HasRoom(int64) bool                                      { return true }
func (unlimited) AwaitRoom(int64, <-chan struct{}) bool                   { return true }
func (unlimited) WithinFreeSpace(state io.WriterTo, _ func()) io.WriterTo { return state }
func (unlimited) PacksThoroughly(uint64) bool                             { return false }
func (unlimited) Scrubs(uint64) (storage.Redactor, bool)                  { return nil, false }
func (unlimited) RoomToPack(int64) bool                                   { return true }

// NewInLog returns an empty store for a replica.
func NewInLog(env Env, id raftio.NodeInfo) *InLog {
	l := &InLog{
		store:   env.Log,
		groupID: id.ShardID,
		cache:   env.Cache,
		space:   cmp.Or[DiskBudget](env.Space, unlimited{}),
		packing: cmp.Or[PackPolicy](env.Packing, unlimited{}),
		fail:    env.Fail,
	}
	l.replica.Store(id.ReplicaID)
	return l
}

// ReplicaInfo identifies the replica whose bodies these are.
func (l *InLog) ReplicaInfo() raftio.NodeInfo { return raftio.GetNodeInfo(l.groupID, l.replica.Load()) }

// Rename follows raftlog.Store.Rename. The kept commands stay readable.
func (l *InLog) Rename(replica uint64) {
	l.store.Offer(l.ReplicaInfo(), nil) // this drops the offer of a snapshot that was given up
	l.replica.Store(replica)
}

// LogBytes returns the size of the replica's Raft log.
func (l *InLog) LogBytes() int64 { return l.store.LogBytes(l.ReplicaInfo()) }

// FreedBytes returns the size of the blocks that only the last snapshot still needs. The next snapshot frees them.
func (l *InLog) FreedBytes() int64 { return l.freed.Load() }

// TakeAborted reports whether a snapshot was given up for lack of disk space since the last call.
func (l *InLog) TakeAborted() bool { return l.aborted.Swap(false) }

// blockTable counts the references to commands.
type blockTable struct {
	blocks   []block // by ascending index; dead blocks, which have no references, stay until prune
	hint     int     // the position in blocks of the last lookup
	dead     int
	bytes    int64              // size of the blocks that are not dead
	commands int                // number of commands that have references
	overflow map[logapi.Ref]int // references beyond maxRefs
}

// block is a block with the reference counts of its commands. It is held in the log while live is above 0. When live falls below
// RepackBelow, the next snapshot checks whether the block is mostly garbage.
type block struct {
	raftlog.Block
	refs []uint32 // for each command that was kept, ascending: its offset, and in the lowest byte its references
	live int      // number of commands that have references
}

const maxRefs = 255

// find returns the block of an entry, or nil.
func (t *blockTable) find(index uint64) *block {
	if t.hint >= len(t.blocks) || t.blocks[t.hint].Index != index {
		t.hint = sort.Search(len(t.blocks), func(i int) bool { return t.blocks[i].Index >= index })
		if t.hint == len(t.blocks) || t.blocks[t.hint].Index != index {
			return nil
		}
	}
	return &t.blocks[t.hint]
}

func (b *block) find(offset uint32) (int, bool) {
	i, _ := slices.BinarySearch(b.refs, offset<<8)
	return i, i < len(b.refs) && b.refs[i]>>8 == offset
}

// kept returns the block of a command and the command's position in refs. It returns nil if the command has no references.
func (t *blockTable) kept(ref logapi.Ref) (*block, int) {
	index, offset := raftentry.SplitRef(ref)
	if b := t.find(index); b != nil {
		if i, ok := b.find(offset); ok && b.refs[i]&maxRefs > 0 {
			return b, i
		}
	}
	return nil, 0
}

func (t *blockTable) keep(b *block, ref logapi.Ref, n int) {
	invariant.Check(n > 0, "Keep of no references")
	_, offset := raftentry.SplitRef(ref)
	i, ok := b.find(offset)
	if !ok {
		b.refs = slices.Insert(b.refs, i, offset<<8)
	}
	had := int(b.refs[i] & maxRefs)
	if had == 0 {
		t.commands++
		b.live++
		if b.live == 1 {
			t.dead--
			t.bytes += int64(b.Size)
		}
	}
	b.refs[i] = offset<<8 | uint32(min(had+n, maxRefs))
	if had+n > maxRefs {
		if t.overflow == nil {
			t.overflow = map[logapi.Ref]int{}
		}
		t.overflow[ref] += had + n - maxRefs
	}
}

// free removes one reference to a command. It returns the command's block if that has no references left, and otherwise nil.
func (t *blockTable) free(ref logapi.Ref) *block {
	b, i := t.kept(ref)
	invariant.Check(b != nil, "Free of a command that is not held")
	if t.overflow[ref] > 0 {
		t.overflow[ref]--
		if t.overflow[ref] == 0 {
			delete(t.overflow, ref)
		}
		return nil
	}
	b.refs[i]--
	if b.refs[i]&maxRefs > 0 {
		return nil
	}
	t.commands--
	b.live--
	if b.live > 0 {
		return nil
	}
	t.dead++
	t.bytes -= int64(b.Size)
	b.refs = nil
	return b
}

// list returns the blocks that have references if alive is true, and otherwise the dead ones.
func (t *blockTable) list(alive bool) (all []raftlog.Block) {
	for i := range t.blocks {
		if b := &t.blocks[i]; b.live > 0 == alive {
			all = append(all, b.Block)
		}
	}
	return all
}

func (t *blockTable) prune() {
	t.blocks = slices.Clone(slices.DeleteFunc(t.blocks, func(b block) bool { return b.live == 0 }))
	t.dead = 0
}

// Len implements Store.
func (l *InLog) Len() int {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.commands
}

var _ logapi.Weighed = (*logApplying)(nil)

// Memory implements logapi.Weighed.
func (l *InLog) Memory() int64 {
	const blockBytes = 96 // in the table, and in the list of the last snapshot
	l.mu.Lock()
	defer l.mu.Unlock()
	return int64(len(l.blocks)-l.dead) * blockBytes
}

// Size returns the bytes of the blocks that hold kept commands.
func (l *InLog) Size() int64 {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.bytes
}

// Garbage returns the lowest index at which the log can be cut so that at most keep bytes of garbage stay, and the bytes that this cut
// frees. An entry up to applied is garbage unless a block with kept commands still takes most of it. The index is at most limit.
func (l *InLog) Garbage(applied, limit uint64, keep int64) (cut uint64, frees int64) {
	l.mu.Lock()
	defer l.mu.Unlock()
	blocks := l.blocks
	for index, size := range l.store.Backward(l.ReplicaInfo(), applied) {
		for len(blocks) > 0 && blocks[len(blocks)-1].Index > index {
			blocks = blocks[:len(blocks)-1]
		}
		if n := len(blocks); n > 0 && blocks[n-1].Index == index && blocks[n-1].live > 0 && blocks[n-1].Size > size/2 {
			continue
		}
		keep -= int64(size)
		if keep < 0 && index <= limit {
			cut = max(cut, index)
			frees += int64(size)
		}
	}
	return cut, frees
}

// Read implements Store.
func (l *InLog) Read(ref logapi.Ref, dst []byte) ([]byte, error) {
	_, offset := raftentry.SplitRef(ref)
	for tried := storage.Position(0); ; {
		l.mu.Lock()
		var at raftlog.Block
		if b, _ := l.kept(ref); b != nil {
			at = b.Block
		}
		l.mu.Unlock()
		if at.Pos == 0 {
			return dst, fmt.Errorf("command %d is not kept: %w", ref, bourse.ErrNotFound)
		}
		out, err := l.cache.read(l.store, at, offset, dst)
		if err == nil {
			return out, nil
		}
		if !errors.Is(err, storage.ErrGone) || at.Pos == tried {
			return dst, fmt.Errorf("%w: %w", bourse.ErrStorage, err)
		}
		tried = at.Pos // it was freed or packed meanwhile
	}
}

func (l *InLog) releaseLocked(blocks ...raftlog.Block) {
	if l.saving {
		l.deferred = append(l.deferred, blocks...)
	} else {
		l.store.Release(blocks...)
	}
}

// Close implements Store.
func (l *InLog) Close() {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.releaseLocked(l.list(true)...)
	l.blockTable = blockTable{}
	l.store.Offer(l.ReplicaInfo(), nil) // this drops the offer of a snapshot that was given up
}

// Applying implements Store.
func (l *InLog) Applying(entries []logapi.Entry) logapi.Bodies { return &logApplying{l, entries} }

type logApplying struct {
	*InLog
	entries []logapi.Entry // in the order of their refs
}

func (a *logApplying) Keep(ref logapi.Ref, n int) {
	a.mu.Lock()
	defer a.mu.Unlock()
	index, _ := raftentry.SplitRef(ref)
	b := a.find(index)
	if b == nil {
		a.blocks = slices.Insert(a.blocks, a.hint, block{})
		a.dead++
		b = &a.blocks[a.hint]
	}
	if b.live == 0 {
		b.Block = a.hold(index)
		b.refs = make([]uint32, 0, min(b.RepackBelow, 64))
	}
	a.keep(b, ref, n)
}

// hold returns the block of an entry that is being applied.
func (a *logApplying) hold(index uint64) raftlog.Block {
	first := func(index uint64) int {
		return sort.Search(len(a.entries), func(i int) bool { return a.entries[i].Ref >= raftentry.RefAt(index, 0) })
	}
	commands := a.entries[first(index):first(index+1)]
	invariant.Check(len(commands) > 0, "Keep of a command that is neither applied now nor held")
	b, ok := a.store.Hold(a.ReplicaInfo(), index)
	if !ok { // a snapshot from another node has replaced the log, and is applied next
		var p Packer
		for _, e := range commands {
			_, offset := raftentry.SplitRef(e.Ref)
			p.Add(offset, e.Cmd)
		}
		// The machine holds its lock, so it has to finish even if the log has failed. The block then has no record.
		if put, err := a.store.Put(a.groupID, p.Pack()); err != nil {
			a.fail(fmt.Errorf("replicate: Raft group %d: %w", a.groupID, err))
		} else {
			b = put[0]
		}
	}
	b.Index = index
	b.RepackBelow = uint32(len(commands))
	return b
}

func (a *logApplying) Free(ref logapi.Ref) {
	a.mu.Lock()
	defer a.mu.Unlock()
	b := a.free(ref)
	if b == nil {
		return
	}
	a.releaseLocked(b.Block)
	if b.Index <= a.captured {
		a.freed.Add(int64(b.Size))
	}
	if a.dead > 64+len(a.blocks)/2 {
		a.prune()
	}
}

// Cache has the blocks that a node has read recently, since consecutive reads mostly hit the same block. It takes about 16 MiB with
// full batches, and twice that with the largest blocks that it accepts.
type Cache [256]struct {
	mu      sync.Mutex // guards below; held while the block is read
	pos     storage.Position
	record  []byte
	content content
}

func (c *Cache) read(store *raftlog.Store, b raftlog.Block, offset uint32, dst []byte) (_ []byte, err error) {
	if b.Size > 2*raftentry.MaxBatchBytes { // such a large block has only one command, so caching gains nothing
		all, err := store.Read(b, dst)
		if err != nil {
			return dst, err
		}
		return append(all[:len(dst)], contentOf(all[len(dst):]).command(offset)...), nil
	}
	at := &c[uint64(b.Pos)*0x9E3779B97F4A7C15>>56]
	at.mu.Lock()
	defer at.mu.Unlock()
	if at.pos != b.Pos {
		at.pos = 0
		if cap(at.record) > 4*int(b.Size)+4<<10 { // Otherwise each slot would grow, in time, to the size of the largest block.
			at.record = nil
		}
		at.record, err = store.Read(b, at.record[:0])
		if err != nil {
			return dst, err
		}
		at.content = contentOf(at.record)
		at.pos = b.Pos
	}
	return append(dst, at.content.command(offset)...), nil
}

// ByIndex compares a block with the index of an entry, for a binary search.
func ByIndex(b raftlog.Block, index uint64) int { return cmp.Compare(b.Index, index) }
