package storage

import (
	"fmt"
	"io"
	"slices"
	"strconv"
)

// replayBatchRecords is the maximum number of records that Replay passes to its callback at once.
const replayBatchRecords = 1024

// tail is where the valid records end.
type tail struct {
	segment *segment
	offset  uint32
	seq     uint64 // the sequence number of the next record
	used    bool   // the segment has or had records, so new records go into another segment
}

// replay passes the records of the chain to fn, and returns where they end.
func (r *recovery) replay(fn func([]Committed) error) (tail, error) {
	newest := r.start.segment
	for n, s := range r.chain {
		if s.hasHeader {
			newest = max(newest, n)
		}
	}
	// Only the newest segment can contain data that was never fsynced, or its successor if the successor's header is torn.
	for n, s := range r.chain {
		if n >= newest {
			if err := s.file.Sync(); err != nil {
				return tail{}, err
			}
		}
	}
	number, offset, seq := r.start.segment, r.start.offset, r.start.next
	var buf []byte
	var batch []Committed
	progress := newReplayProgress(r.logger, r.dir.name(), r.chain, r.start)
	for {
		s := r.chain[number]
		if s == nil {
			return tail{}, r.dir.corrupt(number, 0, fmt.Sprintf("the segment of sequence %d", seq), "no such file")
		}
		if !s.hasHeader {
			if offset > headerBytes || number < newest {
				return tail{}, r.dir.corrupt(number, 0, "a segment header", "none")
			}
			offset = 0
		} else if offset == headerBytes && s.first != seq {
			return tail{}, r.dir.corrupt(number, 16, fmt.Sprintf("first sequence %d", seq), strconv.FormatUint(s.first, 10))
		}
		if s.size < int64(offset) {
			return tail{}, r.dir.corrupt(number, s.size, "records", "the end of the file")
		}
		buf = slices.Grow(buf[:0], int(s.size-int64(offset)))[:s.size-int64(offset)]
		if n, err := s.file.ReadAt(buf, int64(offset)); n < len(buf) {
			return tail{}, fmt.Errorf("read %s: %w", r.dir.segmentPath(number), errUnlessEOF(err, io.ErrUnexpectedEOF))
		}
		var end record
		i, bad, began := 0, "", seq
		for s.hasHeader {
			var rec record
			rec, bad = decodeRecord(buf[i:], number, offset+uint32(i))
			if bad == "" && rec.sequence != seq {
				bad = fmt.Sprintf("sequence %d", rec.sequence)
			}
			if bad != "" {
				break
			}
			if rec.kind == kindEnd {
				end = rec
				break
			}
			if rec.kind == kindData {
				batch = append(batch, Committed{Stream: rec.stream, Sequence: seq, Pos: at(number, offset+uint32(i)), Data: rec.payload})
			}
			seq++
			i += rec.size
			r.refs.addLogged(rec.size)
			moves := rec.kind == kindMove && !isDurabilityMarker(rec.payload)
			if len(batch) == replayBatchRecords || moves {
				if err := r.replayBatch(fn, batch, seq, at(number, offset+uint32(i))); err != nil {
					return tail{}, err
				}
				batch = batch[:0]
			}
			if moves {
				if err := r.refs.applyMoves(rec.payload); err != nil {
					return tail{}, err
				}
			}
		}
		if err := r.replayBatch(fn, batch, seq, at(number, offset+uint32(i))); err != nil {
			return tail{}, err
		}
		batch = batch[:0]
		progress.add(len(buf), seq-began)
		if end.kind == kindEnd && end.next != 0 {
			if end.next <= number || end.first <= seq {
				return tail{}, r.dir.corrupt(number, int64(offset)+int64(i), "the next segment",
					fmt.Sprintf("segment %d, sequence %d", end.next, end.first))
			}
			if number == newest { // The next segment was about to begin, but the fsync of this one may have failed.
				if err := r.rewrite(s, offset, buf[:i+end.size]); err != nil {
					return tail{}, err
				}
			}
			number = end.next
			offset = headerBytes
			seq = end.first
			continue
		}
		t := tail{segment: s, offset: offset + uint32(i), seq: seq, used: i > 0 || offset > headerBytes}
		if number == newest && s.hasHeader {
			if err := r.rewrite(s, offset, buf[:i]); err != nil {
				return tail{}, err
			}
		}
		return r.classifyTail(t, buf[i:], number < newest, end.kind == kindEnd, bad)
	}
}

// rewrite writes the last records of the log again and fsyncs them, beginning with the first one that no record declares durable. b holds
// the records that were read from offset in s. The overwritten bytes are identical or were invalid. Without this step, records could be
// lost as follows:
//  1. An fsync fails, and the kernel marks the pages that it could not write as clean.
//  2. The failed log is closed and opened again.
//  3. The records are read from the page cache and found valid.
//  4. A new fsync has nothing to write, and succeeds.
//  5. The kernel drops the pages, and the records are gone.
func (r *recovery) rewrite(s *segment, offset uint32, b []byte) error {
	durable := s.first - 1
	if offset > headerBytes {
		durable = r.start.next - 1 // All records before a checkpoint were fsynced for it.
	}
	for i := 0; i < len(b); {
		rec, _ := decodeRecord(b[i:], s.number, offset+uint32(i))
		durable = max(durable, rec.fsynced)
		i += rec.size
	}
	from := 0
	for from < len(b) && sequenceOf(b[from:]) <= durable {
		rec, _ := decodeRecord(b[from:], s.number, offset+uint32(from))
		from += rec.size
	}
	b, start := b[from:], int64(offset)+int64(from)
	if start == headerBytes { // No record is known to be durable, so the header may not be durable either.
		b = append(make([]byte, headerBytes), b...)
		putSegmentHeader(b, segmentHeader{s.number, s.first, s.sizeInHeader})
		start = 0
	}
	if len(b) == 0 {
		return nil
	}
	if err := r.overwriter.write(s.file, b, start); err != nil {
		return err
	}
	return s.file.Sync()
}

// replayBatch advances the commit point to end, and passes batch to fn. next is the sequence number that is expected at end.
func (r *recovery) replayBatch(fn func([]Committed) error, batch []Committed, next uint64, end Position) error {
	r.refs.setCommitted(commitPoint{next: next, end: end})
	if len(batch) == 0 {
		return nil
	}
	r.refs.setBatch(batch)
	defer r.refs.setBatch(nil)
	return fn(batch)
}
