package bootstrap

import (
	"cmp"
	"errors"
	"fmt"
	"path/filepath"
	"time"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/replicate/internal/datadir"
	"github.com/boursemq/bourse/replicate/internal/identity"
	"github.com/boursemq/bourse/replicate/internal/randid"
	"github.com/boursemq/bourse/replicate/internal/timing"
)

// identify locks the directory and returns its identity record, which it creates if there is none. corrupt is the corruption that Start has
// found so far, or nil.
func (s *Starter) identify(file *datadir.IdentityStore, c *datadir.Contents, corrupt error) (_ identity.Record, err error) {
	dir := s.env.Dir
	if err := datadir.CheckLinks(dir); err != nil {
		return identity.Record{}, datadir.StoreError(err)
	}
	s.lock, err = datadir.LockDragonboat(filepath.Join(dir, datadir.DragonboatLock))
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
	case found && r.Node != s.env.NodeID && r.Blank() && !c.Used:
		found = false // the NodeID was corrected before the directory got any data
	case found && r.Node != s.env.NodeID:
		return r, fmt.Errorf("%w: it belongs to node %d", bourse.ErrForeignDir, r.Node)
	case found && r.Blank() && (datadir.Exists(dir, datadir.DragonboatFile) || datadir.HasPebbleStore(dir)):
		found = false // a release without IDENTITY has stored data here since
	case found && r.Phase == identity.Member && !c.Used:
		corrupt = cmp.Or(corrupt, datadir.MissingLog(dir))
	case !found && c.Used:
		corrupt = cmp.Or(corrupt, s.lostIdentity())
	}
	if !found {
		r = identity.First(s.env.NodeID, c.Used, len(s.env.Cluster.Members()) == 1 && !s.env.Joins, randid.New)
		if table := s.env.Cluster.Table(); table != nil && c.Used {
			r.Cluster = table.Cluster
			r.Upgraded = false
		}
	}
	if corrupt != nil {
		if !s.rejoinsIfCorrupt() {
			return r, corrupt
		}
		s.corrupt = corrupt
		if !found {
			r.Upgraded = false // it is not known which cluster the data was from
		}
		r.Recovering = false
		if r.Phase == identity.Diverged {
			return r, nil // RESTORED is ignored, because the cluster cannot continue from corrupt data
		}
		// This record is not stored, so that a later start with KeepDamaged can still use the data.
		r.Phase = identity.Lost
		r.Cause = identity.Corrupt

		if datadir.Exists(dir, datadir.RestoredFile) { // datadir.Renew removes the file
			r = r.AcceptRestored()
		}
		return r, nil
	}
	accepted := datadir.Exists(dir, datadir.RestoredFile)
	if accepted && len(s.env.Cluster.Members()) > 1 {
		r = r.AcceptRestored()
		s.env.Logger.Warn("restored copies are accepted; elections need the votes of all members until this node has caught up")
	}
	if r.Phase == identity.Member && !c.Used {
		err = c.Assign(datadir.Owner{Node: r.Node})
	}
	if err == nil && (!found || accepted) {
		err = file.Write(r)
	}
	if err == nil && accepted {
		err = datadir.Remove(filepath.Join(dir, datadir.RestoredFile))
	}
	return r, datadir.StoreError(err)
}

// probe waits for the first answers of the other members, and reports whether they let this node's data vote. Asking first avoids a
// restart: a node that learns only later that it is an old copy has to fail.
func (s *Starter) probe() bool {
	limit := time.NewTimer(timing.ProbeTimeout)
	defer limit.Stop()
	for probed := false; !probed; {
		changed := s.env.Peers.Changed()
		s.env.Identity.Consult(func(rules *identity.Node) { probed = rules.Probed() })
		if probed || s.env.Cluster.Removed() {
			break
		}
		select {
		case <-changed:
		case <-limit.C:
			s.env.Identity.Consult(func(rules *identity.Node) { rules.Facts.Probed = true })
		}
	}
	excluded := false
	s.env.Identity.Consult(func(rules *identity.Node) { excluded = rules.Excluded() })
	return !excluded
}
