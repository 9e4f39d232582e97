package offline

import (
	"context"
	"fmt"
	"log/slog"
	"path/filepath"
	"slices"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/replicate/internal/datadir"
)

// With a Config.RestoreID, the id says whether a directory has been filled, and not the source. Other data makes way instead of failing
// the call. Whether the filled directory becomes a cluster is decided at its start, since only the other nodes know if one exists.

// restoreID returns the Config.RestoreID of the call, or "".
func (im *importer) restoreID() string {
	if im.to.Origin == nil {
		return ""
	}
	return im.to.Origin.RestoreID
}

// hasRestoreID reports whether the directory is of the cluster with the Config.RestoreID of the call, or has left that cluster. If so, it
// logs the warning that compare returns.
func (im *importer) hasRestoreID(compare func(*UsedID) (warning string)) (bool, error) {
	dir, id := im.to.Dir, im.restoreID()
	if id == "" {
		return false, nil
	}
	if err := datadir.FinishSetAside(dir); err != nil || datadir.Exists(dir, datadir.ImportingFile) {
		return false, err
	}
	used, err := FindUsedID(dir, id)
	if err != nil {
		return false, err
	}
	if used == nil {
		return false, datadir.CheckNotUndone(dir, id)
	}
	if im.to.Logger.Enabled(im.ctx, slog.LevelWarn) { // the comparison reads the whole source
		if warning := compare(used); warning != "" {
			im.to.Logger.Warn(warning)
		}
	}
	return true, nil
}

// bringBack returns the data that a call has set aside if its source turns out to be unusable, so that the node can run as before. aside
// is "" if there was none. The result is the error of the call.
func (im *importer) bringBack(aside string, failure error) error {
	if aside == "" || !im.abandoned {
		return failure
	}
	if err := datadir.BringBack(im.to.Dir, aside); err != nil {
		return fmt.Errorf("%w; the former data was set aside, and bourse-node undo-restore %s brings it back, which has just failed: %w",
			failure, im.restoreID(), err)
	}
	return fmt.Errorf("%w; the directory has its former data again", failure)
}

// setOtherDataAside empties the directory for a call with a Config.RestoreID. It returns the folder with the data, or "" if there was none.
func (im *importer) setOtherDataAside() (string, error) {
	dir := im.to.Dir
	if im.restoreID() == "" || im.refuseOtherData() == nil && !datadir.Exists(dir, datadir.ImportedFile) {
		return "", nil
	}
	if !datadir.Claim(dir) {
		return "", bourse.ErrDirInUse
	}
	defer datadir.Unclaim(dir)
	aside, err := datadir.SetAside(dir, im.restoreID())
	if err == nil {
		im.to.Logger.Warn("other data was set aside; delete the folder when it is no longer needed", "data", aside)
	}
	return aside, err
}

// survivors returns the directories that a recovery with a Config.RestoreID reads. The node's own directory may be among them, and stands
// for the folder into which its data was set aside, if that has happened.
func (im *importer) survivors(dirs []string) ([]string, error) {
	if im.restoreID() == "" {
		return dirs, nil
	}
	dirs = slices.Clone(dirs)
	own := slices.IndexFunc(dirs, im.isTarget)
	if own >= 0 && (!datadir.HoldsCluster(im.to.Dir) || datadir.Exists(im.to.Dir, datadir.ImportingFile)) {
		dirs[own] = filepath.Join(im.to.Dir, datadir.BeforeFolder+im.restoreID())
	}
	if !slices.ContainsFunc(dirs, datadir.HoldsCluster) {
		return nil, fmt.Errorf("%w: none of the directories has the data of a cluster", ErrNothingToImport)
	}
	return dirs, nil
}

func (im *importer) isTarget(dir string) bool { return datadir.SameFile(dir, im.to.Dir) }

// vacate sets the data of the node's own directory aside if it is one of the survivors, and reads the survivors again from there.
func (s *dirSet) vacate(ctx context.Context, im *importer, dirs []string) error {
	own := slices.IndexFunc(dirs, im.isTarget)
	if own < 0 {
		return nil
	}
	s.close()
	*s = dirSet{}
	aside, err := im.setOtherDataAside()
	if err != nil {
		return err
	}
	dirs[own] = aside
	return s.gather(ctx, dirs)
}
