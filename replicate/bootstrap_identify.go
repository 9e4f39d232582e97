package replicate

import (
	"cmp"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"time"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/replicate/internal/identity"
)

// identify locks the directory and returns its record, which it creates if there is none. corrupt is the error of openContents.
func (e *entry) identify(file *recordFile, c *contents, corrupt error) (_ identity.Record, err error) {
	dir := e.env.Dir
	if err := checkLinks(dir); err != nil {
		return identity.Record{}, storeError(err)
	}
	e.lock, err = lockLibrary(filepath.Join(dir, libraryLock))
	if err != nil {
		return identity.Record{}, started(err)
	}
	r, found, err := file.read()
	err = storeError(err)
	switch {
	case errors.Is(err, errCorrupt):
		corrupt = cmp.Or(corrupt, err)
		found = false
	case err != nil:
		return r, err
	case found && r.Node != e.env.NodeID && r.Blank() && !c.used:
		found = false // the NodeID was corrected before the directory got any data
	case found && r.Node != e.env.NodeID:
		return r, fmt.Errorf("%w: it belongs to node %d", bourse.ErrForeignDir, r.Node)
	case found && r.Blank() && (exists(dir, libraryFile) || hasLibraryStore(dir)):
		found = false // an earlier release has run here since
	case found && r.Phase == identity.Member && !c.used:
		corrupt = cmp.Or(corrupt, missingLog(dir))
	case !found && c.used:
		corrupt = cmp.Or(corrupt, e.lostIdentity())
	}
	if !found {
		r = identity.First(e.env.NodeID, c.used, len(e.env.Cluster.members()) == 1 && !e.env.Joins, newStreamID)
		if table := e.env.Cluster.table(); table != nil && c.used {
			r.Cluster = table.Cluster
			r.Upgraded = false
		}
	}
	if corrupt != nil {
		if !e.mendsDamage() {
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

		if exists(dir, restoredFile) { // renew removes it
			r = r.Pardoned()
		}
		return r, nil
	}
	pardon := exists(dir, restoredFile)
	if pardon && len(e.env.Cluster.members()) > 1 {
		r = r.Pardoned()
		e.env.Logger.Warn("restored copies are accepted; elections need the votes of all members until this node has caught up")
	}
	if r.Phase == identity.Member && !c.used {
		err = c.assign(owner{node: r.Node})
	}
	if err == nil && (!found || pardon) {
		err = file.write(r)
	}
	if err == nil && pardon {
		err = cmp.Or(os.Remove(filepath.Join(dir, restoredFile)), syncDir(dir))
	}
	return r, storeError(err)
}

// probe asks the other members about this node's data. It reports whether the data may be opened: a node that learns only later that it is
// an old copy has to restart.
func (e *entry) probe() bool {
	limit := time.NewTimer(probeLimit)
	defer limit.Stop()
	for probed := false; !probed; {
		changed := e.env.Peers.changed()
		e.env.Identity.consult(func(rules *identity.Node) { probed = rules.Probed() })
		if probed || e.env.Cluster.removed() {
			break
		}
		select {
		case <-changed:
		case <-limit.C:
			e.env.Identity.consult(func(rules *identity.Node) { rules.Facts.Probed = true })
		}
	}
	excluded := false
	e.env.Identity.consult(func(rules *identity.Node) { excluded = rules.Excluded() })
	return !excluded
}
