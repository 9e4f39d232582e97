package storage

import (
	"archive/tar"
	"bytes"
	"crypto/sha256"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"path/filepath"
	"slices"
	"strings"

	"github.com/boursemq/bourse/internal/offline/backupfile"
)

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

// Restore creates a log in dir from a backup, which may be gzipped. dir must be empty (see ErrForeign) or not exist. When Restore returns
// nil, the log is durable. After an error or a crash, Open rejects dir, and so does Restore unless dir is empty. See also Log.Restored.
//
// It returns a *BackupError, ErrForeign for a newer format or another compression, fs.ErrExist if dir is not empty, ErrDiskFull, or an I/O
// error.
func Restore(files FS, dir string, from io.Reader) error {
	if files == nil {
		files = OS
	}
	r := &restorer{outer: files, fs: unrooted{files}, dir: dir}
	err := r.run(from)
	if err != nil && r.began {
		r.clear()
	}
	_ = r.fs.Close() // All files in the directory are already closed.
	if err != nil {
		return fmt.Errorf("restore %s: %w", dir, asFull(err))
	}
	return nil
}

// restorer is the state of one call of Restore.
type restorer struct {
	outer FS // for everything outside dir
	fs    Root
	dir   string
	began bool
	made  []string
	sums  bytes.Buffer
}

// isSparse reports whether an archive entry states a file's length without holding its content. With such an entry, a few bytes could fill
// a disk.
func isSparse(h *tar.Header) bool {
	for name := range h.PAXRecords {
		if strings.HasPrefix(name, "GNU.sparse.") {
			return true
		}
	}
	return false
}

func (r *restorer) path(name string) string { return filepath.Join(r.dir, name) }

// run writes the files under their names. FORMAT, without which the directory is not a log, follows only when all other files are durable
// and verified. RESTORING exists from before the first file until after FORMAT, so that the files left by a crash are not mistaken for a
// new log.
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
	t := tar.NewReader(backupfile.Reader(from))
	if err := r.readHeader(t); err != nil {
		return err
	}
	if err := syncName(r.outer, r.dir); err != nil { // The directory's own name must be durable before FORMAT exists.
		return err
	}
	r.began = true
	if err := r.write(restoringName, func(io.Writer) error { return nil }); err != nil {
		return err
	}
	if err := r.fs.SyncDir(r.dir); err != nil {
		return err
	}
	if err := r.unpack(t); err != nil {
		return err
	}
	if err := r.markRestored(); err != nil {
		return err
	}
	if err := r.fs.SyncDir(r.dir); err != nil {
		return err
	}
	temp := formatName + tempSuffix
	if err := r.write(temp, writing([]byte(formatText))); err != nil {
		return err
	}
	if err := r.fs.Rename(r.path(temp), r.path(formatName)); err != nil {
		return err
	}
	r.made = append(r.made, formatName)
	if err := r.fs.SyncDir(r.dir); err != nil {
		return err
	}
	r.began = false // From here on dir is a log, and an error must not remove it.
	if err := r.fs.Remove(r.path(restoringName)); err != nil {
		return err
	}
	return r.fs.SyncDir(r.dir)
}

// readHeader reads the first file of a backup, and checks its format.
func (r *restorer) readHeader(t *tar.Reader) error {
	text, err := r.text(t, backupName, 64)
	if err != nil {
		return err
	}
	if text != backupText {
		return fmt.Errorf("%w: the backup has format %q, this release reads %q", ErrForeign, text, backupText)
	}
	return nil
}

// unpack writes the segments and the checkpoint that follow the header, and verifies the rest of the backup.
func (r *restorer) unpack(t *tar.Reader) error {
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
	return nil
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

// sum adds a line to the expected content of SUMS. Writing to a buffer cannot fail.
func (r *restorer) sum(sum []byte, name string) { _, _ = fmt.Fprintf(&r.sums, "%x  %s\n", sum, name) }

// write creates a file and fsyncs it. Its name is durable only after SyncDir.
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

// asBackupError returns a *BackupError if err means that the archive is corrupt. It returns errors of the underlying reader unchanged.
func asBackupError(file string, err error) error {
	if errors.Is(err, io.EOF) || errors.Is(err, io.ErrUnexpectedEOF) {
		return &BackupError{file, "it is truncated"}
	}
	if _, ok := errors.AsType[*backupfile.CompressionError](err); ok {
		return fmt.Errorf("%w: %w", ErrForeign, err)
	}
	if errors.Is(err, tar.ErrHeader) || errors.Is(err, tar.ErrFieldTooLong) {
		return &BackupError{file, err.Error()}
	}
	return err
}
