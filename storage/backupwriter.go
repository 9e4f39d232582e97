package storage

import (
	"archive/tar"
	"fmt"
	"io"
	"slices"
	"sort"
)

// BackupWriter writes the backup of a log that never existed, from records and a state that refers to them. It needs memory for one
// segment, and about 2 bytes for each record.
type BackupWriter struct {
	archive      archive
	stream       uint64
	segmentBytes int            // the size of a segment, unless a single record is larger
	segment      []byte         // the content of the open segment, beginning with room for its header
	first        uint64         // the first sequence number in the open segment
	next         uint64         // the next sequence number
	tables       []refTableView // one per segment; the last belongs to the open segment
	ends         []int          // for each finished segment, the number of records up to its end
	records      int
}

// NewBackupWriter begins a backup whose records belong to stream. A segmentBytes of 0 is DefaultSegmentBytes. After an error of this or any
// later call the writer must not be used, and Restore rejects the output.
func NewBackupWriter(out io.Writer, stream uint64, segmentBytes int) (*BackupWriter, error) {
	if segmentBytes == 0 {
		segmentBytes = DefaultSegmentBytes
	}
	w := &BackupWriter{
		archive: archive{tar: tar.NewWriter(out)}, stream: stream, segmentBytes: segmentBytes, segment: make([]byte, headerBytes),
		first: 1, next: 1, tables: []refTableView{{segment: 1, packed: new(recordSizes)}},
	}
	return w, w.archive.add(backupName, int64(len(backupText)), writing([]byte(backupText)))
}

func (w *BackupWriter) open() *refTableView { return &w.tables[len(w.tables)-1] }

// Add appends a record. It does not keep data.
func (w *BackupWriter) Add(data []byte) error {
	if len(data) > maxPayload {
		return ErrTooLarge
	}
	size := recordSize(len(data))
	if len(w.segment) > headerBytes && len(w.segment)+size+endBytes > w.segmentBytes {
		if err := w.endSegment(); err != nil {
			return err
		}
	}
	table := w.open()
	offset, b := w.grow(size)
	copy(b[recordBytes:], data)
	putRecord(b, len(data), w.next, table.segment, kindData, flagSync, w.stream)
	checksumRecord(b, offset, w.next-1)
	table.packed.add(offset, size)
	w.next++
	w.records++
	return nil
}

// grow adds n bytes to the open segment, and returns them with their offset.
func (w *BackupWriter) grow(n int) (offset uint32, b []byte) {
	had := len(w.segment)
	if had > 1<<16 && had < w.segmentBytes { // Growing in steps would leave several times the segment's size as garbage.
		w.segment = slices.Grow(w.segment, w.segmentBytes-had)
	}
	w.segment = slices.Grow(w.segment, n)[:had+n]
	return uint32(had), w.segment[had:]
}

// Position returns the position of the record that was added i-th, counting from 0.
func (w *BackupWriter) Position(i int) Position {
	n := sort.SearchInts(w.ends, i+1)
	if n > 0 {
		i -= w.ends[n-1]
	}
	return at(w.tables[n].segment, w.tables[n].packed.offset(i))
}

// endSegment writes the open segment with an end record, and begins the next.
func (w *BackupWriter) endSegment() error {
	table := w.open()
	offset, b := w.grow(endBytes)
	putEnd(b, w.next, table.segment, table.segment+1, w.next+1)
	checksumRecord(b, offset, w.next-1)
	err := w.writeSegment()
	w.next++
	w.first = w.next
	w.segment = w.segment[:headerBytes]
	full := table.packed
	next := refTableView{segment: table.segment + 1, packed: &recordSizes{sizes: full.sizes[:0], marks: full.marks[:0]}}
	full.sizes = slices.Clone(full.sizes)
	full.marks = slices.Clone(full.marks)
	w.tables = append(w.tables, next)
	w.ends = append(w.ends, w.records)
	return err
}

func (w *BackupWriter) writeSegment() error {
	number, size := w.open().segment, int64(len(w.segment))
	putSegmentHeader(w.segment, segmentHeader{number, w.first, size})
	return w.archive.add(segmentName(number), size, writing(w.segment))
}

// Finish completes the backup with a checkpoint after all records, so that none of them is replayed. The WriteTo of state is called twice
// and must produce the same bytes both times.
func (w *BackupWriter) Finish(state io.WriterTo) error {
	if len(w.segment) > headerBytes {
		if err := w.endSegment(); err != nil {
			return err
		}
	}
	if err := w.writeSegment(); err != nil {
		return fmt.Errorf("the last segment: %w", err)
	}
	m := Mark{start: replayStart{w.open().segment, headerBytes, w.next}, tables: w.tables[:len(w.tables)-1]}
	for _, table := range m.tables {
		m.live = append(m.live, table.segment)
	}
	return w.archive.finish(m, state, new(checkpointSize))
}
