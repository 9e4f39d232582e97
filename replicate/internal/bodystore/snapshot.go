package bodystore

import (
	"cmp"
	"slices"

	sm "github.com/lni/dragonboat/v4/statemachine"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/replicate/internal/chansync"
	"github.com/boursemq/bourse/replicate/internal/raftentry"
	"github.com/boursemq/bourse/replicate/internal/raftlog"
)

// What snapshots do with the bodies in the log.

const (
	minPackedBytes = 2 << 10 // a smaller block stays as it is
	putBytes       = 1 << 20 // of packs that are written together
)

// Capture implements Store.
func (l *InLog) Capture(m *Captured) {
	l.mu.Lock()
	defer l.mu.Unlock()
	all := l.list(true)
	var thin []block
	thorough := l.packing.PacksThoroughly(l.id.ShardID)
	for _, b := range l.blocks {
		if b.live > 0 && (thorough || b.live < int(b.Note)) && b.Size >= minPackedBytes {
			b.refs = slices.DeleteFunc(slices.Clone(b.refs), func(r uint32) bool { return r&maxRefs == 0 })
			thin = append(thin, b)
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
		for some := range slices.Chunk(thin, putBytes/raftentry.MaxBatchBytes*4) {
			if !chansync.IsClosed(stop) {
				l.pack(all, some, thorough)
			}
		}
		l.store.Offer(l.id, all)
		l.mu.Lock()
		late := l.late
		l.saving = false
		l.late = nil
		l.mu.Unlock()
		l.store.Release(late...)
	}
}

func (l *InLog) noteCapturedLocked() {
	l.freed.Store(0)
	if len(l.blocks) > 0 {
		l.captured = l.blocks[len(l.blocks)-1].Index
	}
}

// pack copies the commands out of blocks that are more than half garbage, so that a message which waits for long does not keep all that
// came with it. It changes all, the blocks of a snapshot. After an error the blocks stay as they are. If thorough, an eighth of garbage
// is enough.
func (l *InLog) pack(all []raftlog.Block, thin []block, thorough bool) {
	var p Packer
	var record []byte
	var packs [][]byte
	var packed []*block
	var bytes int64
	for i := range thin {
		b, err := &thin[i], error(nil)
		record, err = l.store.Read(b.Block, record[:0])
		if err != nil {
			continue
		}
		c := contentOf(record)
		for _, r := range b.refs {
			p.Add(r>>8, c.command(r>>8))
		}
		if pack := p.Pack(); len(pack) < len(record)/2 || thorough && len(pack) < len(record)*7/8 {
			packs = append(packs, pack)
			packed = append(packed, b)
			bytes = bytes + int64(len(pack))
		}
	}
	if len(packs) > 0 && (!thorough || l.packing.RoomToPack(bytes)) && l.space.HasRoom(bytes) {
		put, _ := l.store.Put(l.id.ShardID, packs...)
		for i, at := range put {
			packed[i].Pos = at.Pos
			packed[i].Size = at.Size
		}
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, b := range thin {
		b.Note = uint32(b.live/2 + 1)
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

// logRestorer holds all blocks of its table, dead or not.
type logRestorer struct {
	of   *InLog
	stop <-chan struct{}
	blockTable
	lost bourse.Ref // a command that Keep did not find; 0: none

	packer  Packer
	index   uint64 // of the commands in packer
	packs   [][]byte
	waiting []raftlog.Block // for each of packs
	unput   int             // their bytes
}

func (r *logRestorer) AddOwn() error {
	blocks, index, refers := r.of.store.HoldSnapshot(r.of.id)
	r.of.store.Restoring(r.of.id, index)
	r.blocks = make([]block, len(blocks))
	for i, b := range blocks {
		r.blocks[i].Block = b
	}
	if !refers {
		return errNoBodies
	}
	return nil
}

func (r *logRestorer) Add(ref bourse.Ref, cmd []byte) (err error) {
	index, offset := raftentry.SplitRef(ref)
	if index != r.index {
		err = r.flush(putBytes)
	}
	r.index = index
	r.packer.Add(offset, cmd)
	return err
}

// flush ends a pack, and writes the packs if they have at least so many bytes.
func (r *logRestorer) flush(least int) error {
	if n := len(r.packer.table); n > 0 {
		pack := r.packer.Pack()
		r.packs = append(r.packs, pack)
		r.waiting = append(r.waiting, raftlog.Block{Index: r.index, Note: uint32(n)})
		r.unput += len(pack)
	}
	if r.unput < least {
		return nil
	}
	if !r.of.space.AwaitRoom(int64(r.unput), r.stop) { // after an error Dragonboat would end the process, and again at each start
		return sm.ErrSnapshotStopped
	}
	put, err := r.of.store.Put(r.of.id.ShardID, r.packs...)
	for i, b := range put {
		b.Index = r.waiting[i].Index
		b.Note = r.waiting[i].Note
		r.blocks = append(r.blocks, block{Block: b})
	}
	r.packs = nil
	r.waiting = nil
	r.unput = 0
	return err
}

func (r *logRestorer) Keep(ref bourse.Ref, n int) {
	index, _ := raftentry.SplitRef(ref)
	if b := r.find(index); b != nil {
		r.keep(b, ref, n)
	} else {
		r.lost = ref
	}
}

func (r *logRestorer) Free(ref bourse.Ref) { r.free(ref) }

func (r *logRestorer) Restore(f func() error) error {
	if err := r.flush(1); err != nil {
		return err
	}
	l := r.of
	l.mu.Lock()
	defer l.mu.Unlock()
	err := f()
	err = cmp.Or(err, missingCommand(r.lost))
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
