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
	for round, version := 0, uint64(0); f.awaitRound(); round++ {
		if table := f.env.Cluster.Table(); table != nil && table.Version != version { // a member at a Join address may have left
			round = 0
			version = table.Version
		}
		lost := slices.ContainsFunc(f.env.Cluster.Others(), func(node uint64) bool { return f.env.Peers.View(node).Contact != peers.Up })
		if f.env.Cluster.Seeker() != nil {
			continue
		}
		held := f.env.Cluster.Held() != ""
		if !lost && !held && round%idleSurveys != 0 {
			f.env.Arbiter.noteService(nil)
			continue
		}
		var foreign string
		var further []string
		if held {
			further = f.absentMembers()
		}
		s := f.survey(ctx, further...)
		if ctx.Err() != nil {
			return // the survey is incomplete
		}
		f.adoptTables(s)
		if err := f.judge(s); err != nil {
			if f.env.Shortages.Note(err) {
				round = -1 // the next round tries again
				continue
			}
			// The broker has loaded data that must not serve.
			f.env.Exit(fmt.Errorf("replicate: node %s stops, and its process must start again: %w", f.env.Cluster.Name(f.env.NodeID), err))
			return
		}
		if len(s.missing) > 0 { // an empty node that starts there must hear of this cluster before it forms one
			round = -1
		}
		for _, r := range s.replies {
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

// awaitRound waits for the next round, and returns false if the node stops first. The pause of a large cluster can exceed a lease, which
// the arbiter would take for a break in service, so the service is noted meanwhile.
func (f *Finder) awaitRound() bool {
	left, step := f.surveyPause(), f.env.Timing.Lease()/4
	for ; left > step; left -= step {
		if !f.env.Stopper.Sleep(step) {
			return false
		}
		f.env.Arbiter.noteService(nil)
	}
	return f.env.Stopper.Sleep(left)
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

// FirstSurvey begins the survey of a node that starts with data. The result waits for the survey, for little more than timing.ProbeTimeout,
// and passes it to the arbiter. If DNS takes longer, the node stays held until Watch has surveyed.
func (f *Finder) FirstSurvey() (judge func() error) {
	done, late := make(chan surveyResult, 1), time.After(timing.ProbeTimeout*5/4)
	go func() { // ends with its calls and lookups, which end with the transport
		ctx, cancel := context.WithTimeout(f.env.Stopper.Context(), timing.ProbeTimeout)
		defer cancel()
		done <- f.survey(ctx, f.absentMembers()...)
	}()
	return func() error {
		select {
		case s := <-done:
			f.adoptTables(s)
			if err := f.checkAlone(s); err != nil {
				return err
			}
			return f.judge(s)
		case <-late:
			return nil
		}
	}
}

// absentMembers returns the addresses of the members that are not known to be up. A restored node may have taken one, before DNS says so.
func (f *Finder) absentMembers() (addresses []string) {
	for _, node := range f.env.Cluster.Others() {
		if address := f.env.Cluster.AddressOf(node); f.env.Peers.View(node).Contact != peers.Up && f.env.Transport.MayDial(address) {
			addresses = append(addresses, address)
		}
	}
	return addresses
}

func (f *Finder) adoptTables(s surveyResult) {
	for _, r := range s.replies {
		f.env.Tables.Adopt(r.Table)
	}
}

// judge passes a survey to the arbiter, unless the node was removed, and so serves no more.
func (f *Finder) judge(s surveyResult) error {
	if f.env.Cluster.Removed() {
		return nil
	}
	return f.env.Arbiter.judge(s)
}

// checkAlone returns an error if this directory holds a cluster of one that has never run with Join, and Join leads to a node with other
// data. That happens if one backup is restored on every instance: each would be a cluster of its own, and run all jobs. A directory with a
// Config.RestoreID waits instead.
func (f *Finder) checkAlone(s surveyResult) error {
	if f.env.Cluster.Table() != nil || len(f.env.Cluster.Members()) > 1 || f.env.Arbiter.Restoration().ID != "" || otherData(s) == "" {
		return nil
	}
	return datadir.SettingError(otherData(s))
}
