package replicate

import (
	"fmt"
	"math"
	"sync/atomic"
)

// reporter tells the other nodes about the groups that this node leads, and collects their reports, since no node of a placed cluster
// sees all groups. One goroutine calls exchangeReports; anyone may call ledGroups.
type reporter struct {
	env    reporterEnv
	report atomic.Pointer[[]ledGroup] // never modified
	told   news
}

// reporterEnv is what a reporter needs from its node.
type reporterEnv struct {
	NodeID  uint64
	Cluster *clusterMap
	Peers   *peers
	Groups  *registry

	// These return sections of the node's hello.
	Progress func() progressReport
	Space    func() spaceReport
	Features func() []string

	// Announce sends a hello to all members now.
	Announce func()
}

// newReporter returns the reporter of a node.
func newReporter(env reporterEnv) *reporter { return &reporter{env: env} }

// ledGroups returns the section of a hello about the groups that this node leads.
func (r *reporter) ledGroups() []ledGroup {
	if all := r.report.Load(); all != nil {
		return *all
	}
	return nil
}

// exchangeReports renews this node's report, and collects those of all members.
func (r *reporter) exchangeReports() {
	var own []ledGroup
	leaders := map[uint64]ledGroup{}
	for _, l := range r.env.Groups.openLogs() {
		leader, term := l.ledBy()
		if leader != r.env.NodeID || l.id() == 1 || len(own) == mostReported {
			continue
		}
		g := ledGroup{Shard: l.id(), Term: term, Bytes: l.getReplica().snapshotBytes(), node: leader}
		g.Load, _ = r.env.Groups.progress(l.id())
		_, g.Index = l.storedRange()
		g.Bytes += l.bodyBytes()
		own = append(own, g)
		leaders[l.id()] = g
	}
	r.report.Store(&own)
	r.announceNews()
	for _, node := range r.env.Cluster.peerIDs() {
		if h := r.env.Peers.view(node).accepted(); h != nil {
			for _, g := range h.Leads {
				g.node = node
				g.Bytes = max(g.Bytes, 0)
				g.Load = math.Max(g.Load, 0)
				if g.Term > leaders[g.Shard].Term {
					leaders[g.Shard] = g
				}
			}
		}
	}
	r.env.Cluster.setLedGroups(leaders)
}

// news is the part of a hello that others must not learn late.
type news struct {
	state    string
	headroom int64
}

// announceNews sends hellos if they have news, since a large cluster sends few otherwise.
func (r *reporter) announceNews() {
	p, headroom, told := r.env.Progress(), r.env.Space().Headroom, &r.told
	state := fmt.Append(nil, p.Votes, p.CaughtUp, p.Leaving, p.Changes, p.Reaches, r.env.Features())
	for _, problem := range p.Problems {
		state = fmt.Append(state, problem.Kind, problem.Node)
	}
	for _, g := range r.ledGroups() { // guests of a leader that has fallen silent learn of its successor only so
		state = fmt.Append(state, g.Shard, g.Term)
	}
	if change := headroom - told.headroom; string(state) != told.state || max(change, -change) > max(told.headroom/8, 1<<20) {
		*told = news{string(state), headroom}
		r.env.Announce()
	}
}
