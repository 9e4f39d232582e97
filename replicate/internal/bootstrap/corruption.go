package bootstrap

import (
	"errors"
	"fmt"
	"path/filepath"
	"time"

	"github.com/boursemq/bourse/replicate/internal/datadir"
	"github.com/boursemq/bourse/storage"
)

// The node reads its whole log once a day, at this pace.
const (
	scrubBytes = 4 << 20 // in each scrubPause
	scrubPause = 100 * time.Millisecond
	scrubEvery = 24 * time.Hour
)

// scrub reads the log now and then until Close, so that damage is found while the other nodes still have good copies.
func (e *Starter) scrub() {
	for now := e.unverified; now || e.env.Stopper.Sleep(scrubEvery); now = false {
		_, err := datadir.Verify(e.env.Host.LogStore().Verify(), scrubBytes, func() bool { return e.env.Stopper.Sleep(scrubPause) })
		if errors.Is(datadir.StoreError(err), datadir.ErrCorrupt) {
			e.HandleCorruption(err)
		} else if err != nil {
			e.env.Logger.Error("the log of this node cannot be read", "err", err)
		}
	}
}

// toleratesCorruption reports whether the node goes on with damaged bodies. Fewer than three cannot replace one of them.
func (e *Starter) toleratesCorruption() bool {
	for _, g := range e.env.Cluster.Layout().All() {
		if len(g.Slots) < 3 && e.env.Cluster.VotesIn(g.ID, e.env.NodeID) {
			return true
		}
	}
	return e.env.KeepDamaged || 2*len(e.env.Cluster.OtherVoters()) <= len(e.env.Cluster.Voters())
}

// rejoinsIfCorrupt reports whether a node with corrupt data rejoins, rather than failing to start.
func (e *Starter) rejoinsIfCorrupt() bool { return !e.env.NoRejoin && !e.toleratesCorruption() }

// HandleCorruption ends the process, and keeps the data from being used again. Its consumers would make messages fail that the others can
// deliver.
func (e *Starter) HandleCorruption(err error) {
	e.env.Logger.Error("the data of this node is corrupt", "err", err)
	if !e.toleratesCorruption() {
		e.env.Exit(errors.Join(fmt.Errorf("replicate: %w: %w", datadir.ErrCorrupt, err), datadir.MarkDamaged(e.env.Dir, err.Error())))
	}
}

// lostIdentity returns ErrDamaged for a directory that has data and no IDENTITY, unless an earlier release may have written it. Such a
// release writes no FEATURES either. A cluster of one has no use for the file.
func (e *Starter) lostIdentity() error {
	dir := e.env.Dir
	if !datadir.Exists(dir, datadir.FeaturesFile) || len(e.env.Cluster.Members()) == 1 || e.env.KeepDamaged {
		return nil
	}
	path := filepath.Join(dir, datadir.IdentityFile)
	return datadir.StoreError(&storage.CorruptError{File: path, Wanted: "the identity of the node", Found: "no such file"})
}
