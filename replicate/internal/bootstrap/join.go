package bootstrap

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/boursemq/bourse/replicate/internal/datadir"
	"github.com/boursemq/bourse/replicate/internal/discovery"
	"github.com/boursemq/bourse/replicate/internal/identity"
	"github.com/boursemq/bourse/replicate/internal/problems"
)

// findCluster forms a cluster or joins one. It returns when the node is a member, or when ctx has ended.
func (w *watcher) findCluster(ctx context.Context) {
	defer w.env.Problems.Clear(problems.Joining, w.env.NodeID)
	if w.env.OtherData && w.awaitRestoredCluster(ctx) {
		if err := w.starter.setOtherDataAside(); err != nil {
			w.exit(fmt.Errorf("replicate: start node %s in %s: %w", w.env.Cluster.Name(w.env.NodeID), w.env.Dir, err))
			return
		}
	}
	for said := ""; ctx.Err() == nil; {
		waits, err := "", w.checkFiles()
		if err != nil {
			w.exit(err)
			return
		}
		if w.env.Cluster.Table() == nil {
			waits, err = w.env.Finder.FormOrJoin(ctx, w.began)
		}
		if err == nil && w.env.Cluster.Table() != nil {
			err = w.becomeMember()
			if err == nil {
				return
			}
		}
		normal := w.env.Timing.Forming()
		if errors.Is(err, discovery.ErrSucceeding) {
			normal += 2 * w.env.Timing.Lease()
		} else if err != nil {
			waits = fmt.Sprintf("it cannot write to its directory: %v", err)
		}
		if waits == "" {
			w.env.Stopper.Sleep(w.env.Timing.RTT)
			continue
		}
		if !w.raiseJoining(waits, normal) && said == "" {
			said = waits
			w.env.Logger.Info("this node has no data, and looks for its cluster", "waits", waits)
		}
		w.env.Stopper.Sleep(w.env.Transport.PingInterval())
	}
}

// raiseJoining makes a problem of what the node waits for, and returns true, unless the wait is still of a normal length.
func (w *watcher) raiseJoining(waits string, normal time.Duration) bool {
	if time.Since(w.began) < normal {
		return false
	}
	text := fmt.Sprintf("node %s at %s is in no cluster yet: %s", w.env.Cluster.Name(w.env.NodeID), w.env.Address, waits)
	w.env.Problems.Raise(problems.Joining, w.env.NodeID, text)
	return true
}

// becomeMember gives an empty directory the log and the identity of the member that the table lists.
func (w *watcher) becomeMember() error {
	table := w.env.Cluster.Table()
	m, ok := table.Member(w.env.NodeID)
	if !ok { // the node was removed meanwhile, which package members reports
		return nil
	}
	_, err := w.env.Identity.StoreRecord(func(rules *identity.Node) (identity.Record, bool) {
		return identity.Record{Node: m.Node, Dir: rules.Record().Dir, Phase: identity.Member, Cluster: table.Cluster}, true
	}, func(identity.Record) error { // the log comes first, since a member without one counts as corrupt
		return w.starter.blank.Assign(datadir.OwnerIn(m))
	})
	if err == nil {
		w.env.Cluster.SetSeeker(nil)
	}
	return err
}
