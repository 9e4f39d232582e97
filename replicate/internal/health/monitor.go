package health

import (
	"context"
	"encoding/json"
	"log/slog"
	"slices"
	"sync/atomic"
	"time"

	"github.com/boursemq/bourse/internal/direct"
	"github.com/boursemq/bourse/internal/diskhealth"
	"github.com/boursemq/bourse/internal/jobhealth"
	"github.com/boursemq/bourse/replicate/internal/clustermap"
	"github.com/boursemq/bourse/replicate/internal/identity"
	"github.com/boursemq/bourse/replicate/internal/peers"
	"github.com/boursemq/bourse/replicate/internal/problems"
	"github.com/boursemq/bourse/replicate/internal/stopper"
	"github.com/boursemq/bourse/replicate/internal/timing"
)

// Monitor finds out whether a node has caught up, and which problems its cluster has. Its methods may be called concurrently.
type Monitor struct {
	env      Env
	progress progress

	definitions atomic.Pointer[string]            // see SetDefinitions
	jobs        atomic.Pointer[jobhealth.Monitor] // see ShareJobProblems
}

// Env is what a Monitor needs from its node.
type Env struct {
	// These are from the node's Config.
	NodeID  uint64
	Address string
	Zone    string
	Joins   bool
	Expect  int
	Timing  timing.Timeouts
	Logger  *slog.Logger

	Cluster  *clustermap.Map
	Peers    *peers.Table
	Problems *problems.List
	Stopper  *stopper.Stopper
	Identity Identity
	Disk     *diskhealth.Meter
	Clocks   *Clocks

	// Groups returns the groups of which the node has a replica, in ascending order.
	Groups func() []Group

	// IsOpen reports whether the node has a log of a group, with or without a replica.
	IsOpen func(groupID uint64) bool

	Running  func() bool                 // Dragonboat has started
	Leaving  func() bool                 // the node is giving up its leaderships
	Drained  func() bool                 // it is being removed, and its broker has shut down
	Features func() []string             // as in its hellos
	Space    func() peers.SpaceReport    // likewise
	Transfer func() peers.TransferReport // likewise; may be nil
	Changes  func() map[uint64]string    // see peers.ProgressReport.Changes

	// Elections is logapi.Report.Elections.
	Elections func() uint64

	// Announce sends a hello to all members now.
	Announce func()
}

// Identity says whose data may vote. fencing.Tracker implements it, and describes the methods.
type Identity interface {
	Votes() bool
	Carries(node uint64) bool
	State() (identity.Record, identity.Status)
}

// Group is a Raft group of which the node has a replica. group.Log implements it, and describes the methods.
type Group interface {
	ID() uint64
	Machine() direct.Replica
	Proxied() bool
	StoredRange() (before, last uint64)
	AppliedIndex() uint64
	IsRestoring() bool
	LeaderChanges() uint64
	VerifyCaughtUp(ctx context.Context, timeout time.Duration) bool
}

// New returns a monitor whose node has not caught up yet.
func New(env Env) *Monitor { return &Monitor{env: env} }

// CaughtUp reports whether the node has recently confirmed that it has applied all that was committed in its groups.
func (h *Monitor) CaughtUp(now time.Time) bool {
	ok, _ := h.progress.caughtUp(now, h.caughtUpFor())
	return ok
}

// ProgressReport returns the section of a hello that says how far the node has caught up, and which problems it has found.
func (h *Monitor) ProgressReport() peers.ProgressReport {
	r := h.ownProgress(time.Now())
	r.Definitions = h.ownDefinitions()
	r.Problems = toReport(h.env.Problems.All())
	r.Jobs = h.ownJobProblems(r.Problems)
	return r
}

// toReport returns as many of the problems as fit a hello.
func toReport(all []problems.Problem) (reported []peers.ReportedProblem) {
	size := 0
	for _, p := range all[:min(len(all), maxReportedProblems)] {
		text, _ := json.Marshal(p.Text) // a string cannot fail
		size += len(text)
		if size > MaxReportedBytes {
			break
		}
		reported = append(reported, peers.ReportedProblem{Kind: p.Kind, Node: p.Node, Text: p.Text})
	}
	return reported
}

// ownProgress is ProgressReport without the problems.
func (h *Monitor) ownProgress(now time.Time) peers.ProgressReport {
	r := peers.ProgressReport{Votes: h.env.Running() && h.env.Identity.Votes(), Leaving: h.env.Leaving() || h.env.Stopper.Stopped()}
	r.CaughtUp = h.CaughtUp(now)
	r.Shutdown = h.env.Cluster.OwnShutdown()
	r.Drained = h.env.Drained()
	r.Changes = h.env.Changes()
	r.Stored, r.Lag = h.progress.storedAndLag()
	for _, id := range h.env.Cluster.Others() {
		if h.env.Peers.View(id).Exchanges() {
			r.Reaches = append(r.Reaches, id)
		}
	}
	return r
}

// Run raises and clears the problems that follow from the state of the members, until the node stops.
func (h *Monitor) Run() {
	h.env.Stopper.Go(func() { h.watchProgress(h.env.Stopper.Context()) }) // until Close, which waits for it
	h.env.Stopper.Go(h.explainSlowStart)                                  // likewise
	w := problemWatch{problems: h.env.Problems, grace: max(problemGrace, 3*h.env.Timing.Election())}
	disk := diskWatch{env: &h.env, state: diskhealth.OK}
	for h.env.Stopper.Sleep(4 * h.env.Timing.RTT) {
		now := time.Now()
		var views []peers.View
		for _, id := range h.env.Cluster.Others() {
			views = append(views, h.env.Peers.View(id))
		}
		diskChanged := disk.check(&w, views, now)
		if askClocks := h.env.Clocks.check(&w, now); askClocks || diskChanged {
			h.env.Announce()
		}
		if !slices.ContainsFunc(views, func(v peers.View) bool { return v.Contact != peers.Untried }) {
			continue // it has no peers, or has not tried them yet
		}
		c := h.Census(now)
		if !c.HasMajority() {
			h.progress.invalidate()
		}
		w.raiseOwn(c, views, now)
		w.compareDefinitions(c, h.ownDefinitions(), views, now)
		w.adoptReported(c, views, now)
	}
}

// explainSlowStart logs what a node waits for that is not ready soon after its start. Its calls block meanwhile, and a problem is raised
// only after timing.StartGrace. A node without a cluster says so itself.
func (h *Monitor) explainSlowStart() {
	if h.env.Cluster.Seeker() != nil || !h.env.Stopper.Sleep(problemGrace) {
		return
	}
	if why := h.Report().NotReady; why != "" {
		h.env.Logger.Info("this node has started, and its calls wait until it is ready", "why", why)
	}
}
