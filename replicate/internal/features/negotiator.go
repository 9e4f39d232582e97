package features

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/chans"
	"github.com/boursemq/bourse/replicate/internal/clustermap"
	"github.com/boursemq/bourse/replicate/internal/datadir"
	"github.com/boursemq/bourse/replicate/internal/peers"
	"github.com/boursemq/bourse/replicate/internal/problems"
	"github.com/boursemq/bourse/replicate/internal/stopper"
	"github.com/boursemq/bourse/replicate/internal/timing"
)

// foundTimeout is how long a new cluster waits for members that answer but cannot store their features.
const foundTimeout = 30 * time.Second

// baseline has the features that every cluster uses. They are announced and stored like the others, since members check each name.
var baseline = namesOf(engine.Features()[:slices.Index(engine.Features(), engine.FeatureSafeDefaults)])

// Negotiator tracks the features of the members. Of the lists own, required, stored and agreed, each is a subset of the one before, and the
// last three only grow. Its methods may be called concurrently.
type Negotiator struct {
	env   Env
	own   func() []string // the features of this node
	grown chan struct{}   // fixed; capacity 1; sent when required has grown, received by Run

	mu       sync.Mutex // guards below; leaf
	required []string
	stored   []string
	agreed   []string            // see Agree
	heard    map[uint64][]string // peers.Hello.Features of each member since the start
}

// Env is what a Negotiator needs from its node.
type Env struct {
	NodeID   uint64
	Dir      string
	Timing   timing.Timeouts
	Logger   *slog.Logger
	Cluster  *clustermap.Map
	Peers    *peers.Table
	Problems *problems.List
	Stopper  *stopper.Stopper

	// Hold is Config.HoldFeatures.
	Hold bool

	// Announce sends a hello to all members now.
	Announce func()

	// Shared reports whether every node of the cluster takes calls already.
	Shared func() bool

	// Supported returns the features of this node. nil means engine.Features. Tests use it to withhold a feature.
	Supported func() []engine.Feature
}

// New returns a negotiator that requires no feature until Load is called.
func New(env Env) *Negotiator {
	all := namesOf(engine.Features())
	f := &Negotiator{env: env, own: func() []string { return all }, grown: make(chan struct{}, 1), heard: map[uint64][]string{}}
	if env.Supported != nil {
		f.own = func() []string { return namesOf(env.Supported()) }
	}
	return f
}

func namesOf(all []engine.Feature) (names []string) {
	for _, feature := range all {
		names = append(names, string(feature))
	}
	return names
}

// missing returns the elements of want that are not in have.
func missing(want, have []string) (lacks []string) {
	for _, name := range want {
		if !slices.Contains(have, name) {
			lacks = append(lacks, name)
		}
	}
	return lacks
}

// Load requires the baseline, and the features that the directory lists. It runs before the first connection.
func (n *Negotiator) Load() error {
	n.mu.Lock()
	defer n.mu.Unlock()
	path := filepath.Join(n.env.Dir, datadir.FeaturesFile)
	stored, err := datadir.ReadFeatures(n.env.Dir)
	if errors.Is(err, datadir.ErrBadChecksum) { // safe: any member's first hello repeats the list, before any Raft message
		n.env.Logger.Warn("the list of required features is corrupt; the node learns them again and rewrites the file", "file", path)
	} else if err != nil {
		return datadir.StoreError(err)
	}
	if unknown := missing(stored, n.own()); unknown != nil {
		return fmt.Errorf("%w: %s says that the cluster uses the features %.200q, which this release lacks: run the newer release again",
			bourse.ErrForeignDir, path, strings.Join(unknown, ", "))
	}
	n.required = slices.Clone(stored)
	n.stored = stored
	for _, name := range baseline {
		n.requireLocked(name)
	}
	return nil
}

// store makes the required features durable, and then announces them.
func (n *Negotiator) store() error {
	n.mu.Lock()
	required, news := slices.Clone(n.required), len(n.required) > len(n.stored)
	n.mu.Unlock()
	if !news {
		return nil
	}
	if err := datadir.WriteFeatures(n.env.Dir, required); err != nil {
		return err
	}
	n.mu.Lock()
	n.stored = required
	n.mu.Unlock()
	n.env.Logger.Info("the cluster requires these features of its members from now on", "features", strings.Join(required, ", "))
	n.env.Announce()
	return nil
}

func (n *Negotiator) requireLocked(name string) {
	if !slices.Contains(n.required, name) {
		n.required = append(n.required, name)
		chans.Notify(n.grown)
	}
}

// Announced returns the features that this node announces.
func (n *Negotiator) Announced() []string {
	n.mu.Lock()
	defer n.mu.Unlock()
	all := slices.Clone(n.own())
	if n.env.Hold {
		all = append(all, peers.HoldMark)
	}
	for _, name := range n.stored {
		all = append(all, peers.RequiredMark+name)
	}
	return all
}

// JudgeFeatures refuses a member that lacks a feature which the cluster requires. It must be asked about every hello that is known to come
// from a member of this cluster.
func (n *Negotiator) JudgeFeatures(node uint64, h *peers.Hello) *peers.Refusal {
	if h.Features == nil { // Replace has no features, and sends no Raft messages
		return nil
	}
	var requires []string
	for _, name := range h.Features {
		if name, ok := strings.CutPrefix(name, peers.RequiredMark); ok {
			requires = append(requires, name)
		}
	}
	n.mu.Lock()
	defer n.mu.Unlock()
	if _, known := n.heard[node]; !known {
		members := n.env.Cluster.Members()
		maps.DeleteFunc(n.heard, func(id uint64, _ []string) bool { return members[id] == "" })
	}
	n.heard[node] = h.Features
	if lacks := missing(requires, n.own()); lacks != nil {
		return n.refuse(n.env.NodeID, lacks)
	}
	for _, name := range requires {
		n.requireLocked(name)
	}
	if lacks := missing(n.required, h.Features); lacks != nil {
		return n.refuse(node, lacks)
	}
	return nil
}

// refuse returns the refusal of a node that lacks required features.
func (n *Negotiator) refuse(node uint64, lacks []string) *peers.Refusal {
	name := n.env.Cluster.Name(node)
	if slices.ContainsFunc(lacks, func(feature string) bool { return slices.Contains(baseline, feature) }) {
		return peers.RefuseTooOld(node, name)
	}
	return peers.RefuseAbout(problems.OldRelease, node,
		"node %s is refused: its release lacks features that the cluster already uses (%.200s). Upgrade node %[1]s",
		name, strings.Join(lacks, ", "))
}

// HasFeatures reports whether a member can read what the logs may hold. It does not block. The member may have connected before a
// feature was required.
func (n *Negotiator) HasFeatures(node uint64) bool {
	n.mu.Lock()
	defer n.mu.Unlock()
	has, heard := n.heard[node]
	return !heard || missing(n.required, has) == nil
}

// memberFeatures is what another member has said about its features.
type memberFeatures struct {
	node    uint64
	contact peers.Contact
	heard   bool     // it has connected or answered since the start
	has     []string // its peers.Hello.Features, if heard is true
}

// down reports whether attempts to reach the member fail.
func (s memberFeatures) down() bool { return s.contact != peers.Untried && s.contact != peers.Up }

// holds reports whether the member was started with Config.HoldFeatures.
func (s memberFeatures) holds() bool { return slices.Contains(s.has, peers.HoldMark) }

// holders returns the members that keep new features from starting, in ascending order. This node may be one of them.
func (n *Negotiator) holders(others []memberFeatures) (nodes []uint64) {
	if n.env.Hold {
		nodes = append(nodes, n.env.NodeID)
	}
	for _, s := range others {
		if s.holds() {
			nodes = append(nodes, s.node)
		}
	}
	slices.Sort(nodes)
	return nodes
}

// withMembers calls do with the other members, under the lock. So no member is accepted after do has checked the members and before it
// requires a feature.
func (n *Negotiator) withMembers(do func(others []memberFeatures)) {
	var others []memberFeatures
	for _, id := range slices.Sorted(slices.Values(n.env.Cluster.Others())) {
		others = append(others, memberFeatures{node: id, contact: n.env.Peers.View(id).Contact})
	}
	n.mu.Lock()
	defer n.mu.Unlock()
	for i := range others {
		if has, heard := n.heard[others[i].node]; heard {
			others[i].heard = true
			others[i].has = has
		}
	}
	do(others)
}

// Agree does what direct.ClusterNode describes: it takes the steps that are possible now, and returns the features that may be started.
func (n *Negotiator) Agree() (agreed []engine.Feature) {
	n.withMembers(func(others []memberFeatures) {
		held := n.holders(others) != nil
		for _, name := range n.own() {
			if !held && allSupport(others, name) {
				n.requireLocked(name)
			}
		}
		for _, name := range missing(n.stored, n.agreed) {
			if allRequire(others, name) {
				n.agreed = append(n.agreed, name)
			}
		}
		for _, name := range n.agreed {
			agreed = append(agreed, engine.Feature(name))
		}
	})
	return agreed
}

// allSupport reports whether all members are up and have a feature. A member that is down may be in the middle of a rollback, whatever it
// has announced.
func allSupport(others []memberFeatures, name string) bool {
	return !slices.ContainsFunc(others, func(s memberFeatures) bool { return s.contact != peers.Up || !slices.Contains(s.has, name) })
}

// allRequire reports whether all members that are up and have a feature have stored that the cluster requires it.
func allRequire(others []memberFeatures, name string) bool {
	return !slices.ContainsFunc(others, func(s memberFeatures) bool {
		return !s.down() && slices.Contains(s.has, name) && !slices.Contains(s.has, peers.RequiredMark+name)
	})
}

// Found does what direct.ClusterNode describes: it requires the features of a new cluster, without the members that have not started. It
// ignores a hold: a new cluster has no release to go back to.
func (n *Negotiator) Found(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, foundTimeout)
	defer cancel()
	silent := time.Now().Add(n.env.Timing.Request()) // a member that has neither answered nor refused by then counts as not started
	for {
		changed, decided, required := n.env.Peers.Changed(), false, 0
		n.withMembers(func(others []memberFeatures) {
			decided = time.Now().After(silent) || !slices.ContainsFunc(others, func(s memberFeatures) bool { return !s.heard && !s.down() })
			heard := slices.DeleteFunc(others, func(s memberFeatures) bool { return !s.heard })
			for _, name := range n.own() {
				lacked := slices.ContainsFunc(heard, func(s memberFeatures) bool { return !slices.Contains(s.has, name) })
				if decided && !lacked && 2*(len(heard)+1) > len(n.env.Cluster.Members()) {
					n.requireLocked(name)
				}
			}
			required = len(n.required)
		})
		if decided && len(n.Agree()) >= required {
			return
		}
		select {
		case <-changed:
		case <-time.After(n.env.Timing.RTT): // for this node's own fsync
		case <-ctx.Done():
			return
		case <-n.env.Stopper.Done():
			return
		}
	}
}

// Lacking returns the members that block a feature, and none once all members have supported it.
func (n *Negotiator) Lacking(feature engine.Feature) (members []uint64) {
	name := string(feature)
	n.withMembers(func(others []memberFeatures) {
		if slices.Contains(n.required, name) {
			return
		}
		if n.env.Hold || !slices.Contains(n.own(), name) {
			members = append(members, n.env.NodeID)
		}
		for _, s := range others {
			if s.down() || s.holds() || s.heard && !slices.Contains(s.has, name) {
				members = append(members, s.node)
			}
		}
	})
	slices.Sort(members)
	return members
}

// Run stores the required features and reports the members that lack some, until Close.
func (n *Negotiator) Run() {
	raised, failed := map[uint64]string{}, false
	for {
		changed := n.env.Peers.Changed()
		err := n.store()
		if err != nil && !failed {
			n.env.Logger.Error("new features do not start until this node can store them", "err", err)
		}
		failed = err != nil
		texts := n.oldMembers()
		for node, text := range texts {
			if text != "" {
				n.env.Problems.Raise(problems.OldRelease, node, text)
			} else if raised[node] != "" { // only what Run has raised: the transport raises this kind if this node is refused
				n.env.Problems.Clear(problems.OldRelease, node)
			}
		}
		raised = texts
		var again <-chan time.Time
		if failed {
			again = time.After(time.Second)
		}
		select {
		case <-changed:
		case <-n.grown:
		case <-again:
		case <-n.env.Stopper.Done():
			return
		}
	}
}

// oldMembers returns the text of problems.OldRelease for each other member, and under 0 the text about a hold. A text is empty if there
// is no such problem.
func (n *Negotiator) oldMembers() map[uint64]string {
	texts := map[uint64]string{}
	n.withMembers(func(others []memberFeatures) {
		waiting := missing(n.own(), n.required)
		holders := n.holders(others)
		texts[0] = n.holdText(holders, waiting)
		for _, s := range others {
			refused, lacked := missing(n.required, s.has), missing(waiting, s.has)
			switch {
			case s.contact == peers.Refused: // the transport reports why, perhaps as a problem of this kind
				texts[s.node] = ""
			case s.heard && refused != nil:
				texts[s.node] = n.refuse(s.node, refused).Text
			case holders != nil: // the cluster may be rolling back, so the advice to upgrade would be wrong
				texts[s.node] = ""
			case s.heard && lacked != nil:
				texts[s.node] = fmt.Sprintf("node %s runs an earlier release, so the cluster cannot start new features (%s). Upgrade it",
					n.env.Cluster.Name(s.node), strings.Join(lacked, ", "))
			case s.down() && waiting != nil && n.env.Shared(): // before Share the cluster may be new, and then does not wait for it
				texts[s.node] = fmt.Sprintf("node %s is down, so the cluster cannot start new features (%s). Start it with this release",
					n.env.Cluster.Name(s.node), strings.Join(waiting, ", "))
			default:
				texts[s.node] = ""
			}
		}
	})
	return texts
}

// holdText describes a hold that keeps features from starting. It is empty if there is none.
func (n *Negotiator) holdText(holders []uint64, waiting []string) string {
	if holders == nil || waiting == nil || !n.env.Shared() { // before Share the cluster may be new, and then ignores the hold
		return ""
	}
	names := make([]string, len(holders))
	for i, node := range holders {
		names[i] = "node " + n.env.Cluster.Name(node)
	}
	return fmt.Sprintf("new features are held (%.150s), so that the cluster can roll back. To start them, upgrade all members and "+
		"restart these without Config.HoldFeatures (-hold-features): %s", strings.Join(waiting, ", "), strings.Join(names, ", "))
}
