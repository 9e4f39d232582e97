package offline

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"syscall"

	"github.com/lni/dragonboat/v4/raftio"
	pb "github.com/lni/dragonboat/v4/raftpb"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/wire"
	"github.com/boursemq/bourse/replicate/internal/bodystore"
	"github.com/boursemq/bourse/replicate/internal/datadir"
	"github.com/boursemq/bourse/replicate/internal/identity"
	"github.com/boursemq/bourse/replicate/internal/legacy"
	"github.com/boursemq/bourse/replicate/internal/raftlog"
	"github.com/boursemq/bourse/storage"
)

// storedLogs is the part of raftio.ILogDB that reads.
type storedLogs interface {
	ListNodeInfo() ([]raftio.NodeInfo, error)
	GetBootstrapInfo(groupID, replica uint64) (pb.Bootstrap, error)
	GetSnapshot(groupID, replica uint64) (pb.Snapshot, error)
	ReadRaftState(groupID, replica, snapshot uint64) (raftio.RaftState, error)
	IterateEntries(dst []pb.Entry, size, groupID, replica, low, high, limit uint64) ([]pb.Entry, uint64, error)
}

// stoppedDir is the directory of a stopped node, open for reading. It may be the last copy of the data, so nothing in it is written, not
// even a lock file.
type stoppedDir struct {
	DirReport
	real string      // Path without links
	held []io.Closer // closed in reverse order

	record     *identity.Record  // nil if it has none, or a corrupt one
	deployment uint64            // stands for Config.Cluster; 0 if unknown
	founders   map[uint64]string // the members that the metadata group began with; nil if unknown

	logs       storedLogs
	store      *raftlog.Store // the same as logs, or nil if the directory has Dragonboat's Pebble store
	cache      bodystore.Cache
	replicas   []raftio.NodeInfo
	corruptLog bool // a record of the log is corrupt, so some bodies may be unreadable
}

// isCorruption reports whether err means that the data is corrupt. Other errors, such as a missing permission, have a remedy, and skipping
// a directory because of one would lose messages needlessly.
func isCorruption(err error) bool {
	if _, corrupt := errors.AsType[*storage.CorruptError](err); corrupt {
		return true
	}
	return err != nil && !slices.ContainsFunc([]error{
		context.Canceled, context.DeadlineExceeded, fs.ErrPermission, bourse.ErrDirInUse, bourse.ErrForeignDir, storage.ErrLocked,
		storage.ErrForeign, storage.ErrNoDescriptor, storage.ErrDiskFull, storage.ErrFailed, syscall.EMFILE, syscall.ENFILE, syscall.ENOSPC,
	}, func(other error) bool { return errors.Is(err, other) })
}

// note records corruption, once for each file and offset, and returns any other error.
func (d *stoppedDir) note(err error) error {
	if !isCorruption(err) {
		return err
	}
	at, located := errors.AsType[*storage.CorruptError](err)
	if located && slices.ContainsFunc(d.Corruption, func(known error) bool {
		was, ok := errors.AsType[*storage.CorruptError](known)
		return ok && was.File == at.File && (was.Offset == at.Offset || filepath.Ext(at.File) != ".log")
	}) {
		return nil
	}
	d.Corruption = append(d.Corruption, err)
	return nil
}

func (d *stoppedDir) close() {
	for _, c := range slices.Backward(d.held) {
		_ = c.Close() // nothing was written
	}
	d.held = nil
}

// claimedDir keeps the nodes of this process out of a directory.
type claimedDir string

// Close implements io.Closer.
func (c claimedDir) Close() error { datadir.Unclaim(string(c)); return nil }

// open locks the directory and verifies its log. If the log is corrupt or has no data, it sets Unusable. The caller closes d in any case.
func (d *stoppedDir) open(ctx context.Context) error {
	entries, err := os.ReadDir(d.real)
	if err != nil {
		return err
	}
	if !datadir.IsNodeDir(d.real) && !datadir.Exists(d.real, datadir.IdentityFile) {
		foreign := func(e fs.DirEntry) bool { return datadir.CouldBeHost(e.Name()) && e.Name() != datadir.DragonboatLock }
		if slices.ContainsFunc(entries, foreign) {
			return fmt.Errorf("%w: it is not the directory of a node, which has %s or %s; give the path that was its Config.Dir",
				bourse.ErrForeignDir, datadir.LogFolder, datadir.DragonboatFile)
		}
	}
	if !datadir.Claim(d.real) {
		return fmt.Errorf("%w: this process has it open", bourse.ErrDirInUse)
	}
	d.held = append(d.held, claimedDir(d.real))
	if lock, err := datadir.LockForReading(filepath.Join(d.real, datadir.DragonboatLock)); err == nil {
		d.held = append(d.held, lock)
	} else if !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	if err := datadir.CheckLinks(d.real); err != nil {
		return err
	}
	if err := d.readLabels(); err != nil {
		return err
	}
	if err := d.openLogs(); err != nil {
		d.Unusable = errors.New("its log is corrupt")
		return d.note(err)
	}
	if len(d.replicas) == 0 {
		d.Unusable = errors.New("it has no data")
		if aside, _ := fs.Glob(os.DirFS(d.real), datadir.ReplacedFolder+"*"); len(aside) > 0 {
			d.Unusable = fmt.Errorf("it has no data, except earlier data in its folder %s, which can be given as a directory", aside[0])
		}
		return nil
	}
	return d.verify(ctx)
}

// readLabels reads the small files that say whose data this is.
func (d *stoppedDir) readLabels() error {
	required, _ := datadir.ReadFeatures(d.real) // without the file the replay meets the unknown command
	for _, name := range required {
		if !slices.Contains(engine.Features(), engine.Feature(name)) {
			return fmt.Errorf("%w, which has the feature %.100q", datadir.ErrNewerRelease, name)
		}
	}
	if why, err := os.ReadFile(filepath.Join(d.real, datadir.DamagedFile)); err == nil {
		d.Corruption = append(d.Corruption, fmt.Errorf("the node has noted in %s: %s", datadir.DamagedFile, bytes.TrimSpace(why)))
	}
	status, _ := datadir.ReadDragonboatFile(d.real) // datadir.CheckDragonboatFiles has the same error
	d.deployment = status.DeploymentId
	record, found, err := datadir.ReadIdentity(d.real)
	if found && err == nil {
		d.record = &record
		d.Node = record.Node
		d.Cluster = record.Cluster
	}
	if file, _ := datadir.ReadMembers(d.real); file.Table != nil { // a recovery does not need the file
		if names := file.Table.Names(nil); names[file.Node] != "" {
			d.Name = names.Of(file.Node)
		}
	}
	if err := d.note(err); err != nil {
		return err
	}
	return d.note(datadir.CheckDragonboatFiles(d.real))
}

func (d *stoppedDir) openLogs() error {
	folder, _, err := datadir.HostFolders(d.real, "") // it may be of any host
	if err != nil {
		return err
	}
	root := filepath.Join(d.real, folder)
	switch {
	case datadir.HasPebbleStore(d.real) && len(datadir.Deployments(root)) > 0:
		logs, err := legacy.OpenReader(filepath.Join(root, datadir.Deployments(root)[0]))
		if err != nil {
			return err
		}
		d.logs = logs
		d.held = append(d.held, logs)
	case datadir.Exists(d.real, datadir.LogFolder):
		files := newScratchFS()
		d.held = append(d.held, files)
		opts := raftlog.Options{Root: root, Storage: storage.Options{FS: files, SegmentBytes: scratchSegment, CacheBytes: -1}}
		d.store, err = raftlog.Open(filepath.Join(d.real, datadir.LogFolder), opts)
		if err != nil {
			return err
		}
		d.logs = d.store
		d.held = append(d.held, d.store)
		r := wire.NewReader(d.store.Node())
		if r.Len() == 0 && datadir.Exists(d.real, datadir.DragonboatFile) {
			return datadir.MissingLog(d.real)
		}
		d.Node = cmp.Or(d.Node, datadir.DecodeOwner(&r).Node)
	case datadir.Exists(d.real, datadir.DragonboatFile):
		return datadir.MissingLog(d.real)
	default:
		return nil
	}
	d.replicas, err = d.logs.ListNodeInfo()
	if err != nil {
		return err
	}
	for _, id := range d.replicas {
		if b, err := d.logs.GetBootstrapInfo(id.ShardID, id.ReplicaID); id.ShardID == metadataGroup && err == nil && len(b.Addresses) > 0 {
			d.founders = b.Addresses
			d.Node = cmp.Or(d.Node, id.ReplicaID)
		}
	}
	return nil
}

// verify reads all that the log stores. That includes records which no replay needs, since a node would refuse to start if one of them is
// corrupt.
func (d *stoppedDir) verify(ctx context.Context) error {
	if d.store == nil {
		return nil
	}
	for _, err := range d.store.Verify() {
		d.corruptLog = d.corruptLog || err != nil
		if err := ctx.Err(); err != nil {
			return err
		}
		if err := d.note(err); err != nil {
			return err
		}
	}
	return d.note(d.store.VerifySnapshots())
}
