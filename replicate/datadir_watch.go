package replicate

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/boursemq/bourse/storage"
)

// Writes and fsyncs to a deleted file succeed. A node whose directory was deleted or replaced would go on confirming messages of which it
// has no copy, so it checks that its open files are still the ones in Dir.

// Files that package storage keeps in logFolder.
const (
	logFormatFile = "FORMAT"
	logLockFile   = "LOCK"
	segmentSuffix = ".log"
)

// dirWatch remembers which files a node has open. Only watchRoster uses it.
type dirWatch struct {
	open    map[string]fs.FileInfo // by path
	segment string                 // the path of any segment of the log
}

// check returns an error if a file that the node needs is gone. Other errors of the file system prove nothing, and are ignored.
func (d *dirWatch) check(n *Node) error {
	dir, log := n.cfg.Dir, filepath.Join(n.cfg.Dir, logFolder)
	open, overwritten := n.transport.roster.inspectFile()
	onDisk := n.entry.log.Storage.FS == nil // tests of power cuts keep the log in a file system of their own
	hasLog := onDisk && (n.entry.blank.store != nil || n.running() && n.store != nil)
	var gone string
	switch {
	case open && (overwritten || d.replaced(filepath.Join(dir, identityFile))):
		gone = identityFile
	case hasLog && (!exists(log, logFormatFile) || d.replaced(filepath.Join(log, logLockFile)) || !d.hasSegment(log)):
		gone = "the log in " + logFolder
	default:
		return nil
	}
	return fmt.Errorf("replicate: %s of node %d in %s was deleted, moved or replaced while the node ran. The process ends once, since "+
		"its writes are no longer durable. Start it again: if data is missing, the node then rejoins by itself", gone, n.cfg.NodeID, dir)
}

// checkIfDue is check for a caller that wakes with each hello. Once both open files are known, a check at each tick is enough.
func (d *dirWatch) checkIfDue(n *Node, tick bool) error {
	if !tick && len(d.open) == 2 {
		return nil
	}
	return d.check(n)
}

// replaced reports whether path no longer leads to the file that it led to at the first call. The node must hold that file open, or a new
// file could have its inode number.
func (d *dirWatch) replaced(path string) bool {
	now, err := os.Stat(path)
	if err != nil {
		return errors.Is(err, fs.ErrNotExist)
	}
	if first := d.open[path]; first != nil {
		return !os.SameFile(first, now)
	}
	if d.open == nil {
		d.open = map[string]fs.FileInfo{}
	}
	d.open[path] = now
	return false
}

// hasSegment is false after a cleanup job has deleted all files *.log. It lists the folder only when the last segment it found is gone.
func (d *dirWatch) hasSegment(log string) bool {
	if d.segment != "" && exists(d.segment) {
		return true
	}
	entries, err := os.ReadDir(log)
	for _, e := range slices.Backward(entries) {
		if strings.HasSuffix(e.Name(), segmentSuffix) {
			d.segment = filepath.Join(log, e.Name())
			return true
		}
	}
	return err != nil
}

// inspectFile reports whether IDENTITY is open, and whether another program has overwritten it.
func (r *roster) inspectFile() (open, overwritten bool) {
	r.storing.Lock()
	defer r.storing.Unlock()
	return r.file.file != nil, r.file.overwritten()
}

// dropLoneBallast removes a ballast that has outlived its log. A running node creates it again while its directory is being emptied.
func dropLoneBallast(dir string) {
	if !exists(dir, logFolder, logFormatFile) {
		_ = os.Remove(filepath.Join(dir, logFolder, ballastFile)) // if it stays, the log counts as corrupt
	}
}

// explainRemains makes the refusal of a log folder without FORMAT a corruption, so that the node rejoins. That moves the folder, so it must
// hold only files of a log.
func explainRemains(dir string, refusal error) error {
	log := filepath.Join(dir, logFolder)
	entries, err := os.ReadDir(log)
	if err != nil || !errors.Is(refusal, storage.ErrForeign) || exists(log, logFormatFile) {
		return refusal
	}
	for _, e := range entries {
		if !isLogFile(e.Name()) {
			return fmt.Errorf("%w: %s has no file %s, and %q in it is not part of a node's data; move that elsewhere, and start the "+
				"node again", storage.ErrForeign, log, logFormatFile, e.Name())
		}
	}
	return &storage.CorruptError{File: filepath.Join(log, logFormatFile), Wanted: "the format of the log", Found: "no such file"}
}

func isLogFile(name string) bool {
	name = strings.TrimSuffix(name, ".tmp")
	return isNumberedFile(name) || strings.HasPrefix(name, ".bourse-new-") ||
		slices.Contains([]string{logFormatFile, logLockFile, ballastFile, "reserve"}, name)
}

// lostIdentity returns ErrDamaged for a directory that has data and no IDENTITY, unless an earlier release may have written it. Such a
// release writes no FEATURES either. A cluster of one has no use for the file.
func (n *Node) lostIdentity() error {
	dir := n.cfg.Dir
	if !exists(dir, featuresFile) || len(n.members()) == 1 || n.cfg.KeepDamaged {
		return nil
	}
	path := filepath.Join(dir, identityFile)
	return storeError(&storage.CorruptError{File: path, Wanted: "the identity of the node", Found: "no such file"})
}
