package storage

// crowd is from how many records in a batch the writer calls Options.Yield.
const crowd = 16

// BeforeWrite asks the writer to call f just before it takes the next batch, and does not block. Records that f appends go into that
// batch, and none of them is committed before f returns. An owner can use this to collect records for as long as that adds no latency.
//
// f must not block. It may append only an Impatient whose context is already done, because the writer must not wait for room.
//
// If BeforeWrite returns true, f is called once, even if the log has failed. It returns false, without calling f, whenever Append would
// reject a record that adds data, so a stalled writer does not delay the rejection.
func (l *Log) BeforeWrite(f func()) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.admitLocked(true) != nil || l.low != nil {
		return false
	}
	l.calls = append(l.calls, f)
	l.work.Signal()
	return true
}

// callLocked makes the calls of BeforeWrite. It releases the lock meanwhile.
func (l *Log) callLocked() {
	calls := l.calls
	l.calls = nil
	l.mu.Unlock()
	defer l.mu.Lock()
	for _, f := range calls {
		f()
	}
}

// write is the writer. When the log is closing and the open batch is empty, it seals the log, closes wrote and ends. Close waits for it.
func (l *Log) write() {
	defer l.wg.Done()
	defer close(l.wrote)
	gather := l.opts.Gather
	if gather == nil {
		gather = l.opts.Yield
	}
	for crowded := false; ; {
		l.mu.Lock()
		for len(l.open.pieces) == 0 && len(l.calls) == 0 && !l.closing && !l.poked {
			l.work.Wait()
		}
		if crowded { // those who are about to append get into this batch
			l.mu.Unlock()
			gather()
			l.mu.Lock()
		}
		if len(l.calls) > 0 {
			l.callLocked()
			if len(l.open.pieces) == 0 && !l.poked { // they have appended nothing, which is not the end of the log
				l.mu.Unlock()
				continue
			}
		}
		b, err := l.open, l.failed
		b.poked = l.poked
		l.poked = false
		b.sync = b.sync || l.closing
		if len(b.pieces) == 0 && !b.poked {
			l.mu.Unlock()
			if err == nil {
				err = l.verifyLock()
			}
			l.seal(err)
			return
		}
		l.open = l.newBatchLocked()
		l.mu.Unlock()
		for _, u := range b.unsealed {
			u.sealer.Seal(u.data)
		}
		if err == nil {
			err = l.verifyLock()
		}
		if err == nil && len(b.pieces) > 0 {
			err = l.flush(b)
			if err != nil {
				err = l.fail(err)
			}
		}
		b.err = err
		crowded = l.opts.Yield != nil && b.sync && len(b.owners) >= crowd
		l.wrote <- b
		if crowded { // or the syncer would wait on this processor until the next write is done
			l.opts.Yield()
		}
	}
}

// minWriteBackBytes is the size from which a piece of a batch goes to the disk at once, and not only with its sync.
const minWriteBackBytes = 32 << 10

// flush writes a batch. Where a new segment starts, it first syncs the one before (invariant 2).
//
// The disk takes one piece of a large batch while the next is written. That shortens the sync, during which a processor of the program
// stands still.
func (l *Log) flush(b *batch) error {
	for _, p := range b.pieces {
		c := p.chunk
		if c.segment != l.file.number {
			if err := l.syncTo(l.file, l.written.Load()); err != nil {
				return err
			}
			l.shorten(l.file, l.fileEnd)
			if err := l.enter(c.segment); err != nil {
				return err
			}
			if l.file.grown { // the header will state the length, so that must be durable first
				if err := l.file.file.Sync(); err != nil {
					return err
				}
				l.file.grown = false
			}
		}
		i := p.first()
		last, synced := uint64(0), l.synced.Load()
		for i < p.to {
			last = sequenceOf(c.mem[i:])
			i += checksumRecord(c.mem[i:], c.base+uint32(i), synced)
		}
		offset := int64(c.base) + int64(p.from)
		if err := l.extend(c.mem[p.from:p.to], offset); err != nil {
			return err
		}
		if b.sync && p.to-p.from >= minWriteBackBytes {
			from, to := offset&^(diskBlock-1), l.fileEnd&^(diskBlock-1) // not the last block, which the next write changes
			if err := l.file.file.WriteBack(from, to-from); err != nil {
				return err
			}
		}
		if last > 0 { // 0: it was only the segment header
			l.written.Store(last)
		}
		l.counts.written.Add(int64(p.to - p.from))
	}
	b.lastSegment = l.file
	l.counts.batches.Add(1)
	return nil
}

// enter moves the writer to the next segment. The previous one is fsynced, so its descriptor can be used for the next. Usually that is
// open already. If it is not, and no descriptor can be had, the accepted records wait as they do for disk space (copyonwrite.go).
func (l *Log) enter(number uint32) error {
	l.file.file.unpin()
	l.segMu.RLock()
	l.file = l.segments[number]
	l.segMu.RUnlock()
	err := l.file.file.pin()
	if !isOutOfDescriptors(err) {
		return err
	}
	defer l.endWait()
	for isOutOfDescriptors(err) {
		l.ranDry(err)
		if !l.awaitBlocks() {
			break
		}
		err = l.file.file.pin()
	}
	return err
}

// diskBlock is the size of a block in the usual file systems.
const diskBlock = 4 << 10

// extend writes b at the end of the log. The system reads a block from the disk before it writes a part of it, unless that block is in its
// cache. In a segment that was prepared long ago it is not. So a new block in which b ends is first written whole, with zeros.
func (l *Log) extend(b []byte, offset int64) error {
	end := offset + int64(len(b))
	if block := end &^ (diskBlock - 1); offset <= block && block < end && end < l.file.size {
		if err := l.overwrite(l.file.file, zeros[:min(diskBlock, l.file.size-block)], block); err != nil {
			return err
		}
	}
	if err := l.overwrite(l.file.file, b, offset); err != nil {
		return err
	}
	l.fileEnd = end
	return nil
}

// sync is the syncer. It ends when the writer has closed wrote. Close waits for it.
func (l *Log) sync() {
	defer l.wg.Done()
	defer close(l.done)
	var lost error // the first failed sync; nothing after it is reported as durable
	for b := range l.wrote {
		if b.err == nil && b.sync && lost == nil && b.lastSegment != nil {
			if err := l.syncTo(b.lastSegment, b.last); err != nil {
				lost = l.fail(err)
			}
		}
		if b.err == nil {
			b.err = lost
		}
		l.done <- b
	}
}

// syncTo makes everything up to sequence durable; the last of these records are in s. A failure is final, and the log fails. The operating
// system reports a failed sync only once for each open file. So callers after a failed sync get the same error and do not sync again.
func (l *Log) syncTo(s *segment, sequence uint64) error {
	l.syncMu.Lock()
	defer l.syncMu.Unlock()
	if sequence <= l.synced.Load() {
		return nil
	}
	if l.syncErr != nil {
		return l.syncErr
	}
	covers := l.written.Load() // it may or may not cover what is written while it runs
	if err := s.file.Sync(); err != nil {
		l.syncErr = l.fail(err)
		return l.syncErr
	}
	if err := l.verifyLock(); err != nil {
		l.syncErr = err
		return err
	}
	l.counts.syncs.Add(1)
	l.synced.Store(covers)
	return nil
}
