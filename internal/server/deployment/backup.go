package deployment

import (
	"archive/tar"
	"bufio"
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"log/slog"
	"path/filepath"
	"slices"
	"strings"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/internal/offline/backupfile"
	"github.com/boursemq/bourse/storage"
)

// The backup of a directory with virtual hosts is a tar archive with the backups of its brokers:
//
//	BACKUP            text: "bourse backup of virtual hosts, format 1"
//	root/...          the files of the backup of "/", as storage/backup.go draws them
//	vhosts/NAME/...   the same for each other virtual host, under the name of its directory
//	PARTS             these prefixes in their order, one per line
//
// Functions that know only the backup of one broker refuse the first file. PARTS comes last, so it is missing in an incomplete
// archive.
const (
	headName  = "BACKUP"
	headText  = "bourse backup of virtual hosts, format 1\n"
	rootPart  = "root"
	partsName = "PARTS"

	tarBlockBytes = 512
	// restoringDir holds a restore until it is complete. A broker refuses a directory that has only this.
	restoringDir = "restoring"
	formatFile   = "FORMAT"
	lockFile     = "LOCK"
)

// Backup writes a backup of dir with all its virtual hosts. backupOf writes that of the broker in one directory. Without further virtual
// hosts, the result is the backup of dir itself. Each virtual host is consistent in itself.
func Backup(dir string, w io.Writer, backupOf func(dir string, w io.Writer) error) error {
	others, err := Directories(dir)
	if err != nil {
		return err
	}
	if len(others) == 0 {
		return backupOf(dir, w)
	}
	archive := tar.NewWriter(w)
	if err := addText(archive, headName, headText); err != nil {
		return err
	}
	var parts strings.Builder
	for i, d := range slices.Concat([]Directory{{VHost: "/", Path: dir}}, others) {
		prefix := rootPart
		if i > 0 {
			prefix = vhostsDir + "/" + filepath.Base(d.Path)
		}
		err := pipe(func(w io.Writer) error { return backupOf(d.Path, w) }, func(r io.Reader) error { return addPart(archive, prefix, r) })
		if err != nil {
			return inVHost(d.VHost, err)
		}
		parts.WriteString(prefix + "\n")
	}
	if err := addText(archive, partsName, parts.String()); err != nil {
		return err
	}
	return archive.Close()
}

// Backup writes a backup of all virtual hosts, including those that have data and are no longer in the file.
func (d *Deployment) Backup(ctx context.Context, w io.Writer) error {
	if d.Config().scope.Cluster {
		return d.root.Backup(ctx, w)
	}
	return Backup(d.opts.Broker.Dir, w, func(dir string, w io.Writer) error {
		for _, v := range d.VHosts() {
			if DirOf(d.opts.Broker.Dir, v.Name) == dir {
				return v.Broker.Backup(ctx, w)
			}
		}
		silent := slog.New(slog.DiscardHandler) // what happens to this copy does not happen to the directory
		engine, err := bourse.NewLocalEngine(dir, bourse.LocalOptions{ReadOnly: true, Logger: silent})
		if err != nil {
			return err
		}
		b, err := bourse.NewBroker(ctx, bourse.Options{Engine: engine, ScheduleWait: bourse.MaxDelay, Logger: silent})
		if err != nil {
			return err
		}
		return errors.Join(b.Backup(ctx, w), b.Close())
	})
}

// pipe passes what produce writes to consume, and returns the error of the one that has failed first.
func pipe(produce func(io.Writer) error, consume func(io.Reader) error) error {
	r, w := io.Pipe()
	errs := make(chan error, 2)
	done := make(chan struct{})
	go func() { // ends when r is closed at the latest; awaited below
		defer close(done)
		err := produce(w)
		if err != nil {
			errs <- err
		}
		w.CloseWithError(err)
	}()
	err := consume(r)
	if err == nil {
		_, err = io.Copy(io.Discard, r) // the padding behind an archive
	}
	if err != nil {
		errs <- err
	}
	r.CloseWithError(err)
	<-done
	close(errs)
	return <-errs
}

func addText(archive *tar.Writer, name, text string) error {
	return addFile(archive, name, int64(len(text)), strings.NewReader(text))
}

func addFile(archive *tar.Writer, name string, size int64, content io.Reader) error {
	if err := archive.WriteHeader(&tar.Header{Typeflag: tar.TypeReg, Name: name, Mode: 0o600, Size: size}); err != nil {
		return err
	}
	_, err := io.Copy(archive, content)
	return err
}

// addPart copies the files of a backup, with a prefix.
func addPart(archive *tar.Writer, prefix string, backup io.Reader) error {
	for files := tar.NewReader(backup); ; {
		h, err := files.Next()
		if errors.Is(err, io.EOF) {
			return nil
		}
		if err == nil {
			err = addFile(archive, prefix+"/"+h.Name, h.Size, files)
		}
		if err != nil {
			return err
		}
	}
}

// HasVHosts reports whether a backup has several virtual hosts. It consumes nothing.
func HasVHosts(backup *bufio.Reader) bool {
	start, _ := backup.Peek(tarBlockBytes + len(headText)) // a shorter file has none
	return len(start) > tarBlockBytes && bytes.Equal(start[tarBlockBytes:], []byte(headText))
}

// Restore is bourse.Restore for the output of Backup. A broker can open dir only when all virtual hosts are there. After an error, dir may
// hold a subdirectory "restoring", which the caller can delete.
func Restore(dir string, from io.Reader) error {
	buffered := bufio.NewReader(backupfile.Reader(from))
	if !HasVHosts(buffered) {
		return bourse.Restore(dir, buffered)
	}
	return restoreStaged(dir, func(staging string) error { return restoreParts(staging, tar.NewReader(buffered)) })
}

// restoreStaged lets fill create a data directory below dir, and moves that into place when it is complete.
func restoreStaged(dir string, fill func(staging string) error) error {
	names, err := storage.OS.ReadDir(dir)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	// A server that has refused to start on an empty directory leaves its lock file.
	names = slices.DeleteFunc(names, func(name string) bool { return isVolumeFile(name) || name == lockFile })
	if len(names) > 0 {
		return fmt.Errorf("restore %s: %w: the directory must be empty, but contains %s", dir, fs.ErrExist, names[0])
	}
	staging := filepath.Join(dir, restoringDir)
	if err := fill(staging); err != nil {
		return fmt.Errorf("%w; delete %s before another attempt", err, staging)
	}
	return moveUp(staging, dir)
}

// isVolumeFile reports whether a name is one that an empty volume has.
func isVolumeFile(name string) bool { return name == "lost+found" || strings.HasPrefix(name, ".") }

func corrupt(file, reason string) error {
	return fmt.Errorf("%w: %w", bourse.ErrStorage, &storage.BackupError{File: file, Reason: reason})
}

func nextFile(archive *tar.Reader) (*tar.Header, error) {
	h, err := archive.Next()
	switch {
	case errors.Is(err, io.EOF), errors.Is(err, io.ErrUnexpectedEOF):
		return nil, corrupt("", "it is truncated")
	case errors.Is(err, tar.ErrHeader), errors.Is(err, tar.ErrFieldTooLong):
		return nil, corrupt("", err.Error())
	case err != nil:
		return nil, err
	}
	// A sparse file could fill the disk from a few bytes.
	for key := range h.PAXRecords {
		if strings.HasPrefix(key, "GNU.sparse.") {
			return nil, corrupt(h.Name, "unexpected file")
		}
	}
	if h.Typeflag != tar.TypeReg {
		return nil, corrupt(h.Name, "unexpected file")
	}
	return h, nil
}

// restoreParts restores each part of an archive below dir.
func restoreParts(dir string, archive *tar.Reader) error {
	h, err := nextFile(archive) // the head
	if err == nil {
		h, err = nextFile(archive)
	}
	var parts strings.Builder
	for err == nil && h.Name != partsName {
		prefix := h.Name[:max(0, strings.LastIndexByte(h.Name, '/'))]
		name, isOther := strings.CutPrefix(prefix, vhostsDir+"/")
		first, to := parts.Len() == 0, dir
		if first && prefix != rootPart || !first && !(isOther && validDirName.MatchString(name)) {
			return corrupt(h.Name, "unexpected file")
		}
		if isOther {
			to = filepath.Join(dir, vhostsDir, name)
		}
		err = pipe(func(w io.Writer) (err error) {
			h, err = copyPart(w, archive, h, prefix+"/")
			return err
		}, func(r io.Reader) error { return bourse.Restore(to, r) })
		parts.WriteString(prefix + "\n")
	}
	if err != nil {
		return err
	}
	listed, _ := io.ReadAll(io.LimitReader(archive, int64(parts.Len())+1)) // after an error it is too short
	if parts.Len() == 0 || string(listed) != parts.String() {
		return corrupt(partsName, "it does not match the virtual hosts in the archive")
	}
	return nil
}

// copyPart writes h and the following files with the same prefix as an archive of their own, and returns the header behind them.
func copyPart(w io.Writer, from *tar.Reader, h *tar.Header, prefix string) (_ *tar.Header, err error) {
	to := tar.NewWriter(w)
	for strings.HasPrefix(h.Name, prefix) {
		if err := addFile(to, h.Name[len(prefix):], h.Size, from); errors.Is(err, io.ErrUnexpectedEOF) {
			return nil, corrupt(h.Name, "it is truncated")
		} else if err != nil {
			return nil, err
		}
		h, err = nextFile(from)
		if err != nil {
			return nil, err
		}
	}
	return h, to.Close()
}

// moveUp moves the content of staging into dir. FORMAT, without which dir is no broker's, follows when all else is durable there.
func moveUp(staging, dir string) error {
	files := storage.OS
	// It must not replace the lock file of dir, which a starting server may hold.
	if err := files.Remove(filepath.Join(staging, lockFile)); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	names, err := files.ReadDir(staging)
	if err != nil {
		return err
	}
	for _, step := range [][]string{slices.DeleteFunc(names, func(name string) bool { return name == formatFile }), {formatFile}} {
		for _, name := range step {
			if err := files.Rename(filepath.Join(staging, name), filepath.Join(dir, name)); err != nil {
				return err
			}
		}
		if err := files.SyncDir(dir); err != nil {
			return err
		}
	}
	return files.Remove(staging)
}
