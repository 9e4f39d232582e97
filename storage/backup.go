package storage

import (
	"archive/tar"
	"bytes"
	"cmp"
	"crypto/sha256"
	"errors"
	"fmt"
	"io"
	"slices"
)

// A backup is a tar archive with everything that a log needs to start at a mark:
//
//	BACKUP                  text: "bourse backup, format 1"
//	0000000000000012.log    the segments that the checkpoint needs; the last one ends at the mark
//	0000000000004711.ckpt   the checkpoint
//	FORMAT                  as in the directory
//	SUMS                    for each of these files, in this order: SHA-256 in hex, two spaces, name, newline
//
// SUMS comes last, so it is missing in an incomplete backup.
//
// The device numbers of BACKUP, which readers of tar ignore for a file, say from how many Raft groups the data comes. The major number is
// 1, or 0 in a backup that does not state the count. The minor number is the count, which is 0 for a single process.
const (
	backupName    = "BACKUP"
	backupText    = "bourse backup, format 1\n"
	sumsName      = "SUMS"
	restoringName = "RESTORING" // exists in the directory until a restore is complete
	maxSums       = 64 << 20
)

// Pinned is a Mark whose segments are not reused until Unpin.
type Pinned struct {
	Mark
	Redactor Redactor // for the records of Backup; may be nil

	log      *Log
	segments []*segment // those of Mark.live, then the segment of the mark
	refs     [][]uint8  // for each of Mark.tables, the reference counts of its records
}

// Pin is like Mark, but also keeps the mark's segments from being reused. It may be called wherever Mark may.
func (l *Log) Pin() *Pinned {
	m := l.Mark()
	counts := l.refs.countsAt(m)
	segments := l.segments.pin(append(slices.Clip(m.live), m.start.segment))
	return &Pinned{Mark: m, log: l, segments: segments, refs: counts}
}

// Unpin releases the segments. The next checkpoint frees those that nothing else needs.
func (p *Pinned) Unpin() {
	p.log.segments.unpin(p.segments)
	p.log.reclaimer.afterUnpin()
}

// Backup writes a backup to out. state is the state of the log's owner at the mark. Its WriteTo is called twice and must produce the same
// bytes both times. Appends and checkpoints continue during the backup.
//
// Each segment is read into memory and verified before it is written. If state refers to a corrupt record, Backup stops with a
// *CorruptError, and Restore rejects the partial output. The backup has zeros in place of the records without references.
func (p *Pinned) Backup(state io.WriterTo, out io.Writer) error {
	if len(p.segments) != len(p.live)+1 {
		return p.log.dir.corrupt(p.start.segment, int64(p.start.offset), "all segments of the backup", "a missing segment")
	}
	a := &archive{tar: tar.NewWriter(out)}
	if err := a.add(backupName, int64(len(backupText)), writing([]byte(backupText))); err != nil {
		return err
	}
	var content []byte
	for i, s := range p.segments {
		name := segmentName(s.number)
		size, err := s.file.Size()
		if err == nil && i == len(p.live) {
			if size < int64(p.start.offset) {
				return p.log.dir.corrupt(s.number, size, "records", "the end of the file")
			}
			size = int64(p.start.offset)
		}
		if err == nil {
			content = slices.Grow(content[:0], int(size))[:size]
			if n, failed := s.file.ReadAt(content, 0); n < len(content) {
				err = errUnlessEOF(failed, io.ErrUnexpectedEOF)
			}
		}
		if err != nil {
			return fmt.Errorf("read %s: %w", name, err)
		}
		if err := p.verify(s.number, content); err != nil {
			return err
		}
		if p.blank(s.number, content) { // The search for the next valid record may have passed over a live one.
			if err := p.verify(s.number, content); err != nil {
				return err
			}
		}
		if i == len(p.live) {
			h, bad := decodeSegmentHeader(content)
			if bad != "" || h.segment != s.number { // The segment has no records yet.
				h = segmentHeader{segment: s.number, first: p.start.next}
			}
			h.size = size
			putSegmentHeader(content, h)
		}
		if err := a.add(name, size, writing(content)); err != nil {
			return fmt.Errorf("%s: %w", name, err)
		}
	}
	return a.finish(p.Mark, state, &p.log.checkpointSize)
}

// finish writes everything that follows the segments. It stores the length of the checkpoint in size.
func (a *archive) finish(m Mark, state io.WriterTo, size *checkpointSize) error {
	count := &sequentialFile{w: io.Discard}
	if err := encodeCheckpoint(count, m, state, size); err != nil {
		return err
	}
	err := a.add(checkpointName(m.start.next-1), count.n, func(w io.Writer) error {
		return encodeCheckpoint(&sequentialFile{w: w}, m, state, size)
	})
	if err != nil {
		return err
	}
	if err := a.add(formatName, int64(len(formatText)), writing([]byte(formatText))); err != nil {
		return err
	}
	if err := a.add(sumsName, int64(a.sums.Len()), writing(a.sums.Bytes())); err != nil {
		return err
	}
	return a.tar.Close()
}

// writing returns a function that writes b.
func writing(b []byte) func(io.Writer) error {
	return func(w io.Writer) error {
		_, err := w.Write(b)
		return err
	}
}

// verify checks b, the content of a segment, and returns the first corruption that would affect a log restored from it.
//
// Most segments are valid up to their end record. Otherwise, and for the last segment, which has no end record, verify checks only the
// records that the state refers to. Other corruption may be in garbage, where it does not matter but hides the start of the next record.
func (p *Pinned) verify(number uint32, b []byte) error {
	// An empty segment may have no header yet.
	if h, bad := decodeSegmentHeader(b); len(b) != headerBytes && (bad != "" || h.segment != number) {
		return p.log.dir.corrupt(number, 0, "a segment header", cmp.Or(bad, fmt.Sprintf("that of segment %d", h.segment)))
	}
	for i := headerBytes; ; {
		r, bad := decodeRecord(b[i:], number, uint32(i))
		if bad != "" {
			break
		}
		if r.kind == kindEnd {
			return nil
		}
		i += r.size
	}
	var first *CorruptError
	for i, v := range p.tables {
		for j, offset := range v.offsets {
			home := at(v.segment, offset)
			pos := home
			if v.locations != nil {
				pos = v.locations[j]
			}
			if pos.segment() != number || p.refs[i][j] == 0 || first != nil && first.Offset < int64(pos.offset()) {
				continue
			}
			r, bad := decodeRecord(b[min(int(pos.offset()), len(b)):], number, pos.offset())
			if _, ok := r.body(pos, home); bad == "" && !ok {
				bad = "a record of another kind or position"
			}
			if bad != "" {
				first = &CorruptError{File: p.log.dir.segmentPath(number), Offset: int64(pos.offset()), Wanted: "a record", Found: bad}
			}
		}
	}
	if first != nil {
		return first
	}
	return nil
}

// archive writes files to a tar archive and collects their checksums.
type archive struct {
	tar  *tar.Writer
	sums bytes.Buffer
}

func (a *archive) add(name string, size int64, write func(io.Writer) error) error {
	h := tar.Header{Typeflag: tar.TypeReg, Name: name, Mode: 0o600, Size: size}
	if name == backupName {
		h.Devmajor = 1
	}
	if err := a.tar.WriteHeader(&h); err != nil {
		return err
	}
	sum := sha256.New()
	if err := write(io.MultiWriter(a.tar, sum)); err != nil {
		return err
	}
	if err := a.tar.Flush(); err != nil { // Flush fails if fewer than size bytes were written.
		return err
	}
	_, err := fmt.Fprintf(&a.sums, "%x  %s\n", sum.Sum(nil), name)
	return err
}

// sequentialFile is a File that can only be written from start to end.
type sequentialFile struct {
	File // nil, because no other method is called
	w    io.Writer
	n    int64
}

func (f *sequentialFile) WriteAt(b []byte, offset int64) (int, error) {
	if offset != f.n {
		return 0, errors.New("a checkpoint was not written in order")
	}
	n, err := f.w.Write(b)
	f.n += int64(n)
	if err != nil {
		// The error is not wrapped, so that a full disk at the destination is not mistaken for the log's own.
		return n, errors.New("write the backup: " + err.Error())
	}
	return n, nil
}
