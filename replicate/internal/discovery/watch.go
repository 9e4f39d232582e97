package discovery

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/boursemq/bourse/replicate/internal/datadir"
	"github.com/boursemq/bourse/replicate/internal/peers"
	"github.com/boursemq/bourse/replicate/internal/problems"
	"github.com/boursemq/bourse/replicate/internal/randid"
	"github.com/boursemq/bourse/replicate/internal/timing"
	"github.com/boursemq/bourse/replicate/internal/transport"
)

// idleSurveys is the number of rounds between two surveys while all Join addresses and all members answer.
const idleSurveys = 20

// Watch surveys the Join addresses until the node stops. It looks for members that have moved, for a newer table, and for a second cluster.
func (f *Finder) Watch(ctx context.Context) {
	for round, version := 0, uint64(0); f.env.Stopper.Sleep(f.surveyPause()); round++ {
		if table := f.env.Cluster.Table(); table != nil && table.Version != version { // a member at a Join address may have left
			round = 0
			version = table.Version
		}
		lost := slices.ContainsFunc(f.env.Cluster.Others(), func(node uint64) bool { return f.env.Peers.View(node).Contact != peers.Up })
		if f.env.Cluster.Seeker() != nil || !lost && round%idleSurveys != 0 {
			continue
		}
		var foreign string
		s := f.survey(ctx)
		if len(s.missing) > 0 { // an empty node that starts there must hear of this cluster before it forms one
			round = -1
		}
		for _, r := range s.replies {
			f.env.Tables.Adopt(r.Table)
			if r.Table != nil && f.env.Cluster.Table() != nil && r.Table.Cluster != f.env.Cluster.Table().Cluster {
				foreign = r.Address
			}
		}
		if foreign != "" {
			why := &peers.Refusal{Kind: problems.OtherCluster, Text: transport.TwoClusters(f.env.Address, foreign)}
			f.env.Transport.ReportRefusal(why, 0)
			round = -1
		}
	}
}

// surveyPause returns the time between two rounds. It grows with the size of a placed cluster, so that each Join address is called about as
// often as in a cluster of three.
func (f *Finder) surveyPause() time.Duration {
	if extra := time.Duration(len(f.env.Cluster.Members())-3) * f.env.Timing.Election() / 3; extra > 0 && f.env.Cluster.Placed() {
		return f.env.Timing.Election() + time.Duration(randid.New()%uint64(2*extra))
	}
	return f.env.Timing.Election()
}

// CheckAdvertise logs a warning if a member cannot reach itself at Config.Advertise. Members that know its former address may not notice
// the mistake, but new nodes cannot reach it. It raises no problem in Stats, because a network need not route a node's public address back
// to that node.
func (f *Finder) CheckAdvertise(ctx context.Context) {
	for began := time.Now(); f.env.Advertise != "" && f.env.Stopper.Sleep(f.env.Timing.Election()); {
		if f.env.Cluster.Seeker() != nil { // forming and admission check the address
			return
		}
		try, cancel := context.WithTimeout(ctx, transport.SilenceTimeout)
		r, err := f.env.Transport.Call(try, f.env.Advertise, transport.Call{})
		cancel()
		if err == nil && r.Node != f.env.NodeID {
			err = fmt.Errorf("node %s answers there", f.env.Cluster.Name(r.Node))
		}
		if err == nil || ctx.Err() != nil {
			return
		}
		if time.Since(began) >= timing.StartGrace { // its name may be new in DNS
			f.env.Logger.Warn("this node does not reach itself at Config.Advertise; correct that unless the other nodes reach it there",
				"address", f.env.Advertise, "err", err)
			return
		}
	}
}

// CheckAlone returns an error if this directory holds a cluster of one that has never run with Join, and Join leads to a node with other
// data. That happens if one backup is restored on every instance: each would be a cluster of its own, and run all jobs.
func (f *Finder) CheckAlone() error {
	if f.env.Cluster.Table() != nil || len(f.env.Cluster.Members()) > 1 {
		return nil
	}
	ctx, cancel := context.WithTimeout(f.env.Stopper.Context(), timing.ProbeTimeout)
	defer cancel()
	for _, r := range f.survey(ctx).replies {
		if r.Seeker == nil {
			return datadir.SettingError(fmt.Sprintf(
				"this directory holds a new cluster, but Config.Join leads to a node with other data at %q. "+
					"Import, restore or recover on one instance only, and start the others with empty directories", r.Address))
		}
	}
	return nil
}
