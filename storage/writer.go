package storage

import (
	"log/slog"
	"sync/atomic"
)

const (
	pipelineDepth     = 128      // written batches that may wait for the committer
	minYieldRecords   = 16       // the writer calls Options.Yield after a batch with this many records, and during an fsync
	minWriteBackBytes = 32 << 10 // writeback starts early for pieces of a batch that are at least this large
	diskBlock         = 4 << 10  // the block size of common file systems
	zeroAheadBytes    = 16 << 10 // what a small write zero-fills when it reaches a new block
)

// writer is the first stage of the commit pipeline. It takes batches from the appender, completes their checksums, writes them to the
// segment files, asks the syncer for the fsyncs that they need, and passes them to the committer.
type writer struct {
	// Fixed after Open.
	size          *segmentSize
	yield, gather func() // see Options
	logger        *slog.Logger
	dir           *directory
	state         *logState
	disk          *diskState
	spares        *sparePool
	segments      *segmentTable
	appender      *appender
	overwriter    *overwriter
	syncer        *syncer
	background    *background
	out           chan<- *batch // received by the committer; closed when run ends

	// Owned by the writer's goroutine.
	segment   *segment // the segment being written
	end       int64    // the offset in segment at which the last write ended
	zeroed    int64    // the offset in segment up to which extend has written zeros
	requested uint64   // the last sequence number for which it has asked for an fsync

	batches atomic.Int64 // batches written since Open
	bytes   atomic.Int64 // bytes of records written since Open
}

// resume starts writing to s, whose file must be pinned. All records up to the sequence number last are durable. Recovery calls it once.
func (w *writer) resume(s *segment, last uint64) {
	w.syncer.resume(last)
	w.segment = s
	s.file.Evict() // Recovery has read it.
}

// run is the writer's goroutine. It ends when the log is closing and all records are written, after marking the clean shutdown.
func (w *writer) run() {
	defer close(w.out)
	defer w.syncer.requests.close()
	var gather func() // not nil while the log is busy
	for {
		b, err := w.appender.nextBatch(gather)
		if b == nil {
			if err == nil && w.state.fail(w.dir.verifyLock()) == nil {
				w.writeEndMarker()
			}
			return
		}
		for _, u := range b.unsealed {
			u.sealer.Seal(u.data)
		}
		if err == nil {
			err = w.state.fail(w.dir.verifyLock())
		}
		if err == nil && len(b.pieces) > 0 {
			err = w.state.fail(w.write(b))
		}
		b.err = err
		if f := w.syncer.follower.Load(); f != nil && err == nil && len(b.pieces) > 0 {
			f.noteBatch(b)
		}
		busy := b.sync && len(b.owners) >= minYieldRecords || w.requested > w.syncer.lastFsynced()
		w.handOver(b)
		gather = nil
		if busy && w.yield != nil {
			w.yield() // Otherwise the syncer would wait for this CPU until the next write has finished.
			gather = w.gather
		}
	}
}

// handOver passes a written batch to the committer, and asks for its fsync. The syncer is woken last, which makes it the next goroutine to
// run on this CPU.
func (w *writer) handOver(b *batch) {
	if b.err != nil || !b.needsFsync() {
		w.out <- b
		return
	}
	r := syncRequest{segment: b.lastSegment, sequence: b.last, records: b.syncRecords, bytes: b.bytes} // The committer will reuse b.
	w.out <- b
	w.requested = r.sequence
	w.syncer.requests.add(r)
}

// write writes a batch.
//
// For a large batch, the disk writes back one piece while the next is copied to the page cache. That shortens the fsync, which blocks one
// of the program's CPUs.
func (w *writer) write(b *batch) error {
	for _, p := range b.pieces {
		c := p.chunk
		if c.segment != w.segment.number {
			if err := w.rotate(c.segment); err != nil {
				return err
			}
		}
		i := p.first()
		last, fsynced := uint64(0), w.syncer.lastFsynced()
		for i < p.to {
			last = sequenceOf(c.mem[i:])
			i += checksumRecord(c.mem[i:], c.base+uint32(i), fsynced)
		}
		offset := int64(c.base) + int64(p.from)
		if err := w.extend(c.mem[p.from:p.to], offset); err != nil {
			return err
		}
		if b.sync && p.to-p.from >= minWriteBackBytes {
			from, to := offset&^(diskBlock-1), w.end&^(diskBlock-1) // The last block is left out, because the next write changes it.
			if err := w.segment.file.WriteBack(from, to-from); err != nil {
				return err
			}
		}
		if last > 0 { // It is 0 if the piece was only the segment header.
			w.syncer.noteWritten(last)
		}
		w.bytes.Add(int64(p.to - p.from))
	}
	b.lastSegment = w.segment
	w.batches.Add(1)
	return nil
}

// rotate fsyncs the finished segment (invariant 2 of Log), and continues in the segment with the given number.
func (w *writer) rotate(number uint32) error {
	if err := w.syncer.syncWritten(w.segment); err != nil {
		return err
	}
	w.truncateUnusedEnd()
	if err := w.openSegment(number); err != nil {
		return err
	}
	if w.segment.grown { // The header will state the file's size, so that size must be durable first.
		if err := w.segment.file.Sync(); err != nil {
			return err
		}
		w.segment.grown = false
	}
	return nil
}

// unusedEndShare limits the unused end of a finished segment to an eighth of a segment.
const unusedEndShare = 8

// truncateUnusedEnd releases the space after the segment's end record, which must be durable. It does so only if that space is large,
// which happens when the next record did not fit. Compaction could not reclaim the space, because a copy of the large record would leave as
// much unused elsewhere. An error only costs space.
func (w *writer) truncateUnusedEnd() {
	s := w.segment
	unused := s.size - w.end
	if unused <= w.size.bytes()/unusedEndShare {
		return
	}
	if err := s.file.Truncate(w.end); err != nil {
		w.logger.Warn("cannot truncate a segment", "file", w.dir.segmentPath(s.number), "err", err)
		return
	}
	s.truncated.Store(unused)
}

// openSegment switches to the next segment and pins its file. The previous segment is fsynced, so its descriptor may be closed to make
// room. Usually the next file is already open. If it is not and no descriptor is available, the accepted records wait as they do for disk
// space (copyonwrite.go).
func (w *writer) openSegment(number uint32) error {
	w.segment.file.unpin()
	w.segment = w.segments.lookup(number)
	w.zeroed = 0
	return w.overwriter.pin(w.segment.file)
}

// extend writes b at the end of the log. Before the kernel changes part of a block that is not in the page cache, it reads the block from
// disk, and the blocks of a segment that was preallocated long ago are not cached. To avoid that read, extend first zero-fills the whole
// block in which b ends, if that block is new.
//
// A small write zero-fills several blocks. The first fsync of a block that was only allocated must also write the file's metadata.
func (w *writer) extend(b []byte, offset int64) error {
	s, end := w.segment, offset+int64(len(b))
	if block := end &^ (diskBlock - 1); max(offset, w.zeroed) <= block && block < end && end < s.size {
		ahead := int64(diskBlock)
		if len(b) < diskBlock {
			ahead = zeroAheadBytes
		}
		if err := w.overwriter.write(s.file, zeros[:min(ahead, s.size-block)], block); err != nil {
			return err
		}
		w.zeroed = block + ahead
	}
	if err := w.overwriter.write(s.file, b, offset); err != nil {
		return err
	}
	w.end = end
	return nil
}

// bytesWritten returns the bytes of records written since Open. Any goroutine may call it.
func (w *writer) bytesWritten() int64 { return w.bytes.Load() }

// addStats fills in the figures about writes. Any goroutine may call it.
func (w *writer) addStats(st *Stats) {
	st.Batches = w.batches.Load()
	st.Written = w.bytes.Load()
}
