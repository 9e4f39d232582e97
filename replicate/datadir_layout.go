package replicate

import (
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"iter"
	"os"
	"path/filepath"
	"slices"
	"time"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/internal/wire"
	"github.com/boursemq/bourse/replicate/internal/raftlog"
	"github.com/boursemq/bourse/storage"
)

// What the directory of a node holds. A folder with the name of the host has the snapshots, and in directories of earlier releases the log
// store of the Raft library. No host has a plus in its name.
const (
	logFolder      = "raft+log"
	replacedFolder = "replaced+"               // and a number: all that Replace has found
	rejoinFolder   = replacedFolder + "rejoin" // the data from before the node last rejoined by itself
	damagedFile    = "DAMAGED"                 // why the data must not vote
	restoredFile   = "RESTORED"                // created by an operator, to accept restored copies
	libraryFile    = "dragonboat.ds"
)

// ErrDamaged says that the data of a node is corrupt or missing, so that it must not vote. Usually such a node rejoins by itself. Start
// returns ErrDamaged if it cannot: with Config.NoRejoin or Config.KeepDamaged, or with fewer than three members. It matches
// bourse.ErrStorage.
var ErrDamaged = fmt.Errorf("%w: the data of this node is corrupt", bourse.ErrStorage)

// withRemedy adds to an error about a corrupt directory what helps, which depends on how the node finds its cluster.
func withRemedy(err error, joins bool) error {
	switch {
	case !errors.Is(err, ErrDamaged):
		return err
	case joins:
		return fmt.Errorf("%w. Empty the directory, so that the node joins again; if too few other nodes have their data, see "+
			"replicate.Recover", err)
	}
	return fmt.Errorf("%w; see replicate.Replace", err)
}

// owner is whose a log is.
type owner struct {
	node    uint64
	replica uint64   // its id in the groups of joined; in all others that is node
	joined  []uint64 // the groups that existed when the node was last replaced, or allGroups
}

// allGroups in owner.joined marks a node that a member table has admitted. No group has that number.
const allGroups = 0

func (i owner) encode() []byte {
	b := wire.AppendUvarint(wire.AppendUvarint(wire.AppendUvarint(nil, i.node), i.replica), uint64(len(i.joined)))
	for _, shard := range i.joined {
		b = wire.AppendUvarint(b, shard)
	}
	return b
}

func decodeOwner(r *wire.Reader) owner {
	i := owner{node: r.Uvarint(), replica: r.Uvarint()}
	for range r.Count(1) {
		i.joined = append(i.joined, r.Uvarint())
	}
	return i
}

// replicaID returns the id of this node in a group.
func (n *Node) replicaID(shard uint64) uint64 {
	if id, ok := n.placing.replicas.Load(shard); ok {
		return id.(uint64) //nolint:errcheck // nothing else is stored
	}
	return n.memberReplica(shard)
}

// memberReplica is replicaID for a replica that this node has as a member, and not by the layout.
func (n *Node) memberReplica(shard uint64) uint64 {
	if slices.Contains(n.self.joined, shard) || slices.Contains(n.self.joined, allGroups) {
		return n.self.replica
	}
	return n.cfg.NodeID
}

func exists(path ...string) bool {
	_, err := os.Stat(filepath.Join(path...))
	return !errors.Is(err, fs.ErrNotExist)
}

// hasLibraryStore reports whether an earlier release has made the directory.
func hasLibraryStore(dir string) bool {
	found, _ := fs.Glob(os.DirFS(dir), "*/[0-9]*/logdb-0") // the pattern is valid
	return len(found) > 0 && !exists(dir, logFolder)
}

// storeError converts an error of the log to one of package bourse.
func storeError(err error) error {
	kind := bourse.ErrStorage
	switch _, damaged := errors.AsType[*storage.CorruptError](err); {
	case err == nil:
		return nil
	case damaged:
		kind = ErrDamaged
	case errors.Is(err, storage.ErrLocked):
		kind = bourse.ErrDirInUse
	case errors.Is(err, storage.ErrForeign):
		kind = bourse.ErrForeignDir
	}
	return fmt.Errorf("%w: %w", kind, err)
}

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

// openContents opens the log of the node, unless the library has it. After an error the caller closes the result.
func (n *Node) openContents() (c contents, _ error) {
	dir, opts := n.cfg.Dir, n.entry.log
	why, err := os.ReadFile(filepath.Join(dir, damagedFile))
	if err == nil && (!n.cfg.KeepDamaged || string(why) == interrupted) {
		return c, fmt.Errorf("%w: %s", ErrDamaged, why)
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
	opts.Root = filepath.Join(dir, host)
	opts.Storage.Logger = n.cfg.Logger
	opts.Damaged = n.damaged
	opts.Acked = n.transport.catchUps.acked
	opts.Applied = n.applied
	opts.Storage.CacheBytes = n.cfg.CacheBytes
	opts.Storage.Soon = func(again func()) { time.AfterFunc(time.Second, again) }
	dropLoneBallast(dir)
	c.store, err = openLog(dir, opts)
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
	if r.Done() != nil || c.self.node != n.cfg.NodeID {
		return c, fmt.Errorf("%w: it belongs to node %d", bourse.ErrForeignDir, c.self.node)
	}
	err = c.store.VerifySnapshots()
	if err == nil && !n.keepsDamage() {
		c.unverified, err = verify(c.store.Verify(), verifyAtStart, func() bool { return false })
	}
	return c, storeError(err)
}

func missingLog(dir string) error {
	return storeError(&storage.CorruptError{File: filepath.Join(dir, logFolder), Wanted: "the log of the node", Found: "none"})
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

const (
	verifyAtStart = 256 << 20 // bytes that are read before the node starts
	scrubBytes    = 4 << 20   // and later in each scrubPause
	scrubPause    = 100 * time.Millisecond
	scrubEvery    = 24 * time.Hour
)

// verify asks more after each step of so many bytes. It reports whether something is left.
func verify(records iter.Seq2[int, error], step int, more func() bool) (left bool, _ error) {
	read := 0
	for size, err := range records {
		read += max(size, entryBytes)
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

// scrub reads the log now and then until Close, so that damage is found while the other nodes still have good copies.
func (n *Node) scrub() {
	for now := n.unverified; now || n.waits(scrubEvery); now = false {
		_, err := verify(n.store.Verify(), scrubBytes, func() bool { return n.waits(scrubPause) })
		if errors.Is(storeError(err), ErrDamaged) {
			n.damaged(err)
		} else if err != nil {
			n.cfg.Logger.Error("the log of this node cannot be read", "err", err)
		}
	}
}

// keepsDamage reports whether the node goes on with damaged bodies. Fewer than three cannot replace one of them.
func (n *Node) keepsDamage() bool {
	for _, g := range n.placing.layout.Load().All() {
		if len(g.Seats) < 3 && n.votesIn(g.ID, n.cfg.NodeID) {
			return true
		}
	}
	return n.cfg.KeepDamaged || 2*len(n.otherVoters()) <= len(n.voters())
}

// damaged ends the process, and keeps the data from being used again. Its consumers would make messages fail that the others can deliver.
func (n *Node) damaged(err error) {
	n.cfg.Logger.Error("the data of this node is corrupt", "err", err)
	if !n.keepsDamage() {
		n.entry.exit(errors.Join(fmt.Errorf("replicate: %w: %w", ErrDamaged, err), markDamaged(n.cfg.Dir, err.Error())))
	}
}

func markDamaged(dir, why string) error {
	return cmp.Or(writeFile(createFile, filepath.Join(dir, damagedFile), []byte(why)), syncDir(dir))
}

func syncDir(dir string) error {
	d, err := os.Open(dir)
	if err != nil {
		return err
	}
	_ = d.Sync() // not every system can
	return d.Close()
}
