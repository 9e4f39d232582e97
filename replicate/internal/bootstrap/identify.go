package bootstrap

import (
	"cmp"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"time"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/replicate/internal/datadir"
	"github.com/boursemq/bourse/replicate/internal/identity"
	"github.com/boursemq/bourse/replicate/internal/randid"
	"github.com/boursemq/bourse/replicate/internal/timing"
)

// identify locks the directory and returns its record, which it creates if there is none. corrupt is the error of openContents.
func (e *Starter) identify(file *datadir.IdentityStore, c *datadir.Contents, corrupt error) (_ identity.Record, err error) {
	dir := e.env.Dir
	if err := datadir.CheckLinks(dir); err != nil {
		return identity.Record{}, datadir.StoreError(err)
	}
	e.lock, err = datadir.LockDragonboat(filepath.Join(dir, datadir.DragonboatLock))
	if err != nil {
		return identity.Record{}, datadir.StartError(err)
	}
	r, found, err := file.Read()
	err = datadir.StoreError(err)
	switch {
	case errors.Is(err, datadir.ErrCorrupt):
		corrupt = cmp.Or(corrupt, err)
		found = false
	case err != nil:
		return r, err
	case found && r.Node != e.env.NodeID && r.Blank() && !c.Used:
		found = false // the NodeID was corrected before the directory got any data
	case found && r.Node != e.env.NodeID:
		return r, fmt.Errorf("%w: it belongs to node %d", bourse.ErrForeignDir, r.Node)
	case found && r.Blank() && (datadir.Exists(dir, datadir.DragonboatFile) || datadir.HasPebbleStore(dir)):
		found = false // an earlier release has run here since
	case found && r.Phase == identity.Member && !c.Used:
		corrupt = cmp.Or(corrupt, datadir.MissingLog(dir))
	case !found && c.Used:
		corrupt = cmp.Or(corrupt, e.lostIdentity())
	}
	if !found {
		r = identity.First(e.env.NodeID, c.Used, len(e.env.Cluster.Members()) == 1 && !e.env.Joins, randid.New)
		if table := e.env.Cluster.Table(); table != nil && c.Used {
			r.Cluster = table.Cluster
			r.Upgraded = false
		}
	}
	if corrupt != nil {
		if !e.rejoinsIfCorrupt() {
			return r, corrupt
		}
		e.corrupt = corrupt
		if !found {
			r.Upgraded = false // it is not known which cluster the data was from
		}
		r.Recovering = false
		if r.Phase == identity.Diverged {
			return r, nil // without a pardon, since the cluster cannot go on from corrupt data
		}
		// not stored: KeepDamaged can still use the data
		r.Phase = identity.Lost
		r.Cause = identity.Corrupt

		if datadir.Exists(dir, datadir.RestoredFile) { // renew removes it
			r = r.AcceptRestored()
		}
		return r, nil
	}
	pardon := datadir.Exists(dir, datadir.RestoredFile)
	if pardon && len(e.env.Cluster.Members()) > 1 {
		r = r.AcceptRestored()
		e.env.Logger.Warn("restored copies are accepted; elections need the votes of all members until this node has caught up")
	}
	if r.Phase == identity.Member && !c.Used {
		err = c.Assign(datadir.Owner{Node: r.Node})
	}
	if err == nil && (!found || pardon) {
		err = file.Write(r)
	}
	if err == nil && pardon {
		err = cmp.Or(os.Remove(filepath.Join(dir, datadir.RestoredFile)), datadir.SyncDir(dir))
	}
	return r, datadir.StoreError(err)
}

// probe asks the other members about this node's data. It reports whether the data may be opened: a node that learns only later that it is
// an old copy has to restart.
func (e *Starter) probe() bool {
	limit := time.NewTimer(timing.ProbeTimeout)
	defer limit.Stop()
	for probed := false; !probed; {
		changed := e.env.Peers.Changed()
		e.env.Identity.Consult(func(rules *identity.Node) { probed = rules.Probed() })
		if probed || e.env.Cluster.Removed() {
			break
		}
		select {
		case <-changed:
		case <-limit.C:
			e.env.Identity.Consult(func(rules *identity.Node) { rules.Facts.Probed = true })
		}
	}
	excluded := false
	e.env.Identity.Consult(func(rules *identity.Node) { excluded = rules.Excluded() })
	return !excluded
}
