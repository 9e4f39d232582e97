package revive

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/replicate/internal/chansync"
	"github.com/boursemq/bourse/replicate/internal/clustermap"
	"github.com/boursemq/bourse/replicate/internal/group"
	"github.com/boursemq/bourse/replicate/internal/layout"
	"github.com/boursemq/bourse/replicate/internal/raftentry"
	"github.com/boursemq/bourse/replicate/internal/rafthost"
	"github.com/boursemq/bourse/replicate/internal/shortage"
	"github.com/boursemq/bourse/replicate/internal/stopper"
	"github.com/boursemq/bourse/replicate/internal/timing"
	"github.com/boursemq/bourse/replicate/internal/transport"
)

// Reviver is a node's part in revivals. Its methods may be called concurrently.
type Reviver struct {
	env   Env
	lease lease

	rescuing      chansync.Mutex // held while the data that was set aside is read
	failedRescues sync.Map       // by rescueAttempt
}

// Env is what a Reviver needs from its node.
type Env struct {
	NodeID    uint64
	Dir       string
	Timing    timing.Timeouts
	Logger    *slog.Logger
	Cluster   *clustermap.Map
	Stopper   *stopper.Stopper
	Transport *transport.Transport
	Host      *rafthost.Host
	Groups    *group.Registry
	Shortages *shortage.Watch

	// Slept returns the total time for which the machine was suspended.
	Slept func() time.Duration

	// HasRoom reports whether the disk can take so many more bytes.
	HasRoom func(bytes int64) bool

	// Reached is called between the steps of Supersede. It is for tests, and may be nil.
	Reached func(step string)
}

// New returns the reviver of a node.
func New(env Env) *Reviver {
	return &Reviver{env: env, lease: lease{start: time.Now(), slept: env.Slept}}
}

// Revive implements direct.ClusterNode.
func (r *Reviver) Revive(ctx context.Context, plans map[uint64]string) error {
	if err := r.decide(ctx, plans); err != nil {
		return err
	}
	for groupID, plan := range plans {
		if err := r.awaitRevived(ctx, groupID, plan); err != nil {
			return fmt.Errorf("the revival of Raft group %d has begun, and is not known to be complete: %w: %w",
				groupID, bourse.ErrUnknownOutcome, err)
		}
	}
	return nil
}

// decide returns nil when the layout has the revivals of all plans.
func (r *Reviver) decide(ctx context.Context, plans map[uint64]string) error {
	for proposed := false; ; proposed = true {
		change, err := r.undecided(ctx, plans)
		if _, refused := errors.AsType[*engine.InvalidError](err); err != nil && proposed && !refused {
			return fmt.Errorf("%w: %w", bourse.ErrUnknownOutcome, err)
		}
		if err != nil || len(change.Groups) == 0 {
			return err
		}
		if !r.propose(ctx, change) {
			_ = r.env.Stopper.SleepContext(ctx, r.env.Timing.RTT) // the next round meets the same error
		}
	}
}

// undecided returns the change for the plans that the layout does not have yet, if they are all still current.
func (r *Reviver) undecided(ctx context.Context, plans map[uint64]string) (change layout.Change, _ error) {
	if err := r.catchUp(ctx); err != nil {
		return change, err
	}
	for _, groupID := range slices.Sorted(maps.Keys(plans)) {
		if hasPlan(r.env.Cluster.GroupLayout(groupID), plans[groupID]) {
			continue
		}
		p, err := r.plan(ctx, groupID)
		if err != nil {
			return change, err
		}
		if p.ID != plans[groupID] {
			return change, engine.Invalid("plan", "is out of date, since the replicas of Raft group %d have changed; ask for a new plan",
				groupID)
		}
		change.Groups = append(change.Groups, p.group.Reviving(p.survivor, p.ID))
	}
	return change, nil
}

func hasPlan(g *layout.Group, plan string) bool {
	return g.Incarnation() != 0 && g.Revival.Plan == plan
}

// awaitRevived returns when a revived group has a leader.
func (r *Reviver) awaitRevived(ctx context.Context, groupID uint64, plan string) error {
	for {
		g, l := r.env.Cluster.GroupLayout(groupID), r.env.Groups.Find(groupID)
		switch {
		case !hasPlan(g, plan):
			return errors.New("a later revival has replaced it")
		case l != nil && !g.IsReviving():
			return l.CatchUp(ctx)
		}
		if err := r.env.Stopper.SleepContext(ctx, r.env.Timing.RTT); err != nil {
			return fmt.Errorf("it continues while node %s is up: %w", r.env.Cluster.Name(g.Revival.Survivor.Node), err)
		}
	}
}

// catchUp returns when this node has the layout that was committed before the call.
func (r *Reviver) catchUp(ctx context.Context) error {
	first := r.env.Groups.Hosted(1)
	if first == nil {
		return fmt.Errorf("%w: this node is not part of a running cluster", bourse.ErrNoQuorum)
	}
	if err := first.CatchUp(ctx); err != nil {
		return err
	}
	if first.IsClosing() { // it may have skipped the entries
		return bourse.ErrClosed
	}
	return nil
}

// propose proposes a change of the layout once, and reports whether at least a part of it is known to have been applied.
func (r *Reviver) propose(ctx context.Context, change layout.Change) bool {
	text, _ := json.Marshal(change) // it has only strings and numbers
	return r.env.Groups.ProposeOnce(ctx, 1, append(raftentry.Bare(raftentry.KindLayout), text...))
}

// Run renews the lease, and completes the revivals of which this node is the survivor, until ctx ends.
func (r *Reviver) Run(ctx context.Context) {
	r.env.Stopper.Go(func() { r.renewLease(ctx) }) // it ends with ctx; Close waits for it
	s := survivorState{fencedAt: map[layout.Revival]time.Time{}, cleaned: map[uint64]uint64{}}
	for ctx.Err() == nil {
		changed := r.env.Cluster.LayoutChanged()
		var again <-chan time.Time
		for _, g := range r.env.Cluster.Layout().All() {
			if g.Revival != nil && g.Revival.Survivor.Node == r.env.NodeID && !r.advance(ctx, &s, &g) {
				again = time.After(2 * r.env.Timing.RTT)
			}
		}
		select {
		case <-changed:
		case <-again:
		case <-ctx.Done():
		}
	}
}

// survivorState is what Run remembers. A restart only makes the node wait, or clean up, again.
type survivorState struct {
	fencedAt map[layout.Revival]time.Time // when this node first saw each pending revival
	cleaned  map[uint64]uint64            // by group, the last revival whose old replica has left no files
}

// advance takes the next step of a revival of which this node is the survivor. It reports whether none is left.
func (r *Reviver) advance(ctx context.Context, s *survivorState, g *layout.Group) (done bool) {
	old := g.Revival.Survivor
	switch {
	case s.cleaned[g.ID] == g.Incarnation():
		return true
	case !r.env.Host.Running():
		return false
	case !g.IsReviving():
		if r.env.Groups.StoredReplicaID(g.ID) == old.Replica || r.env.Groups.RemoveData(g.ID, old.Replica) != nil {
			return false
		}
		s.cleaned[g.ID] = g.Incarnation()
		return true
	}
	since, known := s.fencedAt[*g.Revival]
	if !known {
		s.fencedAt[*g.Revival] = time.Now()
	}
	// The extra quarter allows for clocks that run at different speeds.
	if !known || time.Since(since) < r.env.Timing.Lease()*5/4 {
		return false
	}
	if r.env.Groups.StoredReplicaID(g.ID) != old.Replica {
		return true // the node has lost that data, so only another revival helps
	}
	r.propose(ctx, layout.Change{Groups: []layout.Group{g.Revived()}})
	return false
}
