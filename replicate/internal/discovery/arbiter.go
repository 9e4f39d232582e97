package discovery

import (
	"cmp"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"sync"
	"time"

	"github.com/boursemq/bourse/replicate/internal/clustermap"
	"github.com/boursemq/bourse/replicate/internal/datadir"
	"github.com/boursemq/bourse/replicate/internal/membership"
	"github.com/boursemq/bourse/replicate/internal/problems"
	"github.com/boursemq/bourse/replicate/internal/timing"
)

// maxPrevails limits the clusters that a node remembers to have prevailed over.
const maxPrevails = 8

// Arbiter keeps the data of a node from serving while another cluster has the same jobs. It applies the rules of package membership to the
// results of surveys, and sets clustermap.Map.Held.
//
// Its exported methods may be called concurrently; only one goroutine at a time passes it surveys.
type Arbiter struct {
	env   ArbiterEnv
	began time.Time

	// These belong to the goroutine that surveys.
	servedAt time.Time            // when the cluster was last known to serve
	metAt    map[uint64]time.Time // since when each other cluster answers
	raised   problems.Kind        // "": no problem

	mu       sync.Mutex // guards below; leaf
	standing membership.Standing
	yielded  datadir.Yielded
}

// ArbiterEnv is what an arbiter needs from its node.
type ArbiterEnv struct {
	NodeID   uint64
	Dir      string
	Expect   int
	Timing   timing.Timeouts
	Logger   *slog.Logger
	Cluster  *clustermap.Map
	Problems *problems.List

	// Restored is set, apart from At, if the directory was filled and has no member table yet.
	Restored *membership.Restoration

	// ClusterID returns the id of the cluster whose data the node has, or 0.
	ClusterID func() uint64

	// Serves reports whether the node knows a leader of the metadata group.
	Serves func() bool
}

// ErrStartAgain says that a node has to start again, after which it does not use its present data.
var ErrStartAgain = errors.New("the node has to start again")

// NewArbiter returns an arbiter that holds nothing back. An empty node has no data that could serve.
func NewArbiter(env ArbiterEnv) *Arbiter { return &Arbiter{env: env, began: time.Now()} }

// Hold makes the data of the node wait for the decision on a survey. A node with data calls it before it accepts connections.
func (a *Arbiter) Hold() error {
	yielded, err := datadir.ReadYielded(a.env.Dir)
	a.mu.Lock()
	defer a.mu.Unlock()
	a.env.Cluster.SetHeld("it checks whether another cluster has the same jobs")
	if yielded != nil {
		a.yielded = *yielded
	}
	if r := a.env.Restored; r != nil {
		a.standing.Restored = *r
		a.standing.Restored.At = time.Now().UnixMilli()
		a.standing.Waits = r.ID != ""
	}
	return err
}

// Standing returns what the node tells others about its data, or nil if it has none.
func (a *Arbiter) Standing() *membership.Standing {
	s := a.own()
	if s.Cluster == 0 {
		return nil
	}
	if s.Since == 0 {
		s.Prevails = nil // a single old volume stops nobody
	}
	return &s
}

// Restoration returns what the first member table is to record.
func (a *Arbiter) Restoration() membership.Restoration { return a.own().Restored }

func (a *Arbiter) own() membership.Standing {
	cluster, table := a.env.ClusterID(), a.env.Cluster.Table()
	a.mu.Lock()
	defer a.mu.Unlock()
	s := a.standing
	s.Cluster = cluster
	s.YieldedTo = a.yielded.To
	if table != nil {
		s.Restored = table.Restored
	}
	return s
}

func (a *Arbiter) change(f func(*membership.Standing)) {
	a.mu.Lock()
	defer a.mu.Unlock()
	f(&a.standing)
}

// noteService keeps Standing.Since. An election is no break, and neither is the restart of one node: it takes the time from the others.
func (a *Arbiter) noteService(met []membership.Neighbor) {
	now, own := time.Now(), a.own()
	since := own.Since
	if now.Sub(a.servedAt) > a.env.Timing.Lease() || own.YieldedTo != 0 {
		since = 0
	}
	if a.env.Serves() {
		since = cmp.Or(since, now.UnixMilli())
		a.servedAt = now
	}
	// After a break a node takes no time from others, or two nodes without a majority would keep each other's time alive.
	inherits := own.YieldedTo == 0 && (since != 0 || a.servedAt.IsZero())
	for _, o := range met {
		if inherits && o.Cluster == own.Cluster && o.Since != 0 {
			since = min(cmp.Or(since, o.Since), o.Since)
			a.servedAt = cmp.Or(a.servedAt, now)
		}
	}
	a.change(func(s *membership.Standing) { s.Since = since })
}

// neighbors returns the nodes with data that have answered a survey.
func (a *Arbiter) neighbors(s surveyResult) (met []membership.Neighbor) {
	now, metAt := time.Now(), map[uint64]time.Time{}
	for _, r := range s.replies {
		if r.Standing == nil {
			continue
		}
		cluster := r.Standing.Cluster
		metAt[cluster] = cmp.Or(a.metAt[cluster], now)
		met = append(met, membership.Neighbor{
			Standing: *r.Standing, Address: r.Address, Tentative: r.Table == nil, Listed: s.lists(cluster),
			Overdue: now.Sub(metAt[cluster]) >= timing.StartGrace,
		})
	}
	a.metAt = metAt
	return met
}

// judge acts on a survey. After an error the node must not go on: Start returns the error, and a running node fails.
func (a *Arbiter) judge(s surveyResult) error {
	if a.env.Restored != nil && a.env.Cluster.Table() == nil {
		return a.judgeFilled(s)
	}
	met := a.neighbors(s)
	a.noteService(met)
	own := a.own()
	ruling := own.Judge(met)
	a.change(func(s *membership.Standing) {
		all := slices.Compact(slices.Concat(s.Prevails, ruling.Prevails))
		s.Prevails = all[max(0, len(all)-maxPrevails):]
	})
	if ruling.Decision == membership.Yield {
		return a.yield(ruling.Rival)
	}
	if own.YieldedTo != 0 {
		if err := datadir.RemoveYielded(a.env.Dir); err != nil {
			a.env.Logger.Error("this node could serve again, but cannot write to its directory", "err", err)
			return nil
		}
		a.setYielded(datadir.Yielded{})
	}
	if ruling.Decision == membership.Serve || a.env.Cluster.Held() == "" {
		a.release()
		return nil
	}
	a.hold(problems.OtherCluster, "another cluster may have the same jobs", fmt.Sprintf("it and the node at %q belong to different "+
		"clusters of the same name, of which one was restored. It waits until it is clear which of them goes on", ruling.Rival.Address))
	return nil
}

// yield notes durably that the data must not serve. It returns an error if the data may be serving already.
func (a *Arbiter) yield(to membership.Neighbor) error {
	a.mu.Lock()
	yielded, serves := a.yielded, a.env.Cluster.Held() == ""
	a.mu.Unlock()
	if yielded.To == 0 {
		yielded = datadir.Yielded{To: to.Cluster, Address: to.Address}
		if err := yielded.Write(a.env.Dir); err != nil { // the next start asks again
			a.env.Logger.Error("this node cannot note that it has yielded to another cluster", "err", err)
		}
		a.setYielded(yielded)
	}
	other := "another node"
	if address := cmp.Or(to.Address, yielded.Address); address != "" {
		other = fmt.Sprintf("the node at %q", address)
	}
	text := fmt.Sprintf("it and %s belong to different clusters of the same name, of which one was restored, so both would deliver the "+
		"same jobs. The other cluster goes on, and this node keeps its data. To add this node to that cluster, stop it and empty its "+
		"directory; bourse-node backup saves the data first. To go on with this cluster instead, stop all nodes of both, move the other "+
		"cluster's directories away, and delete the file %s in each directory of this one", other, datadir.YieldedFile)
	a.hold(problems.OtherCluster, "it has yielded to another cluster with the same jobs", text)
	if serves {
		return fmt.Errorf("%w: %s", ErrStartAgain, text)
	}
	return nil
}

func (a *Arbiter) setYielded(y datadir.Yielded) {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.yielded = y
	a.standing.Since = 0
}

// hold keeps the data from serving. brief is for the probe, and details for the problem, whose kind may be "" while the wait is normal.
func (a *Arbiter) hold(kind problems.Kind, brief, details string) {
	a.setHeld(kind, brief)
	if kind != "" {
		a.env.Problems.Raise(kind, a.env.NodeID, fmt.Sprintf("node %s does not serve: %s", a.env.Cluster.Name(a.env.NodeID), details))
	}
}

func (a *Arbiter) release() { a.setHeld("", "") }

func (a *Arbiter) setHeld(kind problems.Kind, why string) {
	if a.raised != kind && a.raised != "" {
		a.env.Problems.Clear(a.raised, a.env.NodeID)
	}
	a.raised = kind
	a.env.Cluster.SetHeld(why)
}
