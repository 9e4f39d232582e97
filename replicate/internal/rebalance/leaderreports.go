package rebalance

import (
	"fmt"
	"math"
	"sync/atomic"

	"github.com/boursemq/bourse/replicate/internal/clustermap"
	"github.com/boursemq/bourse/replicate/internal/group"
	"github.com/boursemq/bourse/replicate/internal/peers"
)

// Reporter tells the other nodes about the groups that this node leads, and collects their reports, since no node of a placed cluster
// sees all groups. One goroutine calls exchangeReports; anyone may call LedGroups.
type Reporter struct {
	env       ReporterEnv
	report    atomic.Pointer[[]peers.LedGroup] // never modified
	announced urgentState
}

// ReporterEnv is what a reporter needs from its node.
type ReporterEnv struct {
	NodeID  uint64
	Cluster *clustermap.Map
	Peers   *peers.Table
	Groups  *group.Registry

	// These return sections of the node's hello.
	Progress func() peers.ProgressReport
	Space    func() peers.SpaceReport
	Features func() []string

	// Announce sends a hello to all members now.
	Announce func()
}

// NewReporter returns the reporter of a node.
func NewReporter(env ReporterEnv) *Reporter { return &Reporter{env: env} }

// LedGroups returns the section of a hello about the groups that this node leads.
func (r *Reporter) LedGroups() []peers.LedGroup {
	if all := r.report.Load(); all != nil {
		return *all
	}
	return nil
}

// exchangeReports renews this node's report, and collects those of all members.
func (r *Reporter) exchangeReports() {
	var own []peers.LedGroup
	leaders := map[uint64]peers.LedGroup{}
	for _, l := range r.env.Groups.AllHosted() {
		leader, term := l.LedBy()
		if leader != r.env.NodeID || l.ID() == 1 || len(own) == peers.MaxReportedGroups {
			continue
		}
		g := peers.LedGroup{Group: l.ID(), Term: term, Bytes: l.Replica().SnapshotBytes(), Leader: leader}
		g.Load, _ = r.env.Groups.Progress(l.ID())
		_, g.Index = l.StoredRange()
		g.Bytes += l.BodyBytes()
		own = append(own, g)
		leaders[l.ID()] = g
	}
	r.report.Store(&own)
	r.announceChanges()
	for _, node := range r.env.Cluster.PeerIDs() {
		if h := r.env.Peers.View(node).AcceptedHello(); h != nil {
			for _, g := range h.Leads {
				g.Leader = node
				g.Bytes = max(g.Bytes, 0)
				g.Load = math.Max(g.Load, 0)
				if g.Term > leaders[g.Group].Term {
					leaders[g.Group] = g
				}
			}
		}
	}
	r.env.Cluster.SetLedGroups(leaders)
}

// urgentState is the part of a hello that other nodes must learn without delay.
type urgentState struct {
	state    string
	headroom int64
}

// announceChanges sends hellos at once if the urgentState has changed, since a large cluster otherwise sends them rarely.
func (r *Reporter) announceChanges() {
	p, headroom, told := r.env.Progress(), r.env.Space().Headroom, &r.announced
	state := fmt.Append(nil, p.Votes, p.CaughtUp, p.Leaving, p.Changes, p.Reaches, r.env.Features())
	for _, problem := range p.Problems {
		state = fmt.Append(state, problem.Kind, problem.Node)
	}
	// This is the only way for the proxies of a silent leader to learn of its successor.
	for _, g := range r.LedGroups() {
		state = fmt.Append(state, g.Group, g.Term)
	}
	if change := headroom - told.headroom; string(state) != told.state || max(change, -change) > max(told.headroom/8, 1<<20) {
		*told = urgentState{string(state), headroom}
		r.env.Announce()
	}
}
