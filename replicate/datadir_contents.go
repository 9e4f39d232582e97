package replicate

import (
	"cmp"
	"errors"
	"fmt"
	"iter"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/internal/wire"
	"github.com/boursemq/bourse/replicate/internal/raftlog"
	"github.com/boursemq/bourse/storage"
)

// contents is what a directory holds.
type contents struct {
	store      *raftlog.Store // nil: the directory has the log store of the library
	self       owner          // node is 0 if the log is empty
	used       bool           // it has a log of this node
	unverified bool           // not all of the log was read
}

// take returns c, and leaves nothing for close.
func (c *contents) take() contents {
	taken := *c
	c.store = nil
	return taken
}

// assign gives an empty log its owner.
func (c *contents) assign(self owner) error {
	c.self = self
	return c.store.SetNode(self.encode())
}

func (c *contents) close() {
	if c.store != nil {
		_ = c.store.Close()
		c.store = nil
	}
}

// openOptions says how openContents opens the directory of a node.
type openOptions struct {
	NodeID uint64
	Log    raftlog.Options // Root is filled in

	// KeepDamaged is Config.KeepDamaged: a directory that was marked as corrupt is opened nevertheless.
	KeepDamaged bool

	// Verify makes openContents read the first 256 MiB of the log to find corruption.
	Verify bool
}

// openContents opens the log of a node, unless the directory has Dragonboat's Pebble store. The caller closes the result, also after an
// error.
func openContents(dir string, o openOptions) (c contents, _ error) {
	why, err := os.ReadFile(filepath.Join(dir, damagedFile))
	if err == nil && (!o.KeepDamaged || string(why) == interrupted) {
		return c, fmt.Errorf("%w: %s", errCorrupt, why)
	}
	if err := checkLibraryFiles(dir); err != nil {
		return c, err
	}
	c.used = hasLibraryStore(dir)
	if c.used {
		return c, nil
	}
	if err := checkLinks(dir); err != nil {
		return c, storeError(err)
	}
	begun := exists(dir, libraryFile)
	if begun && !exists(dir, logFolder) {
		return c, missingLog(dir)
	}
	host, err := os.Hostname()
	if err != nil {
		return c, err
	}
	o.Log.Root = filepath.Join(dir, host)
	dropLoneBallast(dir)
	c.store, err = openLog(dir, o.Log)
	if err != nil {
		return c, storeError(explainRemains(dir, err))
	}
	r := wire.NewReader(c.store.Node())
	switch {
	case r.Len() == 0 && begun:
		return c, missingLog(dir)
	case r.Len() == 0:
		return c, nil
	}
	c.self = decodeOwner(&r)
	c.used = true
	if r.Done() != nil || c.self.node != o.NodeID {
		return c, fmt.Errorf("%w: it belongs to node %d", bourse.ErrForeignDir, c.self.node)
	}
	err = c.store.VerifySnapshots()
	if err == nil && o.Verify {
		c.unverified, err = verify(c.store.Verify(), verifyAtStart, func() bool { return false })
	}
	return c, storeError(err)
}

// openLog opens the log in the directory of a node, and creates both if necessary.
func openLog(dir string, opts raftlog.Options) (*raftlog.Store, error) {
	path := filepath.Join(dir, logFolder)
	if exists(dir) && !exists(path) { // package storage would not pass on every kind of group access
		_ = syncDir(filepath.Dir(dir)) // a process that was killed may have made dir; one that this user cannot list is older
		if err := mkdirAll(path); err != nil {
			return nil, err
		}
	}
	return raftlog.Open(path, opts)
}

// beginLog gives an empty log its owner.
func beginLog(dir string, self owner, opts raftlog.Options) error {
	store, err := openLog(dir, opts)
	if err != nil {
		return err
	}
	return cmp.Or(store.SetNode(self.encode()), store.Close(), syncDir(dir))
}

const (
	verifyAtStart  = 256 << 20 // bytes of the log that are read before the node starts
	minRecordBytes = 256       // what a record counts at least, since reading many small records takes time too
)

// verify reads records until one is corrupt. After each step bytes it goes on only if more returns true. It reports whether records
// are left.
func verify(records iter.Seq2[int, error], step int, more func() bool) (left bool, _ error) {
	read := 0
	for size, err := range records {
		read += max(size, minRecordBytes)
		if err != nil {
			return true, err
		}
		if read >= step {
			read = 0
			if !more() {
				return true, nil
			}
		}
	}
	return false, nil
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
