package storage

import (
	"cmp"
	"fmt"
	"log/slog"
	"slices"
)

// recovery takes a log from its files to the point where it accepts appends:
//
//	Open    1. hold the directory open; check whether it is a log, empty, or something else; lock it
//	        2. if it is empty, create the first segment and then FORMAT, each durable before the next step
//	        3. make the names in the directory durable; remove the log's temporary files
//	        4. read the header of the latest checkpoint; remove older checkpoints
//	        5. classify the segment files: live, to be replayed, spare, free
//	Replay  6. fsync what the last process may have left unsynced
//	        7. follow the segments from the checkpoint to the end, and rewrite the last records (replay.go)
//	        8. classify what follows the last valid record: unused space, a torn write, or corruption (tornwrite.go)
//	        9. truncate a torn write, and continue in a new segment
//
// All steps can be repeated after a crash in any of them. Step 2 starts over as long as there is no FORMAT. Steps 3 to 5 remove only files
// that are no longer valid. Step 9 first creates the next segment, and then overwrites invalid bytes with the end record that names it.
//
// Recovery runs on the owner's goroutine, before the log's own goroutines start.
type recovery struct {
	size         *segmentSize
	wantedSpares int // Options.Spare
	logger       *slog.Logger
	dir          *directory
	disk         *diskState
	spares       *sparePool
	segments     *segmentTable
	refs         *refCounts
	appender     *appender
	reserve      *diskReserve
	overwriter   *overwriter
	writer       *writer
	checkpointer *checkpointer

	salvager      *salvager // nil unless the log was opened by Salvage
	hasCheckpoint bool
	hasNote       bool // the directory has the file BUCKET
	start         replayStart
	chain         chain // nil after finish
}

// chain holds the segments that replay may have to follow, by number: all from the checkpoint on, whether they have records or are spares.
type chain map[uint32]*segment

// open does steps 1 to 5. salvaging is nil unless the caller is Salvage.
func (r *recovery) open(salvaging *Salvaging) error {
	names, badFormat, err := r.dir.open(r.size.bytes(), salvaging != nil)
	if err != nil {
		return err
	}
	r.reserve.setExists(slices.Contains(names, reserveName))
	r.hasNote = slices.Contains(names, noteName)
	if salvaging != nil && r.hasNote {
		if err := r.dir.markRepaired(); err != nil {
			return err
		}
	}
	if salvaging != nil {
		r.salvager = &salvager{dir: r.dir, result: salvaging}
		names, err = r.salvager.repairFiles(names, badFormat)
		if err != nil {
			return err
		}
	}
	m, found, err := r.checkpointer.findLatest(names)
	if err != nil {
		return err
	}
	r.hasCheckpoint = found
	r.start = replayStart{segment: 1, offset: headerBytes, next: 1}
	if found {
		r.start = m.start
	}
	r.refs.setCommitted(commitPoint{next: r.start.next, end: at(r.start.segment, r.start.offset)})
	return r.classifySegments(names, m.live)
}

// classifySegments opens the segment files among names, and sorts them into the segment table, the chain and the free files. live lists the
// segments before the checkpoint that it refers to.
func (r *recovery) classifySegments(names []string, live []uint32) error {
	for _, number := range segmentNumbers(names) {
		s, err := r.dir.openSegment(number)
		if err != nil {
			return err
		}
		r.spares.noteNumber(number)
		r.size.noteFile(s.size)
		needed := slices.Contains(live, number)
		switch {
		case number < r.start.segment && !needed:
			r.spares.addFree(s)
			continue
		case s.hasHeader:
			r.segments.add(s) // Keep looks for it before and during the replay.
		}
		if number >= r.start.segment {
			r.chain[number] = s
		} else if !s.hasHeader {
			return r.dir.corrupt(number, 0, "the header of a segment with live records", "none")
		}
		if former := uint32(s.first); !s.hasHeader && former != 0 && r.salvager == nil {
			// The file belonged to another segment before, which must have been free when the file was reused.
			if former > number || former >= r.start.segment || slices.Contains(live, former) {
				return r.dir.corrupt(number, 0, fmt.Sprintf("segment %d", number), fmt.Sprintf("segment %d, which is not free", former))
			}
		}
	}
	r.spares.noteNumber(r.start.segment)
	for _, n := range live {
		if r.segments.lookup(n) == nil {
			return r.dir.corrupt(n, 0, "a segment with live records", "no such file")
		}
	}
	return nil
}

// run does steps 6 to 9, and passes the records after the checkpoint to fn.
func (r *recovery) run(fn func([]Committed) error) error {
	if err := r.checkpointer.loadTables(); err != nil {
		return err
	}
	if err := r.refs.missingRecord(); err != nil {
		return err
	}
	r.refs.setCheckpointRefs(r.refs.count()) // So far the owner has kept exactly the records of the checkpoint.
	replay := r.replay
	if r.salvager != nil {
		replay = r.salvage
	}
	t, err := replay(fn)
	if err == nil {
		err = r.refs.missingRecord()
	}
	if err == nil {
		err = r.resume(t)
	}
	if err != nil {
		return fmt.Errorf("replay log in %s: %w", r.dir.name(), asFull(err))
	}
	return nil
}

// finish drops the references to segments, so that they can be garbage collected once they are freed.
func (r *recovery) finish() { r.chain = nil }

// resume does step 9. New records go into the tail's segment if nothing was ever written to it, and otherwise into a new segment.
func (r *recovery) resume(t tail) error {
	r.collectSpares(t.segment)
	r.appender.recovered = t.seq - 1
	s, first, hasHeader := t.segment, t.seq, t.segment.hasHeader
	if t.used || s.size < headerBytes+endBytes {
		next, err := r.endSegment(t)
		if err != nil {
			return err
		}
		s = next
		first = next.first
		hasHeader = false
	}
	if err := s.file.pin(); err != nil {
		return err
	}
	for _, spare := range r.spares.list() {
		if err := spare.file.pinSpare(); err != nil {
			return err
		}
	}
	// Without a spare, find out before the first Append whether the disk is full. Otherwise each start would use up a little more of it.
	if r.spares.count() == 0 {
		spare, err := r.dir.createSegment(r.spares.newNumber(), r.size.bytes())
		switch {
		case err == nil:
			r.spares.add(spare)
		case isFull(err):
			r.disk.setFull(err)
		default:
			return err
		}
	}
	r.writer.resume(s, first-1)
	r.appender.resume(s, first, hasHeader, r.size.bytes())
	r.refs.setCommitted(commitPoint{next: first, end: at(s.number, headerBytes)})
	r.segments.setCommitted(s.number)
	return nil
}

// collectSpares hands the unused files of the chain to the spare pool. Files after the last segment become spares, unless they have the
// wrong size or are too many. Unused files before it become free.
func (r *recovery) collectSpares(last *segment) {
	var later []*segment
	for n, s := range r.chain {
		if n > last.number {
			later = append(later, s)
		} else if !s.hasHeader && n != last.number {
			r.spares.addFree(s)
		}
	}
	slices.SortFunc(later, func(a, b *segment) int { return cmp.Compare(a.number, b.number) })
	for _, s := range later {
		if r.size.isRegular(s.size) && r.spares.count() < r.wantedSpares {
			r.spares.add(s)
		} else {
			r.dir.removeSegments(s)
		}
	}
}
