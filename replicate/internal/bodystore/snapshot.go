package bodystore

import (
	"cmp"
	"slices"

	sm "github.com/lni/dragonboat/v4/statemachine"

	"github.com/boursemq/bourse/internal/chans"
	"github.com/boursemq/bourse/internal/logapi"
	"github.com/boursemq/bourse/replicate/internal/raftentry"
	"github.com/boursemq/bourse/replicate/internal/raftlog"
	"github.com/boursemq/bourse/storage"
)

// This file has what an InLog does when a snapshot is taken or restored.

const (
	minPackedBytes = 2 << 10 // smaller blocks are never packed
	putBytes       = 1 << 20 // total size of the packs that are written together
)

// Capture implements Store.
func (l *InLog) Capture(m *Captured) {
	l.mu.Lock()
	defer l.mu.Unlock()
	all := l.list(true)
	var sparse []block
	thorough := l.packing.PacksThoroughly(l.groupID)
	redactor, scrub := l.packing.Scrubs(l.groupID)
	for _, b := range l.blocks {
		if b.live > 0 && (thorough || b.live < int(b.RepackBelow)) && (scrub || b.Size >= minPackedBytes) {
			b.refs = slices.DeleteFunc(slices.Clone(b.refs), func(r uint32) bool { return r&maxRefs == 0 })
			sparse = append(sparse, b)
		}
	}
	l.saving = true
	freed := l.freed.Load()
	m.Machine = l.space.WithinFreeSpace(m.Machine, func() {
		l.freed.Add(freed)
		l.aborted.Store(true)
	})
	l.noteCapturedLocked()
	m.Refer = func(stop <-chan struct{}) {
		for some := range slices.Chunk(sparse, putBytes/raftentry.MaxBatchBytes*4) {
			if !chans.IsClosed(stop) {
				l.pack(all, some, thorough, scrub, redactor)
			}
		}
		l.store.Offer(l.ReplicaInfo(), all)
		l.mu.Lock()
		deferred := l.deferred
		l.saving = false
		l.deferred = nil
		l.mu.Unlock()
		l.store.Release(deferred...)
	}
}

func (l *InLog) noteCapturedLocked() {
	l.freed.Store(0)
	if len(l.blocks) > 0 {
		l.captured = l.blocks[len(l.blocks)-1].Index
	}
}

// pack copies the live commands out of blocks that are more than half garbage, so that one old message does not keep its whole batch on
// disk. If thorough is set, one eighth of garbage is enough, and with scrub one dead command. pack updates all, which lists the blocks of
// the snapshot. After an error the blocks stay as they are.
func (l *InLog) pack(all []raftlog.Block, sparse []block, thorough, scrub bool, redactor storage.Redactor) {
	var p Packer
	var record []byte
	var packs [][]byte
	var packed []*block
	var bytes int64
	for i := range sparse {
		b, err := &sparse[i], error(nil)
		record, err = l.store.Read(b.Block, record[:0])
		if err != nil {
			continue
		}
		c := contentOf(record)
		redacted := false
		for _, r := range b.refs {
			if redactor != nil && redactor.Redact(uint64(raftentry.RefAt(b.Index, r>>8)), c.command(r>>8)) {
				redacted = true
			}
			p.Add(r>>8, c.command(r>>8))
		}
		pack := p.Pack()
		if len(pack) < len(record)/2 || thorough && len(pack) < len(record)*7/8 || scrub && len(b.refs) < c.count() || redacted {
			packs = append(packs, pack)
			packed = append(packed, b)
			bytes += int64(len(pack))
		}
	}
	if len(packs) > 0 && (!thorough || l.packing.RoomToPack(bytes)) && l.space.HasRoom(bytes) {
		put, _ := l.store.Put(l.groupID, packs...)
		for i, at := range put {
			packed[i].Pos = at.Pos
			packed[i].Size = at.Size
		}
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, b := range sparse {
		b.RepackBelow = uint32(b.live/2 + 1)
		i, _ := slices.BinarySearchFunc(all, b.Index, ByIndex)
		unused := b.Block
		if now := l.find(b.Index); now != nil && now.live > 0 {
			l.bytes += int64(b.Size) - int64(now.Size)
			unused = now.Block
			now.Block = b.Block
			now.refs = slices.Clone(slices.DeleteFunc(now.refs, func(r uint32) bool { return r&maxRefs == 0 }))
		}
		if all[i].Pos != b.Pos {
			l.releaseLocked(unused)
		}
		all[i] = b.Block
	}
}

// Restoring implements Store.
func (l *InLog) Restoring(stop <-chan struct{}) Restorer { return &logRestorer{of: l, stop: stop} }

// logRestorer is the Restorer of InLog. It holds all blocks of its table in the log, even those without references.
type logRestorer struct {
	of   *InLog
	stop <-chan struct{}
	blockTable
	missing logapi.Ref // a command that Keep did not find, or 0

	packer       Packer
	index        uint64 // of the commands in packer
	packs        [][]byte
	pending      []raftlog.Block // for each of packs
	pendingBytes int             // total size of packs
}

func (r *logRestorer) AddOwn() error {
	blocks, index, refers := r.of.store.HoldSnapshot(r.of.ReplicaInfo())
	r.of.store.Restoring(r.of.ReplicaInfo(), index)
	r.blocks = make([]block, len(blocks))
	for i, b := range blocks {
		r.blocks[i].Block = b
	}
	if !refers {
		return errNoBodies
	}
	return nil
}

func (r *logRestorer) Add(ref logapi.Ref, cmd []byte) (err error) {
	index, offset := raftentry.SplitRef(ref)
	if index != r.index {
		err = r.flush(putBytes)
	}
	r.index = index
	r.packer.Add(offset, cmd)
	return err
}

// flush ends the current pack, and writes the pending packs if they have at least the given size.
func (r *logRestorer) flush(least int) error {
	if n := len(r.packer.table); n > 0 {
		pack := r.packer.Pack()
		r.packs = append(r.packs, pack)
		r.pending = append(r.pending, raftlog.Block{Index: r.index, RepackBelow: uint32(n)})
		r.pendingBytes += len(pack)
	}
	if r.pendingBytes < least {
		return nil
	}
	// Waiting is better than an error, after which the node would fail, and would do so again at each start.
	if !r.of.space.AwaitRoom(int64(r.pendingBytes), r.stop) {
		return sm.ErrSnapshotStopped
	}
	put, err := r.of.store.Put(r.of.groupID, r.packs...)
	for i, b := range put {
		b.Index = r.pending[i].Index
		b.RepackBelow = r.pending[i].RepackBelow
		r.blocks = append(r.blocks, block{Block: b})
	}
	r.packs = nil
	r.pending = nil
	r.pendingBytes = 0
	return err
}

func (r *logRestorer) Keep(ref logapi.Ref, n int) {
	index, _ := raftentry.SplitRef(ref)
	if b := r.find(index); b != nil {
		r.keep(b, ref, n)
	} else {
		r.missing = ref
	}
}

func (r *logRestorer) Free(ref logapi.Ref) { r.free(ref) }

func (r *logRestorer) Restore(f func() error) error {
	if err := r.flush(1); err != nil {
		return err
	}
	l := r.of
	l.mu.Lock()
	defer l.mu.Unlock()
	err := f()
	err = cmp.Or(err, missingCommand(r.missing))
	if err != nil {
		return err
	}
	l.releaseLocked(append(l.list(true), r.list(false)...)...)
	r.prune()
	l.blockTable = r.blockTable
	r.blockTable = blockTable{}
	l.noteCapturedLocked()
	return nil
}

func (r *logRestorer) End() { r.of.store.Release(append(r.list(true), r.list(false)...)...) }
