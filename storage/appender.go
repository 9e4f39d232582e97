package storage

import (
	"fmt"
	"slices"
)

const (
	maxPendingBytes  = 64 << 20 // Append blocks while this many bytes are appended but not committed
	maxScratchBytes  = 1 << 20  // a larger scratch buffer is not reused
	maxReusedRecords = 1 << 16  // the memory of a batch with more records is not reused
	maxIdleBatches   = 8        // batches that are kept for reuse
	minInPlaceBytes  = 8 << 10  // a payload is encoded directly into its chunk only if the chunk has this much room
)

// appender is the end of the log. It assigns sequence numbers and positions, encodes records into the current chunk, collects them in the
// open batch, and rotates to the next segment. The state lock guards it.
//
// In its methods, adds means that the record adds lasting data. Such records are the first to be rejected when the disk fills up.
type appender struct {
	// Fixed after Open.
	state       *logState
	disk        *diskState
	spares      *sparePool
	segments    *segmentTable
	cache       *chunkCache
	preallocate signal

	recovered uint64 // the last sequence number that recovery found; fixed after Replay

	seq     uint64   // the last sequence number assigned
	pending int      // bytes appended but not yet committed
	open    *batch   // the batch that receives new records
	chunk   *chunk   // the chunk that receives new records
	current *segment // the segment that receives new records
	offset  int      // the offset in current of the next record
	records int      // the number of records in current
	appends int64    // records appended since Open, for Stats
	scratch []byte   // for payloads that are not encoded in place

	idle      []*batch // committed batches, kept for reuse
	callbacks []func() // passed to BeforeWrite and not yet called
	poked     bool     // Options.Commit must be called, even with an empty batch
	markerDue bool     // there may be durable records that no later record declares durable
}

// resume starts appending to s, which is empty, with the sequence number first. Recovery calls it once.
func (a *appender) resume(s *segment, first uint64, hasHeader bool, maxSize int64) {
	a.state.Lock()
	defer a.state.Unlock()
	a.seq = first - 1
	if !hasHeader {
		// The header will state the size, so that size must be durable. An earlier process may have grown the file and failed to fsync it.
		s.size = min(s.size, maxSize)
	}
	a.startSegmentLocked(s, first, hasHeader)
}

// append adds a record and returns its position.
func (a *appender) append(k kind, stream uint64, sync durability, adds bool, p Payload) (Position, error) {
	a.state.Lock()
	defer a.state.Unlock()
	return a.appendLocked(k, stream, sync, adds, p)
}

// appendMany implements Log.AppendMany.
func (a *appender) appendMany(stream uint64, sync durability, adds bool, p Payload, n int) (int, error) {
	a.state.Lock()
	defer a.state.Unlock()
	for i := range n {
		if _, err := a.appendLocked(kindData, stream, sync, adds, p); err != nil {
			return i, err
		}
	}
	return max(n, 0), nil
}

// appendLocked adds a record and returns its position. It releases the lock while it waits for room.
func (a *appender) appendLocked(k kind, stream uint64, sync durability, adds bool, p Payload) (Position, error) {
	for {
		if err := a.admitLocked(adds); err != nil {
			return 0, err
		}
		if err := a.disk.lowLocked(); err != nil && adds && !moves(p) {
			a.preallocate.send()
			return 0, err
		}
		if a.pending < maxPendingBytes {
			break
		}
		if err := a.waitLocked(p, adds); err != nil {
			return 0, err
		}
	}

	// The payload is encoded in place if the chunk has some room left, and otherwise into scratch.
	c := a.chunk
	var body []byte
	if free := c.limit - c.used - recordBytes; free >= minInPlaceBytes {
		from := c.used + recordBytes
		body = p.AppendTo(c.mem[from:from:c.limit])
		if len(body) <= free && (len(body) == 0 || &body[0] == &c.mem[from]) {
			return a.addLocked(c, k, stream, sync, len(body), p), nil
		}
	} else {
		body = p.AppendTo(a.scratch[:0])
	}
	if len(body) > maxPayload || k == kindData && len(body) > maxPayload-homeBytes {
		return 0, fmt.Errorf("%w: payload of %d bytes", ErrTooLarge, len(body))
	}
	a.scratch = nil // It may hold the body, and makeRoomLocked may release the lock.
	c, err := a.makeRoomLocked(recordSize(len(body)), adds, p)
	if err != nil {
		return 0, err
	}
	copy(c.mem[c.used+recordBytes:], body)
	pos := a.addLocked(c, k, stream, sync, len(body), p)
	if cap(body) <= maxScratchBytes {
		a.scratch = body[:0]
	}
	return pos, nil
}

// admitLocked returns the reason why a record cannot be appended now, or nil. It does not check the watermark.
func (a *appender) admitLocked(adds bool) error {
	if err := a.state.checkOpenLocked(); err != nil {
		return err
	}
	err := a.disk.rejectionLocked(adds, a.spares.countLocked())
	if err != nil {
		a.preallocate.send() // Without Options.Soon, only a rejection makes the preallocator retry.
	}
	return err
}

// makeRoomLocked returns a chunk with room for a record of size bytes: the current chunk, a new one, or the first chunk of the next
// segment. It releases the lock if it has to wait for that segment.
func (a *appender) makeRoomLocked(size int, adds bool, p Payload) (*chunk, error) {
	failures := a.disk.failuresLocked()
	for {
		if a.chunk.limit-a.chunk.used >= size {
			return a.chunk, nil
		}
		if a.fitsSegmentLocked(size) {
			if a.chunk.used > a.chunk.queued {
				a.enqueueLocked(a.chunk, 0) // The chunk holds only the segment header, which must still be written.
			}
			return a.newChunkLocked(size), nil
		}
		if n := a.spares.countLocked(); n > 1 || n == 1 && !adds { // The last spare is kept for records that add no data, such as acks.
			var err error
			if a.spares.firstCanHoldLocked(int64(headerBytes + size + endBytes)) {
				err = a.rotateLocked(size)
			} else {
				err = a.waitLocked(p, adds)
			}
			if err != nil {
				return nil, err
			}
			continue
		}
		a.preallocate.send()
		// A rejection stops a consumer, and space may have been freed long ago. So its records wait for one more attempt to allocate.
		if err := a.disk.fullLocked(); err != nil && (adds || a.disk.failuresLocked() > failures) {
			return nil, err
		}
		if err := a.waitLocked(p, adds); err != nil {
			return nil, err
		}
	}
}

// fitsSegmentLocked reports whether the current segment has room for a record of size bytes and the end record.
func (a *appender) fitsSegmentLocked(size int) bool {
	return a.offset+size+endBytes <= int(a.current.size)
}

// newChunkLocked continues the current segment in a new chunk with room for a record of size bytes.
func (a *appender) newChunkLocked(size int) *chunk {
	a.chunk = a.cache.addChunk(a.current, a.offset, size, a.chunk)
	return a.chunk
}

// addLocked writes the header for the n bytes of payload that are already in place at the end of c. It adds the record to the open batch
// and returns its position.
func (a *appender) addLocked(c *chunk, k kind, stream uint64, sync durability, n int, p Payload) Position {
	a.seq++
	var flags byte
	if sync != noSync {
		flags = flagSync
	}
	from := c.used
	putRecord(c.mem[from:], n, a.seq, c.segment, k, flags, stream)
	switch k {
	case kindData:
		a.open.owners = append(a.open.owners, owner{p, c, from})
		if sync != noSync {
			a.open.syncRecords++
		}
		if s, ok := p.(Sealer); ok {
			body := from + recordBytes
			a.open.unsealed = append(a.open.unsealed, unsealed{s, c.mem[body : body+n : body+n]})
		}
	case kindCopy:
		a.open.internal = true
		a.current.live.Add(1) // No checkpoint may free the segment before the copy's kindMove is applied; see compactor.evacuate.
	case kindMove, kindEnd:
		a.open.internal = true
		if p != nil { // A durability marker has no Payload.
			a.open.moves = append(a.open.moves, c.committed(from, p))
		}
	}
	a.open.sync = a.open.sync || sync != noSync
	a.open.syncFirst = a.open.syncFirst || sync == syncFirst
	a.records++
	a.enqueueLocked(c, recordSize(n))
	a.appends++
	return at(c.segment, c.base+uint32(from))
}

// enqueueLocked extends the used part of c by size bytes, adds all bytes of c that are in no batch yet to the open batch, and wakes the
// writer.
func (a *appender) enqueueLocked(c *chunk, size int) {
	b := a.open
	c.used += size
	a.offset = int(c.base) + c.used
	a.pending += size
	b.bytes += size
	b.end = at(c.segment, uint32(a.offset))
	b.last = a.seq
	if n := len(b.pieces); n > 0 && b.pieces[n-1].chunk == c {
		b.pieces[n-1].to = c.used
	} else {
		b.pieces = append(b.pieces, piece{c, c.queued, c.used})
		c.pins++
	}
	c.queued = c.used
	a.state.wakeWriterLocked()
}

// rotateLocked ends the current segment and continues in the first spare. It grows the spare if a record of size bytes would not fit.
func (a *appender) rotateLocked(size int) error {
	next := a.spares.firstLocked()
	if need := int64(headerBytes + size + endBytes); need > next.size {
		if err := next.file.Allocate(need); err != nil {
			if isFull(err) {
				return asFull(err)
			}
			return a.state.failLocked(err)
		}
		next.size = need
		next.grown = true
	}
	a.spares.takeFirstLocked()
	a.endSegmentLocked(next.number)
	a.startSegmentLocked(next, a.seq+1, false)
	a.preallocate.send()
	return nil
}

// rotateEarly ends the current segment, however much room it has. again means that the new segment or a spare has a reused file.
func (a *appender) rotateEarly() (again bool, _ error) {
	a.state.Lock()
	defer a.state.Unlock()
	for {
		if err := a.admitLocked(true); err != nil {
			return false, err
		}
		if a.spares.countLocked() > 1 {
			break
		}
		a.preallocate.send()
		if err := a.disk.fullLocked(); err != nil {
			return false, err
		}
		a.state.awaitRoomLocked()
	}
	if err := a.rotateLocked(0); err != nil {
		return false, err
	}
	a.appendMarkerLocked() // A batch must not end with an end record, since replay could not start at its mark.
	return a.current.reused || a.spares.hasReusedLocked(), nil
}

// endSegmentLocked appends the end record of the current segment. Every chunk keeps room for one.
func (a *appender) endSegmentLocked(next uint32) {
	c := a.chunk
	a.seq++
	putEnd(c.mem[c.used:], a.seq, c.segment, next, a.seq+1)
	a.enqueueLocked(c, endBytes)
}

// startSegmentLocked makes s, which is empty, the current segment. Unless the file already has a header, the header goes into the first
// chunk and is written together with the first records.
func (a *appender) startSegmentLocked(s *segment, first uint64, hasHeader bool) {
	a.segments.add(s)
	a.current = s
	a.records = 0
	if hasHeader {
		a.offset = headerBytes
		a.newChunkLocked(0)
		return
	}
	a.offset = 0
	c := a.newChunkLocked(0)
	putSegmentHeader(c.mem, segmentHeader{s.number, first, s.size})
	c.used = headerBytes
	a.offset = headerBytes
}

// poke implements Log.Poke.
func (a *appender) poke() {
	a.state.Lock()
	defer a.state.Unlock()
	if a.state.runningLocked() && !a.state.closingLocked() {
		a.poked = true
		a.state.wakeWriterLocked()
	}
}

// beforeWrite implements Log.BeforeWrite.
func (a *appender) beforeWrite(f func()) bool {
	a.state.Lock()
	defer a.state.Unlock()
	if a.admitLocked(true) != nil || a.disk.lowLocked() != nil {
		return false
	}
	a.callbacks = append(a.callbacks, f)
	a.state.wakeWriterLocked()
	return true
}

// runCallbacksLocked calls the functions that were passed to BeforeWrite, and reports whether there were any. It releases the lock while
// they run. Only the writer calls it.
func (a *appender) runCallbacksLocked() bool {
	callbacks := a.callbacks
	if len(callbacks) == 0 {
		return false
	}
	a.callbacks = nil
	a.state.Unlock()
	defer a.state.Lock()
	for _, f := range callbacks {
		f()
	}
	return true
}

// nextBatch waits until there is a batch to write, and hands it to the writer together with the log's failure, if any. The batch is nil
// once the log is closing and all records have been handed over. If gather is not nil, it is called first, so that goroutines that are
// about to append get into the batch.
func (a *appender) nextBatch(gather func()) (*batch, error) {
	for {
		a.state.Lock()
		for len(a.open.pieces) == 0 && len(a.callbacks) == 0 && !a.state.closingLocked() && !a.poked {
			a.state.awaitWorkLocked()
		}
		if gather != nil {
			a.state.Unlock()
			gather()
			a.state.Lock()
		}
		if a.runCallbacksLocked() && len(a.open.pieces) == 0 && !a.poked {
			a.state.Unlock()
			continue // The callbacks appended nothing. That does not mean that the log is closing.
		}
		b, failed := a.open, a.state.failureLocked()
		b.poked = a.poked
		a.poked = false
		if a.state.closingLocked() {
			b.sync = true
			b.syncFirst = true
		}
		if len(b.pieces) == 0 && !b.poked {
			a.state.Unlock()
			return nil, failed
		}
		a.open = a.newBatchLocked()
		a.state.Unlock()
		return b, failed
	}
}

func (a *appender) newBatchLocked() *batch {
	if n := len(a.idle); n > 0 {
		b := a.idle[n-1]
		// Delete clears the slot, which would otherwise keep the batch alive after it has grown too large for reuse.
		a.idle = slices.Delete(a.idle, n-1, n)
		return b
	}
	return &batch{}
}

// release takes back a committed batch and wakes blocked appends. It reports whether the log is idle, that is, has no uncommitted records,
// and none that wait for an fsync. settled says that no committed record waits for one.
func (a *appender) release(b *batch, settled bool) (idle bool) {
	a.state.Lock()
	defer a.state.Unlock()
	for _, p := range b.pieces {
		p.chunk.pins--
	}
	a.cache.trim(a.chunk)
	a.pending -= b.bytes
	a.markerDue = a.markerDue || b.sync && len(b.owners) > 0
	b.reset()
	if cap(b.owners) <= maxReusedRecords && len(a.idle) < maxIdleBatches {
		a.idle = append(a.idle, b)
	}
	a.state.wakeAppendersLocked()
	return settled && a.settleLocked()
}

// settle is called when the committed records that waited for an fsync have got it. It reports whether the log is idle.
func (a *appender) settle() (idle bool) {
	a.state.Lock()
	defer a.state.Unlock()
	return a.settleLocked()
}

func (a *appender) settleLocked() (idle bool) {
	if a.pending == 0 && a.markerDue {
		a.appendMarkerLocked()
		a.markerDue = false
	}
	return a.pending == 0
}

// appendMarkerLocked appends a durability marker: an empty record, which like every record states up to where the log is durable. An idle
// log needs it because no other record may follow for a long time. With the marker, recovery reports corruption in the last records
// instead of taking it for a torn write, even if the process was killed. The marker itself is not fsynced.
func (a *appender) appendMarkerLocked() {
	size := recordSize(moveBytes)
	wouldWait := !a.fitsSegmentLocked(size) && a.spares.countLocked() < 2
	if a.state.closingLocked() || a.state.failureLocked() != nil || wouldWait {
		return
	}
	if c, err := a.makeRoomLocked(size, true, nil); err == nil {
		clear(c.mem[c.used+recordBytes:][:moveBytes])
		a.addLocked(c, kindMove, 0, noSync, moveBytes, nil)
		a.appends-- // Stats does not count markers.
	}
}

// logEnd is what the writer needs to mark a clean shutdown.
type logEnd struct {
	batch  *batch   // holds the end record of the last segment
	offset int      // the end of that record in its segment
	next   *segment // the segment that the end record names, or nil if there was no spare
	first  uint64   // the first sequence number of next
}

// finish appends the last end record of a closing log.
func (a *appender) finish() logEnd {
	a.state.Lock()
	defer a.state.Unlock()
	next := a.spares.takeFirstLocked()
	number := uint32(0)
	if next != nil {
		number = next.number
	}
	a.endSegmentLocked(number)
	end := logEnd{batch: a.open, offset: a.offset, next: next, first: a.seq + 1}
	a.open = a.newBatchLocked()
	return end
}

// segmentIsEmpty reports whether the current segment has no records.
func (a *appender) segmentIsEmpty() bool {
	a.state.Lock()
	defer a.state.Unlock()
	return a.records == 0
}

// lastSequence returns the last sequence number assigned.
func (a *appender) lastSequence() uint64 {
	a.state.Lock()
	defer a.state.Unlock()
	return a.seq
}

// idleLocked reports whether all appended records are committed.
func (a *appender) idleLocked() bool { return a.pending == 0 }

// remainingLocked returns the unused bytes of the current segment. ok is false before Replay, when there is no current segment.
func (a *appender) remainingLocked() (bytes int64, ok bool) {
	if a.current == nil {
		return 0, false
	}
	return a.current.size - int64(a.offset), true
}

// addStatsLocked fills in the figures about appends and segments.
func (a *appender) addStatsLocked(st *Stats) {
	st.Sequence = a.seq
	st.Pending = a.pending
	st.Appends = a.appends
	a.segments.addStats(st, a.current)
}
