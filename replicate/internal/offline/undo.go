package offline

import (
	"context"
	"errors"
	"fmt"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/replicate/internal/datadir"
	"github.com/boursemq/bourse/replicate/internal/membership"
)

// ErrNothingToUndo says that a restore has not changed a directory, or has been undone there.
var ErrNothingToUndo = errors.New("nothing was undone")

// Undone is the result of Undo.
type Undone struct {
	Returned bool   // the directory has its data from before the restore again; otherwise it had none, and is empty
	Kept     string // the folder with the data of the restored cluster; "" if the node had none
}

// Undo takes the directory of a stopped node back to where it was before the restore, import or recovery with a Config.RestoreID. It
// deletes only what an unfinished restore has written. After an error or a crash it can be called again.
//
// A node that has joined the restored cluster with an empty directory gives up its data too. Otherwise the older cluster would yield to it.
func Undo(ctx context.Context, dir, id string) (u Undone, _ error) {
	if err := membership.CheckLabel(id); err != nil {
		return u, fmt.Errorf("the restore ID %.80q %w", id, err)
	}
	if !datadir.Exists(dir) {
		return u, fmt.Errorf("%w: %s does not exist", ErrNothingToUndo, dir)
	}
	dir, err := datadir.RealPath(dir)
	if err != nil {
		return u, datadir.StoreError(err)
	}
	im, err := newImporter(ctx, Target{Dir: dir})
	if err != nil {
		return u, err
	}
	if !datadir.Claim(dir) {
		return u, bourse.ErrDirInUse
	}
	defer datadir.Unclaim(dir)
	if err := datadir.CheckLinks(dir); err != nil {
		return u, datadir.StoreError(err)
	}
	if err := datadir.FinishSetAside(dir); err != nil {
		return u, err
	}
	u, err = im.undo(id)
	if err != nil && !errors.Is(err, ErrNothingToUndo) {
		return u, err
	}
	// This is done by a repeated call too, in case that the node was started while others still ran the restored cluster.
	if err := datadir.ForgetYield(dir, id); err != nil {
		return u, err
	}
	return u, err
}

func (im *importer) undo(id string) (u Undone, _ error) {
	dir := im.to.Dir
	has, err := datadir.RestoreIDOf(dir)
	if err != nil {
		return u, err
	}
	before := datadir.DataBefore(dir, id)
	unfinished := datadir.Exists(dir, datadir.ImportingFile)
	later := datadir.ReplacedBy(dir, id)
	switch {
	case later != "":
		return u, fmt.Errorf("%w: the restore %s has replaced the data of %s in %s; undo that restore first",
			ErrNothingToUndo, later, id, dir)
	case has == id && !unfinished:
	case before == "" && has != "" && !unfinished:
		return u, fmt.Errorf("%w: the data in %s is of the restore %s, and not of %s", ErrNothingToUndo, dir, has, id)
	case before == "":
		return u, fmt.Errorf("%w: %s has no data of the restore %s, and none that was set aside for it", ErrNothingToUndo, dir, id)
	case datadir.HoldsCluster(dir) && !unfinished:
		return u, fmt.Errorf("%w: the data in %s is not of the restore %s; what was set aside for that restore stays in %s",
			ErrNothingToUndo, dir, id, before)
	}
	lock, err := im.lock()
	if err != nil {
		return u, importError(err)
	}
	defer func() { _ = lock.Close() }()
	if unfinished {
		err = importError(im.clear())
	}
	if err == nil && datadir.HasNodeFiles(dir) {
		u.Kept, err = datadir.SetUndoneAside(dir, id)
	}
	if has != id { // the folder has only the files of a node that was looking for its cluster
		u.Kept = ""
	}
	if err != nil || before == "" {
		return u, err
	}
	u.Returned = true
	return u, datadir.BringBack(dir, before)
}
