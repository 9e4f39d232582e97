package storage

import "github.com/boursemq/bourse/internal/logging"

// Close waits until all appended records are written, fsynced and committed. It then writes the end marker and unlocks the directory.
// Later and blocked calls of Append get ErrClosed. Close returns the log's failure, if any; a second call waits and returns the same
// result. It must not be called from Options.Commit.
func (l *Log) Close() error {
	l.mu.Lock()
	if l.closing {
		l.mu.Unlock()
		<-l.closed
		return l.closeErr()
	}
	l.closing = true
	running := l.running
	l.room.Broadcast()
	l.work.Signal()
	l.mu.Unlock()
	close(l.quit)
	if running {
		l.prep.Wait()
		l.wg.Wait()
	}
	defer logging.Flush(l.opts.Logger)
	l.ckptMu.Lock() // waits for a checkpoint that is being written
	defer l.ckptMu.Unlock()
	if l.trim.Load() && l.closeErr() == nil {
		l.giveBack()
	}
	l.closeFiles()
	close(l.closed)
	return l.closeErr()
}

func (l *Log) closeErr() error {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.failed
}

// closeFiles closes all files. They contain nothing that is not synced, so errors do not matter.
func (l *Log) closeFiles() {
	l.files.closeAll()
	_ = l.lock.Close()
	_ = l.fs.Close()
}

// seal marks the end of a log that is closed in good order: with an end record, and behind it the header of the next segment, which proves
// that there was an end record. If one of them is damaged later, or the segment is cut short, Open sees damage and not a torn write.
//
// Only the writer calls it. It leaves a log that has failed as it is. If there is no block for the marks, the log ends as after a crash.
func (l *Log) seal(err error) {
	if err != nil || l.records == 0 {
		return
	}
	l.prep.Wait() // from here on nothing else uses spares and number
	l.mu.Lock()
	full := l.full
	l.mu.Unlock()
	if len(l.spares) == 0 && full == nil { // the preparer was stopped before it made one
		l.number++
		spare, err := l.createSegment(l.number, int64(l.opts.SegmentBytes), false)
		if err == nil {
			l.spares = append(l.spares, spare)
		} else if !isFull(err) {
			_ = l.fail(err)
			return
		}
	}
	l.mu.Lock()
	var next *segment
	var number uint32 // 0: there is no next segment, so nothing proves the end record
	if len(l.spares) > 0 {
		next = l.spares[0]
		l.spares = l.spares[1:]
		number = next.number
	}
	l.endLocked(number)
	b := l.open
	l.open = l.newBatchLocked()
	end, first := l.offset, l.seq+1
	l.mu.Unlock()
	if next != nil {
		l.segMu.Lock()
		l.segments[number] = next // so that Stats counts it
		l.segMu.Unlock()
	}
	err = l.flush(b)
	if err == nil || isFull(err) {
		if l.syncTo(l.file, l.written.Load()) != nil {
			return // the log has failed
		}
	}
	if err == nil && next != nil {
		var h [headerBytes]byte
		size := next.size
		if l.trim.Load() {
			size = headerBytes + endBytes
		}
		putSegmentHeader(h[:], segmentHeader{number, first, size})
		err = l.overwrite(next.file, h[:], 0)
		if err == nil && size < next.size {
			err = next.file.Truncate(size) // new records will go to another segment
		}
		if err == nil {
			err = next.file.Sync()
		}
		if err == nil { // give back the unused end of the last segment
			err = l.file.file.Truncate(int64(end))
			if err == nil {
				err = l.file.file.Sync()
			}
		}
	}
	if isFull(err) {
		l.opts.Logger.Warn("cannot write the log's end marker", "dir", l.dir, "err", err)
	} else if err != nil {
		_ = l.fail(err)
	}
}
