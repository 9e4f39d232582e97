package datadir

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
	"github.com/boursemq/bourse/replicate/internal/shortage"
	"github.com/boursemq/bourse/storage"
)

// Contents is the open log of a directory, and what opening it has revealed.
type Contents struct {
	Store      *raftlog.Store // nil if the directory has Dragonboat's Pebble store
	Owner      Owner          // Node is 0 if the log is empty
	Used       bool           // it has a log of this node
	Unverified bool           // not all of the log was read
}

// Take passes the log on to the caller: it returns a copy of c, after which c.Close does nothing.
func (c *Contents) Take() Contents {
	taken := *c
	c.Store = nil
	return taken
}

// Assign gives an empty log its owner.
func (c *Contents) Assign(self Owner) error {
	c.Owner = self
	return c.Store.SetNode(self.Encode())
}

// Close closes the log, unless Take has passed it on.
func (c *Contents) Close() {
	if c.Store != nil {
		_ = c.Store.Close()
		c.Store = nil
	}
}

// OpenOptions says how Open opens the directory of a node.
type OpenOptions struct {
	NodeID uint64
	Log    raftlog.Options // Root is filled in

	// KeepDamaged is Config.KeepDamaged: a directory that was marked as corrupt is opened nevertheless.
	KeepDamaged bool

	// Verify makes Open read the first 256 MiB of the log to find corruption.
	Verify bool

	// DeferCorruption makes Open succeed if the replicas can start despite the corruption that Verify finds. The log then counts as
	// Unverified, so that the caller finds the corruption again.
	DeferCorruption bool
}

// Open opens the log of a node, unless the directory has Dragonboat's Pebble store. The caller closes the result, also after an
// error.
func Open(dir string, o OpenOptions) (c Contents, _ error) {
	why, err := os.ReadFile(filepath.Join(dir, DamagedFile))
	if err == nil && (!o.KeepDamaged || string(why) == InterruptedNote) {
		return c, fmt.Errorf("%w: %s", ErrCorrupt, why)
	}
	if shortage.Is(err) { // the file may exist
		return c, StoreError(err)
	}
	if err := CheckDragonboatFiles(dir); err != nil {
		return c, err
	}
	c.Used = HasPebbleStore(dir)
	if c.Used {
		return c, nil
	}
	if err := CheckLinks(dir); err != nil {
		return c, StoreError(err)
	}
	begun := Exists(dir, DragonboatFile)
	if begun && !Exists(dir, LogFolder) {
		return c, MissingLog(dir)
	}
	host, err := os.Hostname()
	if err != nil {
		return c, err
	}
	o.Log.Root = filepath.Join(dir, host)
	dropLoneBallast(dir)
	c.Store, err = OpenLog(dir, o.Log)
	if err != nil {
		return c, StoreError(explainRemains(dir, err))
	}
	r := wire.NewReader(c.Store.Node())
	switch {
	case r.Len() == 0 && begun:
		return c, MissingLog(dir)
	case r.Len() == 0:
		return c, nil
	}
	c.Owner = DecodeOwner(&r)
	c.Used = true
	if r.Done() != nil || c.Owner.Node != o.NodeID {
		return c, fmt.Errorf("%w: it belongs to node %d", bourse.ErrForeignDir, c.Owner.Node)
	}
	err = c.Store.VerifySnapshots()
	if err == nil && o.Verify {
		c.Unverified, err = Verify(c.Store.Verify(), verifyAtStart, func() bool { return false })
		if o.DeferCorruption && errors.Is(StoreError(err), ErrCorrupt) {
			err = c.Store.VerifyReplayed()
		}
	}
	return c, StoreError(err)
}

// OpenLog opens the log in the directory of a node, and creates both if necessary.
func OpenLog(dir string, opts raftlog.Options) (*raftlog.Store, error) {
	path := filepath.Join(dir, LogFolder)
	if Exists(dir) && !Exists(path) { // package storage would not pass on every kind of group access
		// A process that was killed may have created dir without an fsync. A parent that this user cannot open is no such case, so the
		// error is ignored.
		_ = SyncDir(filepath.Dir(dir))
		if err := MkdirAll(path); err != nil {
			return nil, err
		}
	}
	return raftlog.Open(path, opts)
}

// BeginLog gives an empty log its owner.
func BeginLog(dir string, self Owner, opts raftlog.Options) error {
	store, err := OpenLog(dir, opts)
	if err != nil {
		return err
	}
	if err := cmp.Or(store.SetNode(self.Encode()), store.Close()); err != nil {
		return err
	}
	return SyncDir(dir)
}

const (
	verifyAtStart  = 256 << 20 // bytes of the log that are read before the node starts
	minRecordBytes = 256       // what a record counts at least, since reading many small records takes time too
)

// Verify reads records until it finds a corrupt one. Each time it has read step bytes, it continues only if more returns true. It reports
// whether unread records are left.
func Verify(records iter.Seq2[int, error], step int, more func() bool) (left bool, _ error) {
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
	if !Exists(dir, LogFolder, LogFormatFile) {
		_ = disk.Remove(filepath.Join(dir, LogFolder, ballastFile)) // if it stays, the log counts as corrupt
	}
}

// explainRemains turns the refusal of a log folder without FORMAT into a corruption error, so that the node rejoins. A rejoin moves the
// folder aside, so this applies only if the folder holds nothing but files of a log.
func explainRemains(dir string, refusal error) error {
	log := filepath.Join(dir, LogFolder)
	entries, err := os.ReadDir(log)
	if err != nil || !errors.Is(refusal, storage.ErrForeign) || Exists(log, LogFormatFile) {
		return refusal
	}
	for _, e := range entries {
		if !isLogFile(e.Name()) {
			return fmt.Errorf("%w: %s has no file %s, and %q in it is not part of a node's data; move that elsewhere, and start the "+
				"node again", storage.ErrForeign, log, LogFormatFile, e.Name())
		}
	}
	return &storage.CorruptError{File: filepath.Join(log, LogFormatFile), Wanted: "the format of the log", Found: "no such file"}
}

func isLogFile(name string) bool {
	name = strings.TrimSuffix(name, ".tmp")
	return isNumberedFile(name) || strings.HasPrefix(name, ".bourse-new-") ||
		slices.Contains([]string{LogFormatFile, LogLockFile, ballastFile, "reserve"}, name)
}
