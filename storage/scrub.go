package storage

import (
	"cmp"
	"context"
	"encoding/binary"
	"slices"
)

// A freed record stays readable: in its segment, and in the file of that segment when it is reused, until new records overwrite it. This
// file removes such bytes, from the directory on request and from every backup.

const scrubNoteName = "SCRUBBED"

// Redactor removes dead content from the payloads of live records, when they are copied.
type Redactor interface {
	// Refs yields the positions of the records that Redact may change.
	Refs(yield func(pos uint64) bool)
	// Redact modifies a copy of the payload of a record, and reports whether it has. The owner must never need the former content again.
	Redact(pos uint64, payload []byte) bool
}

// redact calls r.Redact unless r is nil.
func redact(r Redactor, home Position, payload []byte) bool {
	return r != nil && r.Redact(uint64(home), payload)
}

// Scrub removes from the directory all records that had no references at the call, and the checkpoints from before it. It copies the live
// records out of each segment that has any other content, and deletes the files instead of reusing them. It also copies the
// records that r changes, unless r is nil. checkpoint is as for Shrink.
//
// Scrub blocks until it has finished, which includes waiting for backups that read such segments. It must not run concurrently with itself.
// The errors are those of Shrink, and that of ctx.
func (l *Log) Scrub(ctx context.Context, r Redactor, checkpoint func() error) error {
	if !l.state.isRunning() {
		return errOrder
	}
	l.preallocator.noReuse.Store(true)
	defer l.preallocator.noReuse.Store(false)
	l.compactor.redactor.Store(&r)
	defer l.compactor.redactor.Store(nil)
	if err := l.preallocator.discardFree(); err != nil { // This also waits for a reuse that is under way.
		return err
	}
	if err := l.compactor.submit(&shrinkRequest{rotate: true}); err != nil {
		return err
	}
	if r != nil {
		l.forgetCounts(r)
	}
	dirty, err := l.segments.withDeadBytes(ctx, r)
	if err != nil {
		return err
	}
	for len(dirty) > 0 {
		if err := l.compactor.shrink(dirty, checkpoint); err != nil {
			return err
		}
		dirty, err = l.awaitReaders(ctx, dirty)
		if err != nil {
			return err
		}
	}
	if err := l.preallocator.discardFree(); err != nil {
		return err
	}
	if err := l.dir.sync(); isFull(err) {
		return asFull(err)
	} else if err != nil {
		return l.state.fail(err)
	}
	return l.segments.firstReadError()
}

// ScrubNote returns what SetScrubNote has last stored in the directory, or nil.
func (l *Log) ScrubNote() ([]byte, error) { return l.dir.readSmallFile(scrubNoteName) }

// SetScrubNote is like SetLabel, for a file in which the owner records its last Scrub.
func (l *Log) SetScrubNote(note []byte) error { return l.dir.replaceSmallFile(scrubNoteName, note) }

// forgetCounts makes withDeadBytes read the segments again in which r may change a record.
func (l *Log) forgetCounts(r Redactor) {
	for home := range r.Refs {
		pos, _ := l.refs.locate(Position(home))
		if s := l.segments.get(pos.segment()); s != nil {
			s.payloads = 0
		}
	}
}

// awaitReaders waits until no backup or follower needs a segment in list. It returns those that are not freed yet, and can be.
func (l *Log) awaitReaders(ctx context.Context, list []*segment) ([]*segment, error) {
	for {
		list = slices.DeleteFunc(list, func(s *segment) bool {
			return l.segments.lookup(s.number) != s || s.unreadable.Load() != nil && s.live.Load() > 0
		})
		if !slices.ContainsFunc(list, l.segments.hasReader) {
			return list, ctx.Err()
		}
		select {
		case <-l.reclaimer.unpinned:
		case <-ctx.Done():
			return nil, ctx.Err()
		case <-l.background.stopped():
			return nil, ErrClosed
		}
	}
}

// leaveOldFiles ends the current segment, and uses up the spares whose files may have old records. It runs on the compactor's goroutine, so
// that no record which is dead by now is copied into a later segment.
func (c *compactor) leaveOldFiles() error {
	for {
		again, err := c.appender.rotateEarly()
		if err != nil {
			return err
		}
		// The fsync makes a follower read on, and so release the old segment.
		noop := &moveRecord{list: []move{{}}, done: make(chan error, 1)}
		if _, err := c.appender.append(kindMove, 0, syncAfter, true, noop); err != nil {
			return err
		}
		if err := <-noop.done; err != nil || !again {
			return err
		}
	}
}

// withDeadBytes returns the finished segments that have anything but live records, in ascending order. It remembers what it has read.
func (t *segmentTable) withDeadBytes(ctx context.Context, r Redactor) (list []*segment, _ error) {
	var content []byte
	for _, s := range t.finished() {
		if err := ctx.Err(); err != nil {
			return nil, err
		}
		if s.payloads == 0 && s.live.Load() > 0 {
			content = slices.Grow(content[:0], int(s.length()))[:s.length()]
			if n, err := s.file.ReadAt(content, 0); n == len(content) {
				s.payloads = countPayloads(content, s.number, r)
			} else if isOutOfDescriptors(err) {
				return nil, asFull(err)
			}
		}
		if live := s.live.Load(); live == 0 || live != s.payloads {
			list = append(list, s)
		}
	}
	return list, nil
}

// countPayloads returns how many records in the finished segment b have a payload of the owner. It returns -1 if b has other content too:
// corrupt records, the rest of an earlier use of its file, or what redactor removes.
func countPayloads(b []byte, number uint32, redactor Redactor) (n int64) {
	for i := min(headerBytes, len(b)); ; {
		r, bad := decodeRecord(b[i:], number, uint32(i))
		if bad != "" {
			return -1
		}
		pos := at(number, uint32(i))
		i += r.size
		home := r.home(pos)
		body, _ := r.body(pos, home)
		switch {
		case home != 0 && redact(redactor, home, body):
			return -1
		case r.kind == kindEnd && slices.ContainsFunc(b[i:], func(c byte) bool { return c != 0 }):
			return -1
		case r.kind == kindEnd:
			return n
		case home != 0:
			n++
		}
	}
}

// home returns the home position of the owner's payload in r, which is at pos. It returns 0 if r has none.
func (r *record) home(pos Position) Position {
	if r.kind == kindCopy {
		return Position(binary.LittleEndian.Uint64(r.payload))
	}
	if r.kind == kindData {
		return pos
	}
	return 0
}

// isBlank reports whether r stands for a record that a backup has left out.
func (r *record) isBlank() bool { return r.kind == kindCopy && r.home(0) == 0 }

// blank overwrites all bytes in b, the content of a segment, that a log restored at the mark does not need. A dead record becomes a copy of
// nothing, so that positions and sequence numbers stay as they are. blank reports whether it has met corruption.
//
// All copies of a live record stay, because a move after the mark may name one of them.
func (p *Pinned) blank(number uint32, b []byte) (corrupt bool) {
	last := uint64(0)
	for i := headerBytes; i < len(b); {
		r, bad := decodeRecord(b[i:], number, uint32(i))
		if bad != "" {
			next, _ := nextRecord(b, number, 0, i+chunkAlign, last)
			if next < 0 {
				next = len(b)
			}
			clear(b[i:next])
			i = next
			corrupt = true
			continue
		}
		if r.kind == kindEnd {
			clear(b[i+r.size:])
			break
		}
		pos := at(number, uint32(i))
		home := r.home(pos)
		body, _ := r.body(pos, home)
		switch {
		case home == 0:
		case !p.isLive(home):
			clear(r.payload)
			if len(r.payload) >= homeBytes {
				putRecord(b[i:], len(r.payload), r.sequence, number, kindCopy, r.flags, 0)
			}
			checksumRecord(b[i:], uint32(i), r.fsynced)
		case redact(p.Redactor, home, body):
			checksumRecord(b[i:], uint32(i), r.fsynced)
		}
		last = r.sequence
		i += r.size
	}
	return corrupt
}

// isLive reports whether the record with that home position had references at the mark.
func (p *Pinned) isLive(home Position) bool {
	i, found := slices.BinarySearchFunc(p.tables, home.segment(), func(v refTableView, number uint32) int {
		return cmp.Compare(v.segment, number)
	})
	if !found {
		return false
	}
	j, found := slices.BinarySearch(p.tables[i].offsets, home.offset())
	return found && p.refs[i][j] > 0
}
