package storage

import (
	"archive/tar"
	"bytes"
	"cmp"
	"crypto/sha256"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"path/filepath"
	"slices"
	"strings"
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
const (
	backupName    = "BACKUP"
	backupText    = "bourse backup, format 1\n"
	sumsName      = "SUMS"
	restoringName = "RESTORING" // exists in the directory while a restore is not complete
	maxSums       = 64 << 20
)

// Pinned is a Mark whose segments are not reused until Unpin.
type Pinned struct {
	Mark
	log      *Log
	segments []*segment // those of Mark.live, then the segment of the mark
	refs     [][]uint8  // for each of Mark.rolls, the reference counts of its records
}

// Pin is like Mark, but also keeps the mark's segments from being reused. It may be called wherever Mark may.
func (l *Log) Pin() *Pinned {
	p := &Pinned{Mark: l.Mark(), log: l}
	l.rollMu.Lock() // the counts are still those of the mark: they change only on the goroutine that makes marks
	for i := range p.tables {
		p.refs = append(p.refs, slices.Clone(l.rolls[p.tables[i].segment].refs))
	}
	l.rollMu.Unlock()
	l.segMu.Lock()
	defer l.segMu.Unlock()
	for _, n := range append(p.live[:len(p.live):len(p.live)], p.start.segment) {
		if s := l.segments[n]; s != nil {
			s.pins++
			p.segments = append(p.segments, s)
		}
	}
	return p
}

// Unpin releases the segments. The next checkpoint frees those that nothing else needs.
func (p *Pinned) Unpin() {
	l := p.log
	l.segMu.Lock()
	for _, s := range p.segments {
		s.pins--
	}
	l.segMu.Unlock()
	l.rollMu.Lock()
	l.emptied = true
	l.rollMu.Unlock()
	u, _ := l.survey()
	l.setDue(u)
}

// Backup writes a backup to out. state is the state of the log's owner at the mark. Its WriteTo is called twice and must produce the same
// bytes both times. Appends and checkpoints continue during the backup.
//
// Each segment is read into memory and verified before it is written. If state refers to a corrupt record, Backup stops with a
// *CorruptError, and Restore rejects the partial output.
func (p *Pinned) Backup(state io.WriterTo, out io.Writer) error {
	if len(p.segments) != len(p.live)+1 {
		return p.log.corrupt(p.start.segment, int64(p.start.offset), "all segments of the backup", "a missing segment")
	}
	a := &archive{tar: tar.NewWriter(out)}
	if err := a.add(backupName, int64(len(backupText)), writing([]byte(backupText))); err != nil {
		return err
	}
	var content []byte
	for i, s := range p.segments {
		name := filepath.Base(p.log.segmentName(s.number))
		size, err := s.file.Size()
		if err == nil && i == len(p.live) {
			if size < int64(p.start.offset) {
				return p.log.corrupt(s.number, size, "records", "the end of the file")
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
		if i == len(p.live) {
			h, bad := decodeSegmentHeader(content)
			if bad != "" || h.segment != s.number { // the segment has no records yet
				h = segmentHeader{segment: s.number, first: p.start.next}
			}
			h.size = size
			putSegmentHeader(content, h)
		}
		if err := a.add(name, size, writing(content)); err != nil {
			return fmt.Errorf("%s: %w", name, err)
		}
	}
	return a.finish(p.log, p.Mark, state)
}

// finish writes all that follows the segments.
func (a *archive) finish(l *Log, m Mark, state io.WriterTo) error {
	count := &sequentialFile{w: io.Discard}
	if err := l.writeCheckpoint(count, m, state); err != nil {
		return err
	}
	err := a.add(filepath.Base(l.checkpointName(m.start.next-1)), count.n, func(w io.Writer) error {
		return l.writeCheckpoint(&sequentialFile{w: w}, m, state)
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

// verify checks b, the content of a segment, and returns the first damage that matters to a log restored from it.
//
// Most segments are valid up to their end record. If not, or if there is no end record, as in the last segment, verify
// checks only the records that the state refers to. Other damage may be in garbage, and where the next record begins is
// not known then.
func (p *Pinned) verify(number uint32, b []byte) error {
	if h, bad := decodeSegmentHeader(b); len(b) != headerBytes && (bad != "" || h.segment != number) { // if empty it may have none
		return p.log.corrupt(number, 0, "a segment header", cmp.Or(bad, fmt.Sprintf("that of segment %d", h.segment)))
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
			place := home
			if v.locations != nil {
				place = v.locations[j]
			}
			if place.segment() != number || p.refs[i][j] == 0 || first != nil && first.Offset < int64(place.offset()) {
				continue
			}
			r, bad := decodeRecord(b[min(int(place.offset()), len(b)):], number, place.offset())
			if _, ok := r.body(place, home); bad == "" && !ok {
				bad = "a record of another kind or position"
			}
			if bad != "" {
				first = &CorruptError{File: p.log.segmentName(number), Offset: int64(place.offset()), Wanted: "a record", Found: bad}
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
	if err := a.tar.WriteHeader(&tar.Header{Typeflag: tar.TypeReg, Name: name, Mode: 0o600, Size: size}); err != nil {
		return err
	}
	sum := sha256.New()
	if err := write(io.MultiWriter(a.tar, sum)); err != nil {
		return err
	}
	if err := a.tar.Flush(); err != nil { // it fails if less than size was written
		return err
	}
	_, err := fmt.Fprintf(&a.sums, "%x  %s\n", sum.Sum(nil), name)
	return err
}

// sequentialFile is a File that can only be written from start to end.
type sequentialFile struct {
	File // nil: no other method is called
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
		return n, errors.New("write the backup: " + err.Error()) // not wrapped: a full disk here must not use up the log's reserve
	}
	return n, nil
}

// BackupError reports a corrupt or incomplete backup. Nothing was restored.
type BackupError struct {
	File   string // the file in the backup; empty: the backup as a whole
	Reason string
}

func (e *BackupError) Error() string {
	if e.File == "" {
		return "the backup is corrupt: " + e.Reason
	}
	return fmt.Sprintf("the backup is corrupt: %s: %s", e.File, e.Reason)
}

// Restore creates a log in dir from a backup. dir must be empty (see ErrForeign) or not exist. When Restore returns nil, the log is
// durable. After an error or a crash, Open rejects dir, and so does Restore unless dir is empty.
//
// It returns a *BackupError, ErrForeign for a newer format, fs.ErrExist if dir is not empty, ErrDiskFull, or an I/O error.
func Restore(files FS, dir string, from io.Reader) error {
	if files == nil {
		files = OS
	}
	r := &restorer{outer: files, fs: unrooted{files}, dir: dir}
	err := r.run(from)
	if err != nil && r.began {
		r.clear()
	}
	_ = r.fs.Close() // all files in it are closed
	if err != nil {
		return fmt.Errorf("restore %s: %w", dir, asFull(err))
	}
	return nil
}

type restorer struct {
	outer FS // for everything outside dir
	fs    Root
	dir   string
	began bool
	made  []string
	sums  bytes.Buffer
}

// isSparse reports whether an archive gives only the length of a file and not its content. With such an entry a few
// bytes could fill a disk.
func isSparse(h *tar.Header) bool {
	for name := range h.PAXRecords {
		if strings.HasPrefix(name, "GNU.sparse.") {
			return true
		}
	}
	return false
}

func (r *restorer) path(name string) string { return filepath.Join(r.dir, name) }

// run writes the files under their names. FORMAT, without which the directory is not a log, follows only when all of
// them are durable and verified. RESTORING exists from before the first file until after FORMAT, so that the files left
// by a crash are not taken for a new log.
func (r *restorer) run(from io.Reader) error {
	if err := makeDir(r.outer, r.dir); err != nil {
		return err
	}
	root, err := rooted(r.outer, r.dir)
	if err != nil {
		return err
	}
	r.fs = root
	names, err := r.fs.ReadDir(r.dir)
	if err != nil {
		return err
	}
	names = slices.DeleteFunc(names, isIgnoredName)
	if len(names) > 0 {
		return fmt.Errorf("%w: the directory must be empty, but contains %s", fs.ErrExist, names[0])
	}
	t := tar.NewReader(from)
	text, err := r.text(t, backupName, 64)
	if err != nil {
		return err
	}
	if text != backupText {
		return fmt.Errorf("%w: the backup has format %q, this release reads %q", ErrForeign, text, backupText)
	}
	if err := syncName(r.outer, r.dir); err != nil { // as in createDir
		return err
	}
	r.began = true
	if err := r.write(restoringName, func(io.Writer) error { return nil }); err != nil {
		return err
	}
	if err := r.fs.SyncDir(r.dir); err != nil {
		return err
	}
	checkpoints := 0
	for {
		h, err := t.Next()
		if err != nil {
			return asBackupError("", err)
		}
		if h.Name == formatName {
			break
		}
		_, segment := parseNumberedName(h.Name, segmentSuffix)
		_, check := parseNumberedName(h.Name, checkpointSuffix)
		if h.Typeflag != tar.TypeReg || isSparse(h) || checkpoints > 0 || !segment && !check {
			return &BackupError{h.Name, "unexpected file"}
		}
		if check {
			checkpoints++
		}
		sum := sha256.New()
		err = r.write(h.Name, func(w io.Writer) error {
			_, err := io.Copy(io.MultiWriter(w, sum), archiveReader{t, h.Name})
			return err
		})
		if err != nil {
			return err
		}
		r.sum(sum.Sum(nil), h.Name)
	}
	if checkpoints != 1 {
		return &BackupError{"", "it has no checkpoint"}
	}
	format, err := io.ReadAll(io.LimitReader(archiveReader{t, formatName}, 64))
	if err != nil {
		return err
	}
	if string(format) != formatText {
		return fmt.Errorf("%w: the backup contains a log of format %q, this release reads %q", ErrForeign, format, formatText)
	}
	sum := sha256.Sum256(format)
	r.sum(sum[:], formatName)
	sums, err := r.text(t, sumsName, maxSums)
	if err != nil {
		return err
	}
	if sums != r.sums.String() {
		return &BackupError{"", "the checksums do not match its files"}
	}

	if err := r.fs.SyncDir(r.dir); err != nil {
		return err
	}
	temp := formatName + tempSuffix
	if err := r.write(temp, writing(format)); err != nil {
		return err
	}
	if err := r.fs.Rename(r.path(temp), r.path(formatName)); err != nil {
		return err
	}
	r.made = append(r.made, formatName)
	if err := r.fs.SyncDir(r.dir); err != nil {
		return err
	}
	r.began = false // from here on dir is a log, and an error must not remove it
	if err := r.fs.Remove(r.path(restoringName)); err != nil {
		return err
	}
	return r.fs.SyncDir(r.dir)
}

// text reads the next file, which must have the given name.
func (r *restorer) text(t *tar.Reader, name string, most int64) (string, error) {
	h, err := t.Next()
	if err != nil {
		return "", asBackupError(name, err)
	}
	if h.Name != name || h.Size > most {
		return "", &BackupError{h.Name, "expected " + name + " here"}
	}
	b, err := io.ReadAll(archiveReader{t, name})
	if err == nil && name == backupName {
		sum := sha256.Sum256(b)
		r.sum(sum[:], name)
	}
	return string(b), err
}

func (r *restorer) sum(sum []byte, name string) { _, _ = fmt.Fprintf(&r.sums, "%x  %s\n", sum, name) } // it cannot fail

// write creates a file and syncs it. Its name is durable only after SyncDir.
func (r *restorer) write(name string, fn func(io.Writer) error) error {
	f, err := r.fs.Create(r.path(name))
	if err != nil {
		return err
	}
	r.made = append(r.made, name)
	return fillAndClose(f, func(f File) error { return fn(io.NewOffsetWriter(f, 0)) })
}

// clear removes the created files, FORMAT first and RESTORING last. If some cannot be removed, dir is still not a log.
func (r *restorer) clear() {
	for i := range r.made {
		_ = r.fs.Remove(r.path(r.made[len(r.made)-1-i]))
	}
	_ = r.fs.SyncDir(r.dir)
}

// archiveReader turns read errors of an archive into BackupErrors.
type archiveReader struct {
	r    io.Reader
	file string
}

func (r archiveReader) Read(b []byte) (int, error) {
	n, err := r.r.Read(b)
	if err != nil && !errors.Is(err, io.EOF) {
		err = asBackupError(r.file, err)
	}
	return n, err
}

// asBackupError returns a BackupError for an error that means a damaged archive. It returns errors of the underlying
// reader unchanged.
func asBackupError(file string, err error) error {
	if errors.Is(err, io.EOF) || errors.Is(err, io.ErrUnexpectedEOF) {
		return &BackupError{file, "it is truncated"}
	}
	if errors.Is(err, tar.ErrHeader) || errors.Is(err, tar.ErrFieldTooLong) {
		return &BackupError{file, err.Error()}
	}
	return err
}
