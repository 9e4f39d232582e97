package bootstrap

import (
	"context"
	"fmt"
	"path/filepath"

	"github.com/boursemq/bourse/replicate/internal/datadir"
	"github.com/boursemq/bourse/replicate/internal/identity"
	"github.com/boursemq/bourse/replicate/internal/randid"
)

// moveOldDataAside empties the directory of a node that is to join as a new one: because it was removed, or because the cluster with
// Config.RestoreID exists without it.
func moveOldDataAside(env LocateEnv) error {
	file, err := datadir.ReadMembers(env.Dir)
	if err != nil {
		return err
	}
	yielded, err := datadir.ReadYielded(env.Dir)
	aside := filepath.Join(env.Dir, datadir.RejoinFolder)
	switch {
	case err != nil:
		return err
	case file.Dropped():
		env.Logger.Info("the cluster has gone on without this node since its shutdown, so it joins as a new one", "data", aside)
	case file.Replaced(), file.Removed() && !env.NoRejoin:
		why := "this node was removed from its cluster, so it joins as a new one"
		if file.Replaced() {
			why = "the cluster has replaced this node while it was away, so it joins as a new one"
		}
		env.Logger.Warn(why, "data", aside)
	case yielded != nil && yielded.Unused:
		env.Logger.Warn("the cluster with this Config.RestoreID exists already, so this node joins it without its own copy", "data", aside)
	default:
		return nil
	}
	return datadir.Discard(env.Dir)
}

// holdsOtherCluster reports whether a directory has the data of a cluster other than that with Config.RestoreID.
func holdsOtherCluster(env LocateEnv) (bool, error) {
	if env.RestoreID == "" {
		return false, nil
	}
	has, err := datadir.RestoreIDOf(env.Dir)
	if err != nil || has == env.RestoreID {
		return false, err
	}
	if err := datadir.CheckNotUndone(env.Dir, env.RestoreID); err != nil || !datadir.HoldsCluster(env.Dir) {
		return false, err
	}
	if datadir.Exists(env.Dir, datadir.OriginFile) && !datadir.Exists(env.Dir, datadir.MembersFile) && has == "" {
		return false, datadir.SettingError(fmt.Sprintf("this directory was just filled without a Config.RestoreID, but the node has %q, "+
			"and would set that data aside. Fill it again with that id, or start the node without one", env.RestoreID))
	}
	return true, nil
}

// enterBesideOtherData is enter for a directory with the data of another cluster. The id may be mistyped, or its restore may have failed.
// So the node acts as an empty one, but has its identity only in memory, and leaves the data as it is until the restored cluster answers.
func (s *Starter) enterBesideOtherData() error {
	if err := datadir.CheckLinks(s.env.Dir); err != nil {
		return datadir.StoreError(err)
	}
	lock, err := datadir.LockUnused(s.env.Dir)
	if err != nil {
		return datadir.StartError(err)
	}
	s.lock = lock
	s.env.Transport.ForgetAddresses()
	s.env.Identity.Begin(identity.First(s.env.NodeID, false, false, randid.New))
	s.env.Cluster.SetSeeker(s.seeker())
	if err := s.env.Transport.Open(); err != nil {
		return datadir.StartError(err)
	}
	return nil
}

// awaitRestoredCluster returns true when a member of the cluster with Config.RestoreID has answered, and false when ctx has ended.
func (w *watcher) awaitRestoredCluster(ctx context.Context) bool {
	w.env.Logger.Warn("the data of this node is not of the cluster with Config.RestoreID, so the node does not serve it, and sets it "+
		"aside when that cluster answers", "restore_id", w.env.RestoreID)
	for ctx.Err() == nil {
		waits := w.env.Finder.SeekRestored(ctx)
		if waits == "" {
			return true
		}
		w.raiseJoining(waits+". Its own data is untouched; to serve that again, start it without this Config.RestoreID",
			w.env.Timing.Forming())
		w.env.Stopper.Sleep(w.env.Transport.PingInterval())
	}
	return false
}

// setOtherDataAside completes enterBesideOtherData. The directory is then that of an empty node.
func (s *Starter) setOtherDataAside() error {
	s.unlock() // SetAside takes the same lock
	aside, err := datadir.SetAside(s.env.Dir, s.env.RestoreID)
	if err != nil {
		return err
	}
	s.env.Logger.Warn("the cluster with Config.RestoreID has answered, so this node has set its data aside and joins as a new one; "+
		"delete the folder when it is no longer needed", "restore_id", s.env.RestoreID, "data", aside)
	s.lock, err = datadir.LockDragonboat(filepath.Join(s.env.Dir, datadir.DragonboatLock))
	if err != nil {
		return datadir.StartError(err)
	}
	s.blank, err = s.openContents()
	if err != nil {
		return err
	}
	record, _ := s.env.Identity.State()
	return datadir.StoreError(s.env.Identity.WithFile(func(file *datadir.IdentityStore) error { return file.Write(record) }))
}
