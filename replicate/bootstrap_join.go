package replicate

import (
	"context"
	"fmt"
	"time"

	"github.com/boursemq/bourse/replicate/internal/identity"
)

// seek forms a cluster or joins one. It returns when the directory is that of a member, or ctx has ended.
func (w *rosterWatch) seek(ctx context.Context) {
	defer w.env.Problems.clear(problemJoining, w.env.NodeID)
	for said := ""; ctx.Err() == nil; {
		waits, err := "", w.checkFiles()
		if err != nil {
			w.leave(err)
			return
		}
		if w.env.Cluster.table() == nil {
			waits, err = w.env.Finder.seekOnce(ctx, w.began)
		}
		if err == nil && w.env.Cluster.table() != nil {
			err = w.takeSeat()
			if err == nil {
				return
			}
		}
		if err != nil {
			waits = fmt.Sprintf("it cannot write to its directory: %v", err)
		}
		if waits == "" {
			w.env.Stopper.waits(w.env.Timing.RTT)
			continue
		}
		text := fmt.Sprintf("node %d at %s is in no cluster yet: %s", w.env.NodeID, w.env.Address, waits)
		if time.Since(w.began) >= w.env.Timing.formWait() {
			w.env.Problems.raise(problemJoining, w.env.NodeID, text)
		} else if said == "" {
			said = waits
			w.env.Logger.Info("this node has no data, and looks for its cluster", "waits", waits)
		}
		w.env.Stopper.waits(w.env.Transport.pingEvery())
	}
}

// takeSeat makes an empty directory that of the member which its table names.
func (w *rosterWatch) takeSeat() error {
	table := w.env.Cluster.table()
	m, ok := table.Member(w.env.NodeID)
	if !ok { // watchMembers reports that
		return nil
	}
	_, err := w.env.Identity.storeRecord(func(rules *identity.Node) (identity.Record, bool) {
		return identity.Record{Node: m.Node, Dir: rules.Record().Dir, Phase: identity.Member, Cluster: table.Cluster}, true
	}, func(identity.Record) error { // the log comes first, since a member without one counts as corrupt
		return w.e.blank.assign(ownerIn(m))
	})
	if err == nil {
		w.env.Cluster.setSeeking(nil)
	}
	return err
}
