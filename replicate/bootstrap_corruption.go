package replicate

import (
	"errors"
	"fmt"
	"path/filepath"
	"time"

	"github.com/boursemq/bourse/storage"
)

// The node reads its whole log once a day, at this pace.
const (
	scrubBytes = 4 << 20 // in each scrubPause
	scrubPause = 100 * time.Millisecond
	scrubEvery = 24 * time.Hour
)

// scrub reads the log now and then until Close, so that damage is found while the other nodes still have good copies.
func (e *entry) scrub() {
	for now := e.unverified; now || e.env.Stopper.waits(scrubEvery); now = false {
		_, err := verify(e.env.Host.logStore().Verify(), scrubBytes, func() bool { return e.env.Stopper.waits(scrubPause) })
		if errors.Is(storeError(err), errCorrupt) {
			e.damaged(err)
		} else if err != nil {
			e.env.Logger.Error("the log of this node cannot be read", "err", err)
		}
	}
}

// keepsDamage reports whether the node goes on with damaged bodies. Fewer than three cannot replace one of them.
func (e *entry) keepsDamage() bool {
	for _, g := range e.env.Cluster.currentLayout().All() {
		if len(g.Seats) < 3 && e.env.Cluster.votesIn(g.ID, e.env.NodeID) {
			return true
		}
	}
	return e.env.KeepDamaged || 2*len(e.env.Cluster.otherVoters()) <= len(e.env.Cluster.voters())
}

// mendsDamage reports whether a node with corrupt data rejoins, rather than failing to start.
func (e *entry) mendsDamage() bool { return !e.env.NoRejoin && !e.keepsDamage() }

// damaged ends the process, and keeps the data from being used again. Its consumers would make messages fail that the others can deliver.
func (e *entry) damaged(err error) {
	e.env.Logger.Error("the data of this node is corrupt", "err", err)
	if !e.keepsDamage() {
		e.env.Exit(errors.Join(fmt.Errorf("replicate: %w: %w", errCorrupt, err), markDamaged(e.env.Dir, err.Error())))
	}
}

// lostIdentity returns ErrDamaged for a directory that has data and no IDENTITY, unless an earlier release may have written it. Such a
// release writes no FEATURES either. A cluster of one has no use for the file.
func (e *entry) lostIdentity() error {
	dir := e.env.Dir
	if !exists(dir, featuresFile) || len(e.env.Cluster.members()) == 1 || e.env.KeepDamaged {
		return nil
	}
	path := filepath.Join(dir, identityFile)
	return storeError(&storage.CorruptError{File: path, Wanted: "the identity of the node", Found: "no such file"})
}
