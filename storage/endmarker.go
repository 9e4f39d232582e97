package storage

// writeEndMarker marks a clean shutdown. It writes an end record and then the header of the next segment, which proves that the end record
// was written. If either is corrupted later, or the segment is truncated, Open reports corruption instead of assuming a torn write.
//
// It must not be called on a failed log. If the disk has no space for the marker, the log ends as it would after a crash.
func (w *writer) writeEndMarker() {
	if w.appender.segmentIsEmpty() {
		return
	}
	w.background.wait() // From here on only the writer uses the spare pool.
	if err := w.ensureSpare(); err != nil && !isFull(err) {
		_ = w.state.fail(err)
		return
	}
	end := w.appender.finish()
	if end.next != nil {
		w.segments.add(end.next) // Stats counts it as a segment.
	}
	err := w.write(end.batch)
	if err == nil || isFull(err) {
		if w.syncer.syncWritten(w.segment) != nil {
			return // The log has failed.
		}
	}
	if err == nil && end.next != nil { // Without a next segment, nothing proves the end record.
		err = w.writeNextHeader(end)
	}
	if isFull(err) {
		w.logger.Warn("cannot write the log's end marker", "dir", w.dir.name(), "err", err)
		return
	}
	_ = w.state.fail(err)
}

// ensureSpare creates a spare segment if the preallocator was stopped before it had made one.
func (w *writer) ensureSpare() error {
	w.state.Lock()
	needed := w.spares.countLocked() == 0 && w.disk.fullLocked() == nil
	w.state.Unlock()
	if !needed {
		return nil
	}
	spare, err := w.dir.createSegment(w.spares.newNumber(), w.size.bytes())
	if err != nil {
		return err
	}
	w.spares.add(spare)
	return nil
}

// writeNextHeader makes the header of the next segment durable, and then releases the unused end of the last segment.
func (w *writer) writeNextHeader(end logEnd) error {
	next := end.next
	size := next.size
	if w.state.wasShrunk() {
		size = headerBytes + endBytes // After the next Open, new records go to another segment.
	}
	var h [headerBytes]byte
	putSegmentHeader(h[:], segmentHeader{next.number, end.first, size})
	if err := w.overwriter.write(next.file, h[:], 0); err != nil {
		return err
	}
	if size < next.size {
		if err := next.file.Truncate(size); err != nil {
			return err
		}
	}
	if err := next.file.Sync(); err != nil {
		return err
	}
	if err := w.segment.file.Truncate(int64(end.offset)); err != nil {
		return err
	}
	return w.segment.file.Sync()
}
