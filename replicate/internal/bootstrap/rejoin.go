package bootstrap

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"slices"

	"github.com/boursemq/bourse/replicate/internal/datadir"
	"github.com/boursemq/bourse/replicate/internal/fencing"
	"github.com/boursemq/bourse/replicate/internal/identity"
	"github.com/boursemq/bourse/replicate/internal/layout"
	"github.com/boursemq/bourse/replicate/internal/problems"
)

// A node that has lost data must not vote under its old replica id, since it has forgotten what it promised. So another member removes that
// id from each Raft group and adds a new one, which has the lower half of the NodeID and a random upper half. NodeID and address stay.
//
// The metadata group comes first. From then on the old node hears of no new group, even if it is alive. So in later groups the new node can
// have the plain NodeID, and all nodes begin a group with the same members without having to agree on them.

// rejoinObstacle returns why the node does not rejoin although the others could admit it, with the remedy. It returns "" if nothing is in
// the way.
func (w *watcher) rejoinObstacle(r identity.Record) string {
	dir := w.env.Dir
	discard, orEmpty := fencing.DiscardRemedy, ", or stop the node and empty "+dir
	if w.env.Cluster.Placed() && !r.Blank() {
		orEmpty = ". Do not empty " + dir + ", which may have the last copy of a queue"
		discard = "start it without that setting" + orEmpty
	}
	if w.env.NoRejoin {
		return "Config.NoRejoin (-no-rejoin) keeps it from rejoining. To let it rejoin, " + discard
	}
	if err := CheckReplace(w.env.NodeID, w.env.Members); err != nil && w.env.Cluster.Table() == nil {
		return fmt.Sprintf("It cannot rejoin: %v", err)
	}
	if r.Blank() {
		return ""
	}
	// The new copy will take about as much as the old one.
	names, err := datadir.NodeData(dir)
	free, unknown := w.env.FreeSpace(dir)
	need := datadir.SizeOf(dir, names...)
	var freed int64 // by datadir.VacateRejoinFolder
	if !w.env.Cluster.Placed() {
		freed = datadir.SizeOf(dir, datadir.RejoinFolder)
	}
	if err == nil && unknown == nil && !datadir.RenewInterrupted(dir) && free+freed < need {
		return fmt.Sprintf("To rejoin it needs room for its old data and a new copy: %d MiB more, and %d MiB are free. Make room%s",
			need>>20+1, free>>20, orEmpty)
	}
	return ""
}

// makeRoom deletes old data that the cluster can do without. The data from before the last rejoin stays until the disk is full.
func (w *watcher) makeRoom() {
	earlier := filepath.Join(w.env.Dir, datadir.EarlierFolder)
	if datadir.Exists(earlier) && !w.mayNeedOldData() {
		_ = os.RemoveAll(earlier) // The next tick tries again.
	}
	full := slices.ContainsFunc(w.env.Problems.All(), func(p problems.Problem) bool {
		return p.Kind == problems.DiskFull && p.Node == w.env.NodeID
	})
	path := filepath.Join(w.env.Dir, datadir.RejoinFolder)
	if !full || !datadir.Exists(path) || w.mayNeedOldData() {
		return
	}
	if err := os.RemoveAll(path); err == nil {
		w.env.Logger.Warn("the disk is full, so the data from before this node rejoined was deleted", "dir", path)
	}
}

// mayNeedOldData reports whether the data from before a rejoin may be the last copy of confirmed messages. The members that admitted
// the node had them all, unless the cluster is placed. There, only a majority of each group is sure to have them.
func (w *watcher) mayNeedOldData() bool {
	stalled := func(g layout.Group) bool { return w.env.Cluster.Stalled(g.ID) }
	return !w.starter.knowsLayout() || slices.ContainsFunc(w.env.Cluster.Layout().All(), stalled)
}

// rejoin asks for admission if that is possible now. Once admitted, the node gets an empty log and a new identity.
func (w *watcher) rejoin(ctx context.Context, s identity.Status, blank bool) {
	self, record, admitted := w.applicant.try(ctx, s)
	if !admitted {
		return
	}
	// After an error the new replica has not voted yet, so the next attempt can ask for the same id.
	w.failed = w.env.Identity.WithFile(func(file *datadir.IdentityStore) error {
		if err := w.renew(self, blank, func() error { return file.Write(record) }); err != nil {
			return err
		}
		w.starter.corrupt = nil
		w.applicant = w.starter.newApplicant()
		w.env.Logger.Info("this node was admitted again, and gets its data from the others", "replica", self.Replica)
		w.env.Identity.Consult(func(rules *identity.Node) { rules.Stored(record) })
		return nil
	})
}

// renew gives the directory an empty log for a new replica, and then calls commit. blank says that the directory has no data to move aside.
func (w *watcher) renew(self datadir.Owner, blank bool, commit func() error) error {
	if blank {
		if err := w.starter.blank.Assign(self); err != nil {
			return err
		}
		return commit()
	}
	dir := w.env.Dir
	if !datadir.RenewInterrupted(dir) {
		if err := datadir.VacateRejoinFolder(dir); err != nil {
			return err
		}
		if err := w.markCorrupt(); err != nil {
			return err
		}
	}
	return datadir.Renew(dir, datadir.RejoinFolder, self, w.env.Log, commit)
}

// markCorrupt notes in the folder for the old data that this is set aside for corruption. Package revive then copies back what is intact
// and has no other copy.
func (w *watcher) markCorrupt() error {
	if w.starter.corrupt == nil || !w.env.Cluster.Placed() {
		return nil
	}
	aside := filepath.Join(w.env.Dir, datadir.RejoinFolder)
	if err := datadir.MkdirAll(aside); err != nil {
		return err
	}
	return datadir.MarkDamaged(aside, w.starter.corrupt.Error())
}
