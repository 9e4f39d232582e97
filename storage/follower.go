package storage

import (
	"bufio"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"math"
	"slices"
	"sync"
	"sync/atomic"

	"github.com/boursemq/bourse/internal/offsite/logcopy"
)

const (
	followBufferBytes = 64 << 10
	largeShare        = 8 // the demand is Large at this fraction of the bytes that may be held
)

// follower implements logcopy.Follower. It reads the files and not the cache, so it costs the writer only one call for each batch.
type follower struct {
	// Fixed after Follow.
	log        *Log
	wait       bool
	largeBytes int64
	changed    signal

	stored atomic.Uint64 // the copy has all records up to this sequence number
	buffer *bufio.Reader // owned by the caller of Read

	mu      sync.Mutex // guards the fields below; leaf lock
	segment *segment   // that of the last record that was written
	written uint64     // the sequence number of that record
	wanted  uint64     // the end of the last batch that has raised demand
	demand  logcopy.Demand
	bytes   int64 // written since the last Sync
}

func newFollower(l *Log, wait bool, maxHeld int64) *follower {
	f := &follower{
		log: l, wait: wait, largeBytes: maxHeld / largeShare, changed: newSignal(), buffer: bufio.NewReaderSize(nil, followBufferBytes),
	}
	if wait { // Confirms wait for these segments, so backpressure bounds them.
		maxHeld = math.MaxInt64
	}
	l.segments.held.maxBytes = maxHeld
	l.segments.held.from.Store(1)
	l.syncer.follower.Store(f)
	return f
}

// noteBatch is called by the writer before it hands b over, so that a follower never depends on the committer.
func (f *follower) noteBatch(b *batch) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.segment = b.lastSegment
	f.written = b.last
	f.bytes += int64(b.bytes)
	if len(b.owners) == 0 && !b.sync { // These are markers, probes, or copies that become valid only with a later move.
		return
	}
	f.wanted = b.last
	demand := logcopy.Lazy
	if f.bytes >= f.largeBytes {
		demand = logcopy.Large
	} else if f.wait && b.sync {
		demand = logcopy.Awaited
	}
	if demand > f.demand {
		f.demand = demand
		f.changed.send()
	}
}

func (f *follower) Changed() <-chan struct{} { return f.changed }

func (f *follower) Demand() logcopy.Demand {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.demand
}

func (f *follower) Wanted() uint64 {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.wanted
}

func (f *follower) Sync() (wanted uint64, err error) {
	f.mu.Lock()
	s, written := f.segment, f.written
	wanted = f.wanted
	f.demand = logcopy.None
	f.bytes = 0
	f.mu.Unlock()
	if s != nil {
		err = f.log.syncer.syncTo(s, written)
	}
	if err != nil {
		f.log.Poke() // The owner learns of a failure with its next batch.
	}
	return wanted, err
}

// Read returns only fsynced records, because a power cut would otherwise leave the copy ahead of the log.
func (f *follower) Read(dst []byte, from logcopy.Cursor, most int) (records []byte, end logcopy.Cursor, err error) {
	last := f.log.syncer.lastFsynced()
	start, kept := len(dst), len(dst)
	end = from
	for c := from; c.Next <= last && kept-start < most; {
		pinned := f.log.segments.pin([]uint32{c.Segment})
		if len(pinned) == 0 {
			return nil, from, fmt.Errorf("segment %d: %w", c.Segment, ErrGone)
		}
		f.buffer.Reset(io.NewSectionReader(pinned[0].file, int64(c.Offset), math.MaxUint32))
		for err == nil && c.Segment == pinned[0].number && c.Next <= last && kept-start < most {
			var r record
			dst, r, err = readRecordAt(f.buffer, c, dst)
			if err != nil {
				break
			}
			c = cursorAfter(c, &r)
			// An end record goes only with a record of the next segment. Recovery may replace it until then, and a log that ends with it
			// lacks the file that it names.
			if r.kind != kindEnd {
				end = c
				kept = len(dst)
			}
		}
		f.log.segments.unpin(pinned)
		if bad, ok := errors.AsType[invalidRecord](err); ok {
			err = f.log.dir.corrupt(c.Segment, int64(c.Offset), fmt.Sprintf("the record of sequence %d", c.Next), string(bad))
		}
		if err != nil {
			return nil, from, err
		}
	}
	return dst[:kept], end, nil
}

func (f *follower) Hold(c logcopy.Cursor) {
	if f.log.segments.held.from.Swap(c.Segment) != c.Segment {
		f.log.reclaimer.afterUnpin()
	}
}

func (f *follower) Stored(c logcopy.Cursor) {
	f.stored.Store(c.Next - 1)
	if f.wait {
		f.log.syncer.ended.send()
	}
	f.Hold(c)
}

// durable returns the part of the fsynced records that counts as durable.
func (f *follower) durable(fsynced uint64) uint64 {
	if f.wait {
		return min(fsynced, f.stored.Load())
	}
	return fsynced
}

func (f *follower) Position() uint64 { return f.durable(f.log.syncer.lastFsynced()) }

func (f *follower) SetStalled(stalled bool) {
	if !f.wait && !f.log.segments.held.stalled.Swap(stalled) && stalled {
		f.log.reclaimer.afterUnpin()
	}
}

func (f *follower) Fail(cause error) {
	s := &f.log.syncer
	s.mu.Lock()
	_ = s.failLocked(cause)
	s.mu.Unlock()
	s.ended.send()
	f.log.Poke()
}

func (f *follower) Stop() {
	f.log.syncer.follower.Store(nil)
	f.log.syncer.ended.send()
	f.Hold(logcopy.Cursor{})
}

func (f *follower) SetNote(note []byte) error { return f.log.dir.setNote(note) }

func (f *follower) ForgetRepair() { f.log.dir.discard(f.log.dir.join(repairedName)) }

// heldSegments are the segments that a follower has yet to read. No checkpoint frees them.
type heldSegments struct {
	maxBytes int64         // fixed before Replay
	from     atomic.Uint32 // this segment and all later ones; 0: none
	stalled  atomic.Bool
}

func (h *heldSegments) contain(number uint32) bool {
	from := h.from.Load()
	return from != 0 && number >= from
}

// releaseIfCostly releases the segments, and reports whether it has. bytes is the size of those that nothing else needs.
func (h *heldSegments) releaseIfCostly(bytes int64, scarce bool) bool {
	costly := bytes > h.maxBytes || bytes > 0 && scarce && h.stalled.Load()
	if costly {
		h.from.Store(0)
	}
	return costly
}

// invalidRecord says what readRecordAt has found in place of a record.
type invalidRecord string

func (e invalidRecord) Error() string { return string(e) }

// readRecordAt appends the record at c to dst. in has the bytes from c on. The error is an invalidRecord, or that of in. dst grows only as
// the bytes arrive, so a wrong length costs no memory.
func readRecordAt(in io.Reader, c logcopy.Cursor, dst []byte) (_ []byte, r record, _ error) {
	start := len(dst)
	for size := recordBytes; len(dst)-start < size; {
		have := len(dst)
		step := min(size-(have-start), max(have-start, followBufferBytes))
		dst = slices.Grow(dst, step)[:have+step]
		if _, err := io.ReadFull(in, dst[have:]); errors.Is(err, io.EOF) || errors.Is(err, io.ErrUnexpectedEOF) {
			return dst[:start], r, invalidRecord("the end of the file")
		} else if err != nil {
			return dst[:start], r, err
		}
		header := dst[start:]
		length := binary.LittleEndian.Uint32(header[4:])
		if sequenceOf(header) != c.Next || length > maxPayload {
			return dst[:start], r, invalidRecord(fmt.Sprintf("sequence %d with a length of %d", sequenceOf(header), length))
		}
		size = recordSize(int(length))
	}
	r, bad := decodeRecord(dst[start:], c.Segment, c.Offset)
	switch {
	case bad != "":
	case r.kind == kindEnd && (r.next <= c.Segment || r.first <= c.Next):
		bad = "an end record without a next segment"
	case int64(c.Offset)+int64(r.size) > math.MaxUint32:
		bad = "a record beyond the largest segment"
	default:
		return dst, r, nil
	}
	return dst[:start], r, invalidRecord(bad)
}

// cursorAfter returns the point after r, which is at c.
func cursorAfter(c logcopy.Cursor, r *record) logcopy.Cursor {
	if r.kind == kindEnd {
		return logcopy.Cursor{Segment: r.next, Offset: headerBytes, Next: r.first}
	}
	return logcopy.Cursor{Segment: c.Segment, Offset: c.Offset + uint32(r.size), Next: c.Next + 1}
}

func (s replayStart) cursor() logcopy.Cursor {
	return logcopy.Cursor{Segment: s.segment, Offset: s.offset, Next: s.next}
}
