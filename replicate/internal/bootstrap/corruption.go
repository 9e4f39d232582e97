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

	scrubPausePerMiB = scrubPause / (scrubBytes >> 20)
)

// scrub reads the log and the snapshots once a day until the node stops, so that corruption is found while good copies still exist.
func (s *Starter) scrub() {
	for now := s.unverified; now || s.env.Stopper.Sleep(scrubEvery); now = false {
		err := s.env.Log.Shortages.Retry(s.env.Stopper.Context(), func() error {
			_, err := datadir.Verify(s.env.Host.LogStore().Verify(), scrubBytes, func() bool { return s.env.Stopper.Sleep(scrubPause) })
			return err
		})
		if errors.Is(datadir.StoreError(err), datadir.ErrCorrupt) {
			s.handleWithLayout(err)
		} else if err != nil && !s.env.Stopper.Stopped() {
			s.env.Logger.Error("the log of this node cannot be read", "err", err)
		}
		s.env.Compaction.ScrubSnapshots(func() bool { return s.env.Stopper.Sleep(scrubPausePerMiB) })
	}
}

// handleWithLayout calls HandleCorruption as soon as the layout is known, unless the node stops first.
func (s *Starter) handleWithLayout(err error) {
	if !s.knowsLayout() {
		s.env.Logger.Warn("the log of this node is corrupt; the node decides whether to rejoin when it has caught up", "err", err)
	}
	for !s.knowsLayout() {
		if !s.env.Stopper.Sleep(s.env.Timing.RTT) {
			return
		}
	}
	s.HandleCorruption(err)
}

// knowsLayout reports whether the node knows where the groups are stored. After a start the layout of a placed cluster is at first missing,
// and then outdated.
func (s *Starter) knowsLayout() bool {
	return !s.env.Cluster.Placed() || s.env.Health.CaughtUp(time.Now())
}

// toleratesCorruption reports whether the node keeps running with corrupt message bodies. It does with Config.KeepDamaged, and where the
// other voters of the cluster or of one of its groups are no majority, because they could not admit it again.
func (s *Starter) toleratesCorruption() bool {
	for _, g := range s.env.Cluster.Layout().All() {
		if len(g.Slots) < 3 && s.env.Cluster.VotesIn(g.ID, s.env.NodeID) {
			return true
		}
	}
	return s.env.KeepDamaged || 2*len(s.env.Cluster.OtherVoters()) <= len(s.env.Cluster.Voters())
}

// rejoinsIfCorrupt reports whether a node with corrupt data rejoins, rather than failing to start.
func (s *Starter) rejoinsIfCorrupt() bool { return !s.env.NoRejoin && !s.toleratesCorruption() }

// HandleCorruption logs that the data is corrupt. Unless the node tolerates that, it marks the directory so that the data is not used
// again, and makes the node fail. Otherwise this node's consumers would fail messages that the other nodes can deliver.
func (s *Starter) HandleCorruption(err error) {
	s.env.Logger.Error("the data of this node is corrupt", "err", err)
	if !s.toleratesCorruption() {
		s.env.Exit(errors.Join(fmt.Errorf("replicate: %w: %w", datadir.ErrCorrupt, err), datadir.MarkDamaged(s.env.Dir, err.Error())))
	}
}

// lostIdentity returns datadir.ErrCorrupt for a directory that has data but no IDENTITY. The oldest format has neither that file
// nor FEATURES, and is not corrupt. A cluster of one does not need the file.
func (s *Starter) lostIdentity() error {
	dir := s.env.Dir
	if !datadir.Exists(dir, datadir.FeaturesFile) || len(s.env.Cluster.Members()) == 1 || s.env.KeepDamaged {
		return nil
	}
	path := filepath.Join(dir, datadir.IdentityFile)
	return datadir.StoreError(&storage.CorruptError{File: path, Wanted: "the identity of the node", Found: "no such file"})
}
