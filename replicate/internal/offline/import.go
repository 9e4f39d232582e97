package offline

import (
	"bufio"
	"cmp"
	"context"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/internal/offline/backupfile"
	"github.com/boursemq/bourse/internal/offline/export"
	"github.com/boursemq/bourse/internal/topology"
	"github.com/boursemq/bourse/replicate/internal/datadir"
	"github.com/boursemq/bourse/replicate/internal/placement"
	"github.com/boursemq/bourse/replicate/internal/randid"
	"github.com/boursemq/bourse/replicate/internal/shortage"
	"github.com/boursemq/bourse/storage"
)

// Import and Restore take these steps. Each is durable before the next begins.
//
//  1. Create IMPORTING in Config.Dir. Start refuses a directory with that file.
//  2. Delete what an earlier call has left, and write the data of the node (importgroups.go).
//  3. Import only: retire the source (importsource.go), with a note of what IMPORTING says.
//  4. Rename IMPORTING to IMPORTED.
//
// So there is no moment at which both the source and the node can run. If a call finds that the source was retired with the id in
// IMPORTING, only step 4 is left. Any other call starts over, since the source may have run in between.
const (
	importedFile   = datadir.ImportedFile
	importLock     = "import+lock" // Dragonboat needs LOCK for itself
	UnpackedFolder = "import+backup"
)

// ErrNothingToImport is exported by package replicate as ErrNothingToImport.
var ErrNothingToImport = errors.New("there is nothing to import")

// Target describes the only node of the new cluster that an import, a restore or a recovery creates.
type Target struct {
	Dir         string // without symbolic links
	ClusterName string
	NodeID      uint64
	Address     string            // by which Dragonboat knows the node
	Groups      topology.Grouping // over which Raft groups the queues are spread
	MinFreeDisk int64
	Logger      *slog.Logger
	Origin      *datadir.Origin // nil with Config.Members

	// The rest is for tests, and may be zero.
	SegmentBytes int                             // of the node's log
	FreeSpace    func(dir string) (int64, error) // replaces the operating system's answer
	Reached      func(step string)               // is called between the steps
}

// importer is one import or restore.
type importer struct {
	ctx  context.Context
	to   Target
	host string // the name of this machine

	abandoned bool // an attempt has failed, and has deleted what it wrote
}

func newImporter(ctx context.Context, to Target) (*importer, error) {
	if to.FreeSpace == nil {
		to.FreeSpace = storage.OS.Free
	}
	if to.Reached == nil {
		to.Reached = func(string) {}
	}
	host, err := os.Hostname()
	return &importer{ctx: ctx, to: to, host: host}, datadir.StoreError(err)
}

// Import fills a directory from that of a single process, as replicate.Import describes.
func Import(ctx context.Context, to Target, dir string) error {
	im, err := newImporter(ctx, to)
	if err != nil {
		return err
	}
	if done, err := im.hasRestoreID(func(u *UsedID) string { return u.CompareDir(dir) }); done || err != nil {
		return err
	}
	return im.importDir(dir)
}

// Restore fills a directory from a backup, as replicate.Restore describes.
func Restore(ctx context.Context, to Target, from io.Reader) error {
	im, err := newImporter(ctx, to)
	if err != nil {
		return err
	}
	from = backupfile.Reader(from) // the id of a backup does not depend on its compression
	if done, err := im.hasRestoreID(func(u *UsedID) string { return u.CompareArchive(ctx, from) }); done || err != nil {
		return err
	}
	return im.restore(from)
}

func (im *importer) path(name string) string { return filepath.Join(im.to.Dir, name) }

func (im *importer) importDir(dir string) error {
	if dir == "" {
		return &bourse.InvalidError{Field: "dir", Reason: "is empty"}
	}
	if datadir.Exists(im.path(importedFile)) && im.restoreID() == "" {
		if _, retired := retiredFor(dir); !retired && datadir.BrokerFile(dir) != "" {
			return fmt.Errorf("%w: Config.Dir was filled by an earlier import, and lacks the data of this directory. If you have rolled "+
				"that import back, empty Config.Dir to import again", bourse.ErrForeignDir)
		}
		return nil
	}
	lock, err := lockSource(dir)
	if err != nil {
		return err
	}
	defer func() { _ = lock.Close() }()
	note, retired := retiredFor(dir)
	if begun, _ := os.ReadFile(im.path(datadir.ImportingFile)); retired && (len(begun) == 0 || !strings.HasPrefix(note, string(begun))) {
		return fmt.Errorf("%w: another directory has imported it. Start this node without data to join that cluster, or see the file %s",
			ErrNothingToImport, filepath.Join(dir, importedFile))
	}
	return im.locked(func() error {
		if retired {
			return datadir.SyncDir(dir) // a process that was killed may not have got that far
		}
		id := fmt.Sprintf("import %016x\n", randid.New())
		if err := im.attempt(id, func() error { return suggestRepair(im.fill(dir), dir) }); err != nil {
			return err
		}
		return datadir.StoreError(im.retire(dir, id))
	})
}

func (im *importer) restore(from io.Reader) error {
	buffered := bufio.NewReader(from)
	archive := &summingReader{ctx: im.ctx, from: buffered}
	if done, err := os.ReadFile(im.path(importedFile)); err == nil && im.restoreID() == "" {
		id, err := archive.finish()
		if err == nil && id != string(done) {
			err = fmt.Errorf("%w: it was filled from another source; empty it, or set Dir to an empty directory", bourse.ErrForeignDir)
		}
		return err
	}
	return im.locked(func() error {
		return im.attempt("", func() error {
			unpacked := im.path(UnpackedFolder)
			if err := datadir.MkdirAll(unpacked); err != nil {
				return importError(err)
			}
			im.keepGroupsOf(buffered)
			if err := bourse.Restore(unpacked, archive); err != nil {
				return cmp.Or(im.ctx.Err(), err)
			}
			id, err := archive.finish()
			if err != nil {
				return err
			}
			im.to.Reached("unpacked")
			if err := im.fill(unpacked); err != nil {
				return err
			}
			if err := os.RemoveAll(unpacked); err != nil {
				return importError(err)
			}
			return importError(im.mark(id))
		})
	})
}

// keepGroupsOf raises a default number of Raft groups to that of the backup. Queues never move, so with fewer groups they might not spread
// over as many nodes as before.
func (im *importer) keepGroupsOf(backup *bufio.Reader) {
	if !im.to.Groups.PerNode {
		return
	}
	groups, known := export.PeekGroups(backup)
	if !known {
		groups = placement.DefaultGroups(1)
	}
	im.to.Groups.MaxGroups = min(max(im.to.Groups.MaxGroups, groups), topology.MaxGroups)
}

// locked calls fill while nothing else uses Config.Dir, and takes step 4 if that succeeds.
func (im *importer) locked(fill func() error) error {
	dir := im.to.Dir
	if err := im.ctx.Err(); err != nil {
		return err
	}
	aside, err := im.setOtherDataAside()
	if err != nil {
		return err
	}
	if err := im.refuseOtherData(); err != nil { // before anything is created
		return err
	}
	if !datadir.Claim(dir) {
		return bourse.ErrDirInUse
	}
	defer datadir.Unclaim(dir)
	if err := datadir.CheckLinks(dir); err != nil {
		return importError(err)
	}
	if err := datadir.MkdirNode(dir); err != nil {
		return importError(err)
	}
	_ = datadir.SyncDir(filepath.Dir(dir)) // as in datadir.OpenLog
	lock, err := im.lock()
	if err != nil {
		return importError(err)
	}
	defer func() { _ = lock.Close() }()
	if err := im.refuseOtherData(); err != nil { // another process may have been faster
		return err
	}
	if err := fill(); err != nil {
		return im.bringBack(aside, err)
	}
	im.to.Reached("committing")
	return importError(datadir.Rename(im.path(datadir.ImportingFile), im.path(importedFile)))
}

// lock keeps other calls of this package out of Config.Dir.
func (im *importer) lock() (io.Closer, error) {
	return datadir.InDir(im.path(importLock), func(root storage.Root) (io.Closer, error) { return root.Lock(im.path(importLock)) })
}

func (im *importer) refuseOtherData() error {
	dir := im.to.Dir
	folder, _, err := datadir.HostFolders(dir, im.host)
	used := datadir.IsNodeDir(dir) || datadir.Exists(dir, datadir.IdentityFile) || folder != "" && datadir.HasFiles(im.path(folder))
	if err == nil && used && !datadir.Exists(dir, datadir.ImportingFile) {
		return fmt.Errorf("%w: Config.Dir already holds the data of a node; set Dir to an empty directory, or empty it if that data is "+
			"not needed", bourse.ErrForeignDir)
	}
	return err
}

// attempt takes steps 1 and 2. After an error it gives the disk space back, but leaves IMPORTING: a node must not start empty here.
func (im *importer) attempt(id string, fill func() error) error {
	if err := im.mark(id); err != nil {
		return importError(err)
	}
	im.to.Reached("begun")
	if err := im.clear(); err != nil {
		return importError(err)
	}
	err := fill()
	if err != nil {
		im.abandoned = im.clear() == nil // the next call reports an error
	}
	return err
}

// mark replaces IMPORTING atomically, so that the file is never missing.
func (im *importer) mark(id string) error {
	return datadir.ReplaceFile(im.path(datadir.ImportingFile), []byte(id))
}

// clear deletes what step 2 writes.
func (im *importer) clear() error {
	folder, empty, err := datadir.HostFolders(im.to.Dir, im.host)
	ours := append(empty, folder, UnpackedFolder, datadir.LogFolder, datadir.DragonboatFile, datadir.IdentityFile, datadir.AddressesFile,
		datadir.FeaturesFile, datadir.OriginFile)
	entries, unlisted := os.ReadDir(im.to.Dir)
	for _, e := range entries {
		name := strings.TrimSuffix(e.Name(), ".tmp")
		if err == nil && name != "" && (slices.Contains(ours, name) || strings.HasPrefix(name, "NODEHOST.")) {
			err = os.RemoveAll(im.path(e.Name()))
		}
	}
	if err := cmp.Or(err, unlisted); err != nil {
		return err
	}
	return datadir.SyncDir(im.to.Dir)
}

// importError is like datadir.StoreError, but also recognizes a full disk.
func importError(err error) error {
	if shortage.OfSpace(err) || errors.Is(err, storage.ErrDiskFull) {
		return fmt.Errorf("%w: %w; make room, and call again", bourse.ErrDiskFull, err)
	}
	return datadir.StoreError(err)
}

// summingReader identifies an archive by its length and checksum, and stops when its context ends.
type summingReader struct {
	ctx  context.Context
	from io.Reader
	size int64
	sum  uint32
}

func (r *summingReader) Read(p []byte) (int, error) {
	if err := r.ctx.Err(); err != nil {
		return 0, err
	}
	n, err := r.from.Read(p)
	r.size += int64(n)
	r.sum = crc32.Update(r.sum, castagnoli, p[:n])
	return n, err
}

// finish reads the rest, and returns the line for IMPORTED.
func (r *summingReader) finish() (string, error) {
	if _, err := io.Copy(io.Discard, r); err != nil {
		return "", cmp.Or(r.ctx.Err(), datadir.StoreError(err))
	}
	return fmt.Sprintf("backup of %d bytes with CRC-32C %08x\n", r.size, r.sum), nil
}

var castagnoli = crc32.MakeTable(crc32.Castagnoli)
