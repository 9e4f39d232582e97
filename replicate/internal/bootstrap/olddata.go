package bootstrap

import (
	"fmt"
	"path/filepath"

	"github.com/boursemq/bourse/replicate/internal/datadir"
)

// moveOldDataAside empties the directory of a node that is to join as a new one: because it was removed, because its data is not of the
// cluster with Config.RestoreID, or because that cluster exists without it.
func moveOldDataAside(env LocateEnv) error {
	if err := datadir.FinishSetAside(env.Dir); err != nil {
		return err
	}
	if err := setOtherClusterAside(env); err != nil {
		return err
	}
	file, err := datadir.ReadMembers(env.Dir)
	if err != nil {
		return err
	}
	yielded, err := datadir.ReadYielded(env.Dir)
	aside := filepath.Join(env.Dir, datadir.RejoinFolder)
	switch {
	case err != nil:
		return err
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

// setOtherClusterAside applies Config.RestoreID to a directory.
func setOtherClusterAside(env LocateEnv) error {
	if env.RestoreID == "" {
		return nil
	}
	has, err := datadir.RestoreIDOf(env.Dir)
	if err != nil || has == env.RestoreID {
		return err
	}
	if err := datadir.CheckNotUndone(env.Dir, env.RestoreID); err != nil || !datadir.HoldsCluster(env.Dir) {
		return err
	}
	if datadir.Exists(env.Dir, datadir.OriginFile) && !datadir.Exists(env.Dir, datadir.MembersFile) && has == "" {
		return datadir.SettingError(fmt.Sprintf("this directory was just filled without a Config.RestoreID, but the node has %q, and "+
			"would set that data aside. Fill it again with that id, or start the node without one", env.RestoreID))
	}
	aside, err := datadir.SetAside(env.Dir, env.RestoreID)
	if err == nil {
		env.Logger.Warn("the data of this node is not of the cluster with Config.RestoreID, so the node has set it aside and joins as a "+
			"new one; delete the folder when it is no longer needed", "restore_id", env.RestoreID, "data", aside)
	}
	return err
}
