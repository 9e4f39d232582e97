package replicate

import (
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
	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/storage"
)

// Import and Restore take these steps. Each is durable before the next begins.
//
//  1. Create IMPORTING in Config.Dir. Start refuses a directory with that file.
//  2. Delete what an earlier call has left, and write the data of the node (importfill.go).
//  3. Import only: retire the source (importsource.go), with a note of what IMPORTING says.
//  4. Rename IMPORTING to IMPORTED.
//
// So there is no moment at which both the source and the node can run. A call that finds the source retired for this IMPORTING only has
// step 4 left. Any other call starts over, since the source may have run in between.
const (
	importedFile   = "IMPORTED"    // one line that identifies the import or the archive
	importLock     = "import+lock" // the Raft library needs LOCK for itself
	unpackedFolder = "import+backup"
)

// errNothingToImport is exported by package replicate as ErrNothingToImport.
var errNothingToImport = errors.New("there is nothing to import")

// importTarget describes the only node of the new cluster that an import, a restore or a recovery creates.
type importTarget struct {
	Dir         string // without symbolic links
	ClusterName string
	NodeID      uint64
	Address     string // by which Dragonboat knows the node
	Groups      int    // how many Raft groups the queues are spread over
	MinFreeDisk int64
	Logger      *slog.Logger

	// The rest is for tests, and may be zero.
	SegmentBytes int                             // of the node's log
	FreeSpace    func(dir string) (int64, error) // replaces the operating system's answer
	Reached      func(step string)               // is called between the steps
}

// importer is one import or restore.
type importer struct {
	ctx  context.Context
	to   importTarget
	host string // the name of this machine
}

func newImporter(ctx context.Context, to importTarget) (*importer, error) {
	if to.FreeSpace == nil {
		to.FreeSpace = storage.OS.Free
	}
	if to.Reached == nil {
		to.Reached = func(string) {}
	}
	host, err := os.Hostname()
	return &importer{ctx: ctx, to: to, host: host}, storeError(err)
}

// importInto fills a directory from that of a single process, as replicate.Import describes.
func importInto(ctx context.Context, to importTarget, dir string) error {
	im, err := newImporter(ctx, to)
	if err != nil {
		return err
	}
	return im.importDir(dir)
}

// restoreInto fills a directory from a backup, as replicate.Restore describes.
func restoreInto(ctx context.Context, to importTarget, from io.Reader) error {
	im, err := newImporter(ctx, to)
	if err != nil {
		return err
	}
	return im.restore(from)
}

func (im *importer) path(name string) string { return filepath.Join(im.to.Dir, name) }

func (im *importer) importDir(dir string) error {
	if dir == "" {
		return &bourse.InvalidError{Field: "dir", Reason: "is empty"}
	}
	if same(dir, im.to.Dir) {
		return engine.Invalid("Config.Dir", "is the directory to import; give the node a directory of its own")
	}
	if exists(im.path(importedFile)) {
		if _, retired := retiredFor(dir); !retired && brokerFile(dir) != "" {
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
	if begun, _ := os.ReadFile(im.path(importingFile)); retired && (len(begun) == 0 || !strings.HasPrefix(note, string(begun))) {
		return fmt.Errorf("%w: another directory has imported it. Start this node without data to join that cluster, or see the file %s",
			errNothingToImport, filepath.Join(dir, importedFile))
	}
	return im.locked(func() error {
		if retired {
			return syncDir(dir) // a process that was killed may not have got that far
		}
		id := fmt.Sprintf("import %016x\n", newStreamID())
		if err := im.attempt(id, func() error { return suggestRepair(im.fill(dir), dir) }); err != nil {
			return err
		}
		return storeError(im.retire(dir, id))
	})
}

func (im *importer) restore(from io.Reader) error {
	archive := &summingReader{ctx: im.ctx, from: from}
	if done, err := os.ReadFile(im.path(importedFile)); err == nil {
		id, err := archive.finish()
		if err == nil && id != string(done) {
			err = fmt.Errorf("%w: it was filled from another source; empty it, or set Dir to an empty directory", bourse.ErrForeignDir)
		}
		return err
	}
	return im.locked(func() error {
		return im.attempt("", func() error {
			unpacked := im.path(unpackedFolder)
			if err := mkdirAll(unpacked); err != nil {
				return importError(err)
			}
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
			return importError(cmp.Or(os.RemoveAll(unpacked), im.mark(id)))
		})
	})
}

// locked calls fill while nothing else uses Config.Dir, and takes step 4 if that succeeds.
func (im *importer) locked(fill func() error) error {
	dir := im.to.Dir
	if err := cmp.Or(im.ctx.Err(), im.refuseOtherData()); err != nil { // before anything is created
		return err
	}
	if !claimDir(dir) {
		return bourse.ErrDirInUse
	}
	defer unclaimDir(dir)
	if err := cmp.Or(checkLinks(dir), mkdirNode(dir)); err != nil {
		return importError(err)
	}
	_ = syncDir(filepath.Dir(dir)) // as in openLog
	lock, err := inDir(im.path(importLock), func(root storage.Root) (io.Closer, error) { return root.Lock(im.path(importLock)) })
	if err != nil {
		return importError(err)
	}
	defer func() { _ = lock.Close() }()
	if err := im.refuseOtherData(); err != nil { // another process may have been faster
		return err
	}
	if err := fill(); err != nil {
		return err
	}
	im.to.Reached("committing")
	return importError(cmp.Or(os.Rename(im.path(importingFile), im.path(importedFile)), syncDir(dir)))
}

func (im *importer) refuseOtherData() error {
	dir := im.to.Dir
	folder, _, err := hostFolders(dir, im.host)
	used := isNodeDir(dir) || exists(dir, identityFile) || folder != "" && hasFiles(im.path(folder))
	if err == nil && used && !exists(dir, importingFile) {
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
		_ = im.clear() // the next call reports it
	}
	return err
}

// mark replaces IMPORTING atomically, so that the file is never missing.
func (im *importer) mark(id string) error { return replaceFile(im.path(importingFile), []byte(id)) }

// clear deletes what step 2 writes.
func (im *importer) clear() error {
	folder, empty, err := hostFolders(im.to.Dir, im.host)
	ours := append(empty, folder, unpackedFolder, logFolder, libraryFile, identityFile, addressFile, featuresFile)
	entries, unlisted := os.ReadDir(im.to.Dir)
	for _, e := range entries {
		name := strings.TrimSuffix(e.Name(), ".tmp")
		if err == nil && name != "" && (slices.Contains(ours, name) || strings.HasPrefix(name, "NODEHOST.")) {
			err = os.RemoveAll(im.path(e.Name()))
		}
	}
	return cmp.Or(err, unlisted, syncDir(im.to.Dir))
}

// importError is storeError, and knows a full disk.
func importError(err error) error {
	if noSpace(err) || errors.Is(err, storage.ErrDiskFull) {
		return fmt.Errorf("%w: %w; make room, and call again", bourse.ErrDiskFull, err)
	}
	return storeError(err)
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
	r.size = r.size + int64(n)
	r.sum = crc32.Update(r.sum, castagnoliOffline, p[:n])
	return n, err
}

// finish reads the rest, and returns the line for IMPORTED.
func (r *summingReader) finish() (string, error) {
	if _, err := io.Copy(io.Discard, r); err != nil {
		return "", cmp.Or(r.ctx.Err(), storeError(err))
	}
	return fmt.Sprintf("backup of %d bytes with CRC-32C %08x\n", r.size, r.sum), nil
}

var castagnoliOffline = crc32.MakeTable(crc32.Castagnoli)
