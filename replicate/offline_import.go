package replicate

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/internal/logging"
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
	importingFile  = "IMPORTING"
	importedFile   = "IMPORTED"    // one line that identifies the import or the archive
	importLock     = "import+lock" // the Raft library needs LOCK for itself
	unpackedFolder = "import+backup"
)

// ErrNothingToImport says that the directory given to Import is missing or empty, or that another directory has imported it. A program
// whose instances all call Import can ignore it, and go on to Start.
var ErrNothingToImport = errors.New("there is nothing to import")

// Import moves the data of a stopped single process, whose bourse.Options.Dir was dir, into a new cluster of one node. It fills cfg.Dir,
// which must be empty or not exist, and uses no network. Start with the same cfg then runs that node, and empty nodes can join it. If
// cfg.Members is set, it must have one member.
//
// The cluster has all that the single process would have after a restart. Its queues are spread over cfg.Groups Raft groups. The disk of
// cfg.Dir needs room for the backlog, with a copy of a message for each Raft group that holds it.
//
// Import retires dir, so that its jobs cannot run twice: NewBroker refuses it from then on. The data stays as it is. To roll back, stop the
// cluster and rename the file FORMAT.imported in dir to FORMAT. Otherwise delete dir when it is no longer needed.
//
// After an error or a crash, call Import again; Start refuses a half-filled cfg.Dir. After a success further calls return nil and change
// nothing, also if the node has run since or dir is gone. So a program can call Import before each Start.
//
// Errors: a *bourse.InvalidError; ErrNothingToImport; ErrDirInUse; ErrForeignDir if cfg.Dir holds other data, or dir is not from a single
// process of this or an earlier release; ErrDiskFull; ErrStorage, also for a corrupt dir; ctx.Err().
func Import(ctx context.Context, cfg Config, dir string) error {
	err := runImporter(ctx, cfg, nil, func(im *importer) error { return im.importDir(dir) })
	if err != nil {
		return fmt.Errorf("replicate: import %s into %s: %w", dir, cfg.Dir, err)
	}
	return nil
}

// Restore is Import for an archive that Broker.Backup has written, in a single process or in a cluster. The new cluster has a new id, so
// nodes of the old one cannot join it with their data. Nothing retires the origin of a backup: stop it first, or jobs run twice.
//
// Restore reads from to its end. It unpacks the archive inside cfg.Dir, so until it returns it needs room for the archive too.
//
// After an error or a crash, call Restore again; Start refuses a half-filled cfg.Dir. After a success a call with the same archive returns
// nil and changes nothing, and one with another archive returns ErrForeignDir.
//
// The errors are those of Import and of bourse.Restore.
func Restore(ctx context.Context, cfg Config, from io.Reader) error {
	err := runImporter(ctx, cfg, nil, func(im *importer) error { return im.restore(from) })
	if err != nil {
		return fmt.Errorf("replicate: restore into %s: %w", cfg.Dir, err)
	}
	return nil
}

// importer is one call of Import or Restore.
type importer struct {
	ctx     context.Context
	cfg     Config // complete
	host    string
	node    uint64
	address string // by which the Raft library knows the node

	// Tests change these.
	reached      func(step string)
	free         func(dir string) (int64, error)
	segmentBytes int
}

// founder returns the id of the only member of the new cluster, and the address by which the Raft library knows it.
func (c Config) founder() (node uint64, address string) {
	if len(c.Members) == 0 { // Start with Join adopts the directory of a cluster of one
		return 1, "node-1:1"
	}
	return c.NodeID, strings.ToLower(c.RaftAddress) // see agreedAddresses
}

// runImporter checks cfg and calls run. Tests change the importer in prepare.
func runImporter(ctx context.Context, cfg Config, prepare func(*importer), run func(*importer) error) (err error) {
	if len(cfg.Members) > 1 {
		return invalid("Members", "has %d members, but the new cluster begins with one node; use Config.Join, so that the others can "+
			"join that node", len(cfg.Members))
	}
	im := &importer{ctx: ctx, reached: func(string) {}, free: storage.OS.Free}
	im.node, im.address = cfg.founder()
	im.cfg, err = cfg.complete()
	if err != nil && !errors.Is(err, errHalfFilled) {
		return err
	}
	defer logging.Flush(im.cfg.Logger)
	im.cfg.Dir, err = realPath(cfg.Dir)
	if err != nil {
		return storeError(err)
	}
	im.host, err = os.Hostname()
	if err != nil {
		return storeError(err)
	}
	if prepare != nil {
		prepare(im)
	}
	return run(im)
}

func (im *importer) path(name string) string { return filepath.Join(im.cfg.Dir, name) }

func (im *importer) importDir(dir string) error {
	if dir == "" {
		return &bourse.InvalidError{Field: "dir", Reason: "is empty"}
	}
	if same(dir, im.cfg.Dir) {
		return invalid("Dir", "is the directory to import; give the node a directory of its own")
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
			ErrNothingToImport, filepath.Join(dir, importedFile))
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
			im.reached("unpacked")
			if err := im.fill(unpacked); err != nil {
				return err
			}
			return importError(cmp.Or(os.RemoveAll(unpacked), im.mark(id)))
		})
	})
}

// locked calls fill while nothing else uses Config.Dir, and takes step 4 if that succeeds.
func (im *importer) locked(fill func() error) error {
	dir := im.cfg.Dir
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
	im.reached("committing")
	return importError(cmp.Or(os.Rename(im.path(importingFile), im.path(importedFile)), syncDir(dir)))
}

func (im *importer) refuseOtherData() error {
	dir := im.cfg.Dir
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
	im.reached("begun")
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
	folder, empty, err := hostFolders(im.cfg.Dir, im.host)
	ours := append(empty, folder, unpackedFolder, logFolder, libraryFile, identityFile, addressFile, featuresFile)
	entries, unlisted := os.ReadDir(im.cfg.Dir)
	for _, e := range entries {
		name := strings.TrimSuffix(e.Name(), ".tmp")
		if err == nil && name != "" && (slices.Contains(ours, name) || strings.HasPrefix(name, "NODEHOST.")) {
			err = os.RemoveAll(im.path(e.Name()))
		}
	}
	return cmp.Or(err, unlisted, syncDir(im.cfg.Dir))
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
	r.sum = crc32.Update(r.sum, castagnoli, p[:n])
	return n, err
}

// finish reads the rest, and returns the line for IMPORTED.
func (r *summingReader) finish() (string, error) {
	if _, err := io.Copy(io.Discard, r); err != nil {
		return "", cmp.Or(r.ctx.Err(), storeError(err))
	}
	return fmt.Sprintf("backup of %d bytes with CRC-32C %08x\n", r.size, r.sum), nil
}
