package storage

import (
	"archive/tar"
	"bufio"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"

	"github.com/boursemq/bourse/internal/offsite/logcopy"
)

// A log is rebuilt from a backup and the records that a follower has read after it. The result looks like the log of a process that has
// crashed, so the next Open needs no other rules. RESTORING exists from before the first change until after FORMAT.

// rebuildStepBytes is how many bytes of records are written at a time.
const rebuildStepBytes = 1 << 20

// rebuild is the end of a log that is being restored.
type rebuild struct {
	dir     *directory
	end     logcopy.Cursor
	file    File   // the segment of end; nil until Restore
	first   uint64 // its first sequence number
	pending []byte // its last records, which are not written yet
}

func (d *lockedDir) Clear() error {
	d.rebuild.abandon()
	names, err := d.dir.list()
	if err != nil {
		return err
	}
	if err := d.dir.markRebuilding(); err != nil {
		return asFull(err)
	}
	if err := d.dir.sync(); err != nil {
		return err
	}
	if err := d.dir.removeDurably(formatName); err != nil {
		return err
	}
	others := []string{reserveName, labelName, clockName, scrubNoteName, noteName, repairedName, backupName}
	for _, name := range names {
		if stem := strings.TrimSuffix(name, tempSuffix); isLogData(stem) || slices.Contains(others, stem) {
			if err := d.dir.Remove(d.dir.join(name)); err != nil {
				return err
			}
		}
	}
	return d.dir.sync()
}

// markRebuilding makes the content of RESTORING durable.
func (d *directory) markRebuilding() error {
	path := d.join(restoringName)
	text, err := d.readSmallFile(restoringName)
	if err != nil {
		return err
	}
	if string(text) != rebuildingText {
		return d.writeFile(path, filling([]byte(rebuildingText)))
	}
	// Its writer may have been killed before the fsync. It must not be truncated, since it alone identifies the other files.
	f, err := d.Open(path)
	if err != nil {
		return err
	}
	return fillAndClose(f, filling(nil))
}

func (d *lockedDir) Restore(backup io.Reader) (logcopy.Cursor, error) {
	if backup == nil {
		return logcopy.Beginning, asFull(d.rebuild.beginSegment(logcopy.Beginning))
	}
	r := &restorer{fs: d.dir.Root, dir: d.dir.name()}
	archive := tar.NewReader(backup)
	err := r.readHeader(archive)
	if err == nil {
		err = r.unpack(archive)
	}
	s := logcopy.Survey{}
	if err == nil {
		err = d.findStart(r.made, &s)
	}
	if err == nil {
		err = d.rebuild.continueSegment(s.End)
	}
	return s.End, asFull(err)
}

func (d *lockedDir) Append(from logcopy.Cursor, records io.Reader) (logcopy.Cursor, error) {
	err := d.rebuild.append(from, bufio.NewReader(records))
	if bad, ok := errors.AsType[invalidRecord](err); ok {
		err = fmt.Errorf("%w: found %s", logcopy.ErrRecords, string(bad))
	}
	return d.rebuild.end, asFull(err)
}

func (d *lockedDir) Finish(label, note []byte, rewound bool) error {
	err := d.rebuild.endSegment()
	write := func(name string, content []byte) {
		if err == nil {
			err = d.dir.writeFile(d.dir.join(name), filling(content))
		}
	}
	write(noteName, note)
	if len(label) > 0 {
		write(labelName, label)
	}
	if rewound {
		write(backupName, []byte(backupText))
	}
	if err == nil {
		err = d.dir.sync()
	}
	if err == nil {
		err = d.dir.writeFormat()
	}
	if err == nil {
		err = d.dir.removeDurably(restoringName)
	}
	return asFull(err)
}

func (b *rebuild) beginSegment(c logcopy.Cursor) (err error) {
	b.end = c
	b.first = c.Next
	b.file, err = b.dir.Create(b.dir.segmentPath(c.Segment))
	return err
}

// continueSegment opens the last segment of a backup, which ends at c.
func (b *rebuild) continueSegment(c logcopy.Cursor) error {
	s, err := b.dir.openSegment(c.Segment)
	if err != nil {
		return err
	}
	s.file.Close()
	if !s.hasHeader || s.size != int64(c.Offset) {
		return &BackupError{segmentName(c.Segment), "it does not end at the checkpoint"}
	}
	b.end = c
	b.first = s.first
	b.file, err = b.dir.Open(b.dir.segmentPath(c.Segment))
	return err
}

func (b *rebuild) append(c logcopy.Cursor, in *bufio.Reader) error {
	for {
		if _, err := in.Peek(1); errors.Is(err, io.EOF) {
			return nil
		}
		had := len(b.pending)
		pending, r, err := readRecordAt(in, c, b.pending)
		b.pending = pending
		switch {
		case err != nil:
			return err
		case c.Next < b.end.Next:
			b.pending = pending[:had]
		case c != b.end:
			return invalidRecord(fmt.Sprintf("sequence %d in place of %d", c.Next, b.end.Next))
		default:
			if err := b.advance(&r); err != nil {
				return err
			}
		}
		c = cursorAfter(c, &r)
	}
}

// advance moves the end past r, which is the last record in pending.
func (b *rebuild) advance(r *record) error {
	next := cursorAfter(b.end, r)
	if r.kind == kindEnd {
		b.end.Offset += uint32(r.size)
		if err := b.endSegment(); err != nil {
			return err
		}
		return b.beginSegment(next)
	}
	b.end = next
	if len(b.pending) < rebuildStepBytes {
		return nil
	}
	return b.flush()
}

func (b *rebuild) flush() (err error) {
	if len(b.pending) > 0 {
		_, err = b.file.WriteAt(b.pending, int64(b.end.Offset)-int64(len(b.pending)))
	}
	b.pending = b.pending[:0]
	return err
}

// endSegment makes the segment durable. Its header must state the size that the file has now, or recovery takes it for truncated.
func (b *rebuild) endSegment() error {
	if err := b.flush(); err != nil {
		return err
	}
	header := segmentHeader{segment: b.end.Segment, first: b.first, size: int64(b.end.Offset)}
	content := make([]byte, headerBytes)
	putSegmentHeader(content, header)
	f := b.file
	b.file = nil
	return fillAndClose(f, filling(content))
}

// abandon closes the open segment, if there is one.
func (b *rebuild) abandon() {
	if b.file != nil {
		b.file.Close()
	}
	*b = rebuild{dir: b.dir}
}
