package replicate

import (
	"cmp"
	"context"
	"fmt"
	"os"
	"path/filepath"
	"slices"

	"github.com/boursemq/bourse/replicate/internal/identity"
)

// A node that has lost data must not vote under its old replica id, since it has forgotten what it promised. So another member removes that
// id from each Raft group and adds a new one, which has the lower half of the NodeID and a random upper half. NodeID and address stay.
//
// The metadata group comes first. From then on the old node hears of no new group, even if it is alive. So in later groups the new node can
// have the plain NodeID, and all nodes begin a group with the same members without having to agree on them.

// hindrance returns why the node does not rejoin although the others could admit it, with the remedy; "": nothing is in the way.
func (w *rosterWatch) hindrance(r identity.Record) string {
	dir := w.env.Dir
	if w.env.NoRejoin {
		return "Config.NoRejoin keeps it from rejoining. Stop it, call replicate.Replace, and start it again"
	}
	if err := checkReplace(w.env.NodeID, w.env.Members); err != nil && w.env.Cluster.table() == nil {
		return fmt.Sprintf("It cannot rejoin: %v", err)
	}
	if r.Blank() {
		return ""
	}
	// The new copy will take about as much as the old one.
	names, err := nodeData(dir)
	free, unknown := w.env.FreeSpace(dir)
	if need := sizeOf(dir, names...); err == nil && unknown == nil && !renewInterrupted(dir) && free+sizeOf(dir, rejoinFolder) < need {
		return fmt.Sprintf("To rejoin it needs room for its old data and a new copy: %d MiB more, and %d MiB are free. Make room, or "+
			"stop the node and empty %s", need>>20+1, free>>20, dir)
	}
	return ""
}

// makeRoom deletes the data from before the last rejoin if it keeps the node from storing messages. The members that admitted the node had
// all that was confirmed.
func (w *rosterWatch) makeRoom() {
	full := slices.ContainsFunc(w.env.Problems.all(), func(p problem) bool {
		return p.kind == problemDiskFull && p.node == w.env.NodeID
	})
	if path := filepath.Join(w.env.Dir, rejoinFolder); full && exists(path) && os.RemoveAll(path) == nil {
		w.env.Logger.Warn("the disk is full, so the data from before this node rejoined was deleted", "dir", path)
	}
}

// rejoin has the node admitted, if that is possible now, and gives it a new directory.
func (w *rosterWatch) rejoin(ctx context.Context, s identity.Status, blank bool) {
	self, record, admitted := w.application.try(ctx, s)
	if !admitted {
		return
	}
	// After an error the replica has not voted, so the node asks for it again.
	w.failed = w.env.Identity.withFile(func(file *recordFile) error {
		if err := w.renew(self, blank, func() error { return file.write(record) }); err != nil {
			return err
		}
		w.e.corrupt = nil
		w.application = w.e.newApplication()
		w.env.Logger.Info("this node was admitted again, and gets its data from the others", "replica", self.replica)
		w.env.Identity.consult(func(rules *identity.Node) { rules.Stored(record) })
		return nil
	})
}

// renew gives the directory an empty log for a new replica, and then calls commit. blank says that the directory has no data to move aside.
func (w *rosterWatch) renew(self owner, blank bool, commit func() error) error {
	if blank {
		if err := w.e.blank.assign(self); err != nil {
			return err
		}
		return commit()
	}
	dir := w.env.Dir
	if !renewInterrupted(dir) { // only the data from before the last rejoin is kept
		if err := cmp.Or(os.RemoveAll(filepath.Join(dir, rejoinFolder)), syncDir(dir)); err != nil {
			return err
		}
	}
	return renew(dir, rejoinFolder, self, w.env.Log, commit)
}
