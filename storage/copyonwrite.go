package storage

// Records that find no block.
//
// Records are written over blocks that were prepared, so a full disk does not stop them. This fails where a file system
// copies on write: it takes new blocks for what is written, and frees the old ones later. Btrfs is told to write in
// place (fs_linux.go). That leaves ZFS, files that a snapshot shares, and disks that have less space than they say.
//
// There others can fill the disk so far that records which were accepted find no block. Such a write has changed nothing
// that counts. So unlike after any other error, the log goes on:
//
//  1. The writer frees half of the reserve and writes again. The other half stays for a checkpoint, which frees more.
//  2. If that is not enough, the writer waits until the disk has space.
//
// Records that add data are refused until the reserve is whole again. While the writer waits, all records are.

// dry is the state of a log whose records found no block. Log.mu guards it.
type dry struct {
	cause error // matches ErrDiskFull; nil: there are blocks
	waits bool  // the writer waits for blocks
	again bool  // it is to try again
}

// triesWithSpace is how often in a row a write may find no block although the disk is not known to be full. Once proves
// nothing, since others may have made space right after the write. If it goes on, waiting for space will not help.
const triesWithSpace = 3

// overwrite writes b over prepared blocks of f. If there is no block for it, it frees some or waits for some. After an
// error for which isFull is true, f has any part of b.
func (l *Log) overwrite(f File, b []byte, offset int64) error {
	_, err := f.WriteAt(b, offset)
	if !isFull(err) {
		return err
	}
	l.ranDry(err)
	for tries := 0; isFull(err) && tries < triesWithSpace; {
		l.blocks.Lock() // so that no segment takes what is free
		l.ranDry(err)   // until now the preparer could find the reserve whole, and take that back
		halved := l.halveReserve()
		_, err = f.WriteAt(b, offset)
		l.blocks.Unlock()
		if !isFull(err) || halved {
			continue
		}
		if free, unknown := l.fs.Free(l.dir); unknown != nil || free > int64(len(b))+l.reserveSize() {
			tries++
			continue
		}
		if !l.awaitBlocks() {
			break
		}
		tries = 0
	}
	l.endWait()
	return err
}

// endWait notes that the writer no longer waits.
func (l *Log) endWait() {
	l.mu.Lock()
	l.dry.waits = false
	l.mu.Unlock()
	l.wakePreparer() // to make the reserve whole
}

// ranDry refuses records that add data, until refilled.
func (l *Log) ranDry(err error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.dry.cause == nil {
		l.opts.Logger.Warn("disk full: a write to preallocated space failed", "dir", l.dir, "err", err)
		l.dry.cause = asFull(err)
	}
}

// awaitBlocks waits until a write may find blocks. It returns false if there is no use in waiting: the log is closing,
// has failed or is not running yet.
func (l *Log) awaitBlocks() bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	if !l.running || l.closing || l.failed != nil {
		return false
	}
	if l.dry.cause == nil { // the preparer has found the reserve whole since ranDry
		return true
	}
	if !l.dry.waits {
		l.dry.waits = true
		l.room.Broadcast() // who waits for room is refused
		l.wakePreparer()   // to give back what is not needed
	}
	if l.opts.Soon != nil {
		l.mu.Unlock()
		l.opts.Soon(l.wakePreparer)
		l.mu.Lock()
	}
	for !l.dry.again && !l.closing && l.failed == nil {
		if len(l.calls) > 0 {
			l.callLocked() // their records are refused like all others
		} else {
			l.work.Wait()
		}
	}
	l.dry.again = false
	return true
}

// writeAgain makes the writer try again if it waits for blocks.
func (l *Log) writeAgain() {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.dry.again = l.dry.waits
	l.work.Signal()
}

// refilled is called when the reserve is whole. From then on records are accepted that add data.
func (l *Log) refilled() {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.dry.cause != nil && !l.dry.waits {
		l.dry.cause = nil
		l.opts.Logger.Info("disk space is available again: writes resume", "dir", l.dir)
	}
}

// halveReserve frees half of the reserve. It returns false if there is no whole one. The caller holds blocks.
func (l *Log) halveReserve() bool {
	if !l.reserve.Load() || !l.isWhole() {
		return false
	}
	f, err := l.fs.Open(l.path(reserveName))
	if err != nil {
		return false
	}
	defer f.Close()
	l.whole = false
	return f.Truncate(l.reserveSize()/2) == nil
}

// isWhole reports whether the reserve, which exists, has its full size. An earlier process may have halved it. The
// caller holds blocks.
func (l *Log) isWhole() bool {
	if l.whole {
		return true
	}
	f, err := l.fs.Open(l.path(reserveName))
	if err != nil {
		return true // it cannot be told now
	}
	defer f.Close()
	size, err := f.Size()
	l.whole = err == nil && size >= l.reserveSize()
	return l.whole
}

// occupy gives f, which is new, blocks for size bytes. Some file systems compress zeros to nothing, or do not allocate
// blocks before they are written. So if f has too few, it is filled with bytes that do not compress.
func occupy(f File, size int64) error {
	if err := f.Allocate(size); err != nil {
		return err
	}
	t, ok := f.(allocatedFile)
	if !ok || t.Taken() >= size {
		return nil
	}
	b, x := make([]byte, min(size, int64(len(zeros)))), uint64(size)|1
	for at := int64(0); at < size; at += int64(len(b)) {
		b = b[:min(int64(len(b)), size-at)]
		for i := range b {
			x = x*6364136223846793005 + 1442695040888963407
			b[i] = byte(x >> 56)
		}
		if _, err := f.WriteAt(b, at); err != nil {
			return err
		}
	}
	return nil
}
