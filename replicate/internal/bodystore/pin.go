package bodystore

import (
	"fmt"
	"maps"
	"slices"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/internal/logapi"
	"github.com/boursemq/bourse/replicate/internal/raftentry"
	"github.com/boursemq/bourse/replicate/internal/raftlog"
)

// pinnedBlocks holds the blocks of an InLog a second time, so that acks and snapshots do not free them.
type pinnedBlocks struct {
	index   uint64
	store   *raftlog.Store
	blocks  []raftlog.Block // by index
	endRead func()

	// record caches the block at position at, which is -1 if there is none. A backup reads each block once, so it would only evict the
	// consumers' blocks from the shared Cache.
	at     int
	record []byte
}

// Pin implements Store.
func (l *InLog) Pin(index uint64) logapi.Pinned {
	l.mu.Lock()
	defer l.mu.Unlock()
	p := &pinnedBlocks{index: index, store: l.store, blocks: l.list(true), at: -1}
	l.store.HoldAgain(p.blocks)
	p.endRead = l.store.BeginRead()
	return p
}

func (p *pinnedBlocks) Index() uint64 { return p.index }

func (p *pinnedBlocks) Read(ref logapi.Ref, dst []byte) (_ []byte, err error) {
	index, offset := raftentry.SplitRef(ref)
	if p.at < 0 || p.blocks[p.at].Index != index {
		i, ok := slices.BinarySearchFunc(p.blocks, index, ByIndex)
		if !ok {
			return dst, fmt.Errorf("command %d is not kept: %w", ref, bourse.ErrNotFound)
		}
		p.at = -1
		p.record, err = p.store.Read(p.blocks[i], p.record[:0])
		if err != nil {
			return dst, fmt.Errorf("%w: %w", bourse.ErrStorage, err)
		}
		p.at = i
	}
	return append(dst, contentOf(p.record).command(offset)...), nil
}

func (p *pinnedBlocks) Release() {
	p.store.Release(p.blocks...)
	p.endRead()
}

// pinnedMemory shares the commands of InMemory, which never change.
type pinnedMemory struct {
	index  uint64
	bodies InMemory
}

// Pin implements Store.
func (b *InMemory) Pin(index uint64) logapi.Pinned {
	b.mu.RLock()
	defer b.mu.RUnlock()
	return &pinnedMemory{index: index, bodies: InMemory{held: maps.Clone(b.held)}}
}

func (p *pinnedMemory) Index() uint64 { return p.index }

func (p *pinnedMemory) Read(ref logapi.Ref, dst []byte) ([]byte, error) {
	return p.bodies.Read(ref, dst)
}

func (*pinnedMemory) Release() {}
