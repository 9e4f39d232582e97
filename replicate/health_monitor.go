package replicate

import (
	"context"
	"encoding/json"
	"slices"
	"time"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/replicate/internal/identity"
)

// health finds out whether a node has caught up, and which problems its cluster has. Its methods may be called concurrently.
type health struct {
	env      healthEnv
	progress progress
}

// healthEnv is what a health needs from its node.
type healthEnv struct {
	// These are from the node's Config.
	NodeID  uint64
	Address string
	Zone    string
	Joins   bool
	Expect  int
	Timing  timings

	Cluster  *clusterMap
	Peers    *peers
	Problems *problems
	Stopper  *stopper
	Identity healthIdentity

	// Groups returns the groups of which the node has a replica, in ascending order.
	Groups func() []checkedGroup

	// IsOpen reports whether the node has a log of a group, with or without a replica.
	IsOpen func(groupID uint64) bool

	Running  func() bool              // Dragonboat has started
	Leaving  func() bool              // the node is giving up its leaderships
	Drained  func() bool              // it is being removed, and its broker has shut down
	Features func() []string          // as in its hellos
	Space    func() spaceReport       // likewise
	Changes  func() map[uint64]string // see progressReport.Changes

	// Announce sends a hello to all members now.
	Announce func()
}

// healthIdentity says whose data may vote. roster implements it, and describes the methods.
type healthIdentity interface {
	votes() bool
	carries(node uint64) bool
	standing() (identity.Record, identity.Status)
}

// checkedGroup is a Raft group of which the node has a replica. shardLog implements it, and describes the methods.
type checkedGroup interface {
	id() uint64
	stateMachine() bourse.Machine
	proxied() bool
	storedRange() (before, last uint64)
	appliedIndex() uint64
	isRestoring() bool
	leaderChanges() uint64
	reads(ctx context.Context) bool
}

// newHealth returns a monitor whose node has not caught up yet.
func newHealth(env healthEnv) *health { return &health{env: env} }

// caughtUp reports whether the node has lately had all that was committed in its groups.
func (h *health) caughtUp(now time.Time) bool {
	ok, _ := h.progress.caughtUp(now, h.caughtUpFor())
	return ok
}

// progressReport returns the section of a hello that says how far the node has caught up, and which problems it has found.
func (h *health) progressReport() progressReport {
	r := h.ownProgress(time.Now())
	r.Problems = toTell(h.env.Problems.all())
	return r
}

// toTell returns as many of the problems as fit a hello.
func toTell(all []problem) (told []toldProblem) {
	size := 0
	for _, p := range all[:min(len(all), maxToldProblems)] {
		text, _ := json.Marshal(p.text) // a string cannot fail
		size += len(text)
		if size > maxToldBytes {
			break
		}
		told = append(told, toldProblem{Kind: p.kind, Node: p.node, Text: p.text})
	}
	return told
}

// ownProgress is progressReport without the problems.
func (h *health) ownProgress(now time.Time) progressReport {
	r := progressReport{Votes: h.env.Running() && h.env.Identity.votes(), Leaving: h.env.Leaving() || h.env.Stopper.isStopped()}
	r.CaughtUp = h.caughtUp(now)
	r.Drained = h.env.Drained()
	r.Changes = h.env.Changes()
	r.Stored, r.Lag = h.progress.figures()
	for _, id := range h.env.Cluster.others() {
		if h.env.Peers.view(id).exchanges() {
			r.Reaches = append(r.Reaches, id)
		}
	}
	return r
}

// watchHealth raises and clears the problems that follow from the state of the members, until Close.
func (h *health) watchHealth() {
	h.env.Stopper.Go(func() { h.watchProgress(h.env.Stopper.Context()) }) // until Close, which waits for it
	w := healthWatch{problems: h.env.Problems, grace: max(problemGrace, 3*h.env.Timing.election())}
	for h.env.Stopper.waits(4 * h.env.Timing.RTT) {
		now := time.Now()
		var views []peerView
		for _, id := range h.env.Cluster.others() {
			views = append(views, h.env.Peers.view(id))
		}
		if !slices.ContainsFunc(views, func(v peerView) bool { return v.contact != contactNone }) {
			continue // it has no peers, or has not tried them yet
		}
		c := h.census(now)
		if !c.hasMajority() {
			h.progress.lose()
		}
		w.judge(c, views, now)
		w.listen(c, views, now)
	}
}
