package features

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/replicate/internal/chansync"
	"github.com/boursemq/bourse/replicate/internal/clustermap"
	"github.com/boursemq/bourse/replicate/internal/datadir"
	"github.com/boursemq/bourse/replicate/internal/peers"
	"github.com/boursemq/bourse/replicate/internal/problems"
	"github.com/boursemq/bourse/replicate/internal/stopper"
	"github.com/boursemq/bourse/replicate/internal/timing"
)

const (

	// foundTimeout is how long a new cluster waits for members that answer but cannot store their features.
	foundTimeout = 30 * time.Second
)

// Negotiator is what a node knows about the features of the members. The lists only grow, and each is a subset of the one before.
type Negotiator struct {
	env   Env
	own   func() []string // the features of this node
	grown chan struct{}   // fixed; capacity 1; sent when required has grown, received by Run

	mu       sync.Mutex // guards below; leaf
	required []string
	stored   []string
	agreed   []string            // see Agree
	heard    map[uint64][]string // peers.Hello.Features of each member since the start; nil for one that sends no hello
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

	// Announce sends a hello to all members now.
	Announce func()

	// Shared reports whether every node of the cluster takes calls already.
	Shared func() bool

	// Supported returns the features of this node. nil means engine.Features. Tests use it to pretend to be an earlier release.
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

// Load reads which features the cluster of this directory requires. It runs before the first connection.
func (f *Negotiator) Load() error {
	f.mu.Lock()
	defer f.mu.Unlock()
	path := filepath.Join(f.env.Dir, datadir.FeaturesFile)
	stored, err := datadir.ReadFeatures(f.env.Dir)
	if errors.Is(err, datadir.ErrBadChecksum) { // the first hello of a member says the same, before any Raft message
		f.env.Logger.Warn("the list of required features is corrupt; the node learns them again and rewrites the file", "file", path)
		return nil
	}
	if err != nil {
		return datadir.StoreError(err)
	}
	if unknown := missing(stored, f.own()); unknown != nil {
		return fmt.Errorf("%w: %s says that the cluster uses the features %.200q, which this release lacks: run the newer release again",
			bourse.ErrForeignDir, path, strings.Join(unknown, ", "))
	}
	f.required = slices.Clone(stored)
	f.stored = stored
	return nil
}

// store makes the required features durable, and then announces them.
func (f *Negotiator) store() error {
	f.mu.Lock()
	required, news := slices.Clone(f.required), len(f.required) > len(f.stored)
	f.mu.Unlock()
	if !news {
		return nil
	}
	if err := datadir.WriteFeatures(f.env.Dir, required); err != nil {
		return err
	}
	f.mu.Lock()
	f.stored = required
	f.mu.Unlock()
	f.env.Logger.Info("the cluster requires these features of its members from now on", "features", strings.Join(required, ", "))
	f.env.Announce()
	return nil
}

func (f *Negotiator) requireLocked(name string) {
	if !slices.Contains(f.required, name) {
		f.required = append(f.required, name)
		chansync.Signal(f.grown)
	}
}

// Announced returns the features that this node announces.
func (f *Negotiator) Announced() []string {
	f.mu.Lock()
	defer f.mu.Unlock()
	all := slices.Clone(f.own())
	for _, name := range f.stored {
		all = append(all, peers.RequiredMark+name)
	}
	return all
}

// JudgeFeatures refuses a member that lacks a feature which the cluster requires. h is nil if the member sends no hello. It must be asked
// about every hello that is known to come from a member of this cluster, and about every connection without one.
func (f *Negotiator) JudgeFeatures(node uint64, h *peers.Hello) *peers.Refusal {
	if h != nil && h.Features == nil { // Replace has no features, and sends no Raft messages
		return nil
	}
	var has, requires []string
	if h != nil {
		has = h.Features
	}
	for _, name := range has {
		if name, ok := strings.CutPrefix(name, peers.RequiredMark); ok {
			requires = append(requires, name)
		}
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	f.heard[node] = has
	if lacks := missing(requires, f.own()); lacks != nil {
		return &peers.Refusal{Kind: problems.OldRelease, Text: tooOld(f.env.NodeID, lacks), Node: f.env.NodeID}
	}
	for _, name := range requires {
		f.requireLocked(name)
	}
	if lacks := missing(f.required, has); lacks != nil {
		return &peers.Refusal{Kind: problems.OldRelease, Text: tooOld(node, lacks), Node: node}
	}
	return nil
}

func tooOld(node uint64, lacks []string) string {
	return fmt.Sprintf("node %d is refused: its release lacks features that the cluster already uses (%.200s). Upgrade node %d",
		node, strings.Join(lacks, ", "), node)
}

// HasFeatures reports whether a member can read what the logs may hold. It does not block. The member may have connected before a
// feature was required.
func (f *Negotiator) HasFeatures(node uint64) bool {
	f.mu.Lock()
	defer f.mu.Unlock()
	has, heard := f.heard[node]
	return !heard || missing(f.required, has) == nil
}

// memberFeatures is what another member has said about its features.
type memberFeatures struct {
	node    uint64
	contact peers.Contact
	heard   bool     // it has connected or answered since the start
	has     []string // then: peers.Hello.Features
}

// down reports whether attempts to reach the member fail.
func (s memberFeatures) down() bool { return s.contact != peers.Untried && s.contact != peers.Up }

// withMembers calls do under the lock of the features, so that no member is admitted between a look and a requirement.
func (f *Negotiator) withMembers(do func(others []memberFeatures)) {
	var others []memberFeatures
	for _, id := range slices.Sorted(slices.Values(f.env.Cluster.Others())) {
		v := f.env.Peers.View(id)
		others = append(others, memberFeatures{node: id, contact: v.Contact, heard: v.EarlierRelease})
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	for i := range others {
		if has, heard := f.heard[others[i].node]; heard {
			others[i].heard = true
			others[i].has = has
		}
	}
	do(others)
}

// Agree does what engine.Upgrader describes: it takes the steps that are possible now, and returns the features that may be started.
func (f *Negotiator) Agree() (agreed []engine.Feature) {
	f.withMembers(func(others []memberFeatures) {
		for _, name := range f.own() {
			// A member that is down may be in the middle of a rollback, whatever it has announced.
			if !slices.ContainsFunc(others, func(s memberFeatures) bool { return s.contact != peers.Up || !slices.Contains(s.has, name) }) {
				f.requireLocked(name)
			}
		}
		for _, name := range missing(f.stored, f.agreed) {
			if !slices.ContainsFunc(others, func(s memberFeatures) bool {
				return !s.down() && slices.Contains(s.has, name) && !slices.Contains(s.has, peers.RequiredMark+name)
			}) {
				f.agreed = append(f.agreed, name)
			}
		}
		for _, name := range f.agreed {
			agreed = append(agreed, engine.Feature(name))
		}
	})
	return agreed
}

// Found does what engine.Upgrader describes: it requires the features of a new cluster, without the members that have not started.
func (f *Negotiator) Found(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, foundTimeout)
	defer cancel()
	silent := time.Now().Add(f.env.Timing.Request()) // a member that has neither answered nor refused by then counts as not started
	for {
		changed, decided, required := f.env.Peers.Changed(), false, 0
		f.withMembers(func(others []memberFeatures) {
			decided = time.Now().After(silent) || !slices.ContainsFunc(others, func(s memberFeatures) bool { return !s.heard && !s.down() })
			heard := slices.DeleteFunc(others, func(s memberFeatures) bool { return !s.heard })
			for _, name := range f.own() {
				lacked := slices.ContainsFunc(heard, func(s memberFeatures) bool { return !slices.Contains(s.has, name) })
				if decided && !lacked && 2*(len(heard)+1) > len(f.env.Cluster.Members()) {
					f.requireLocked(name)
				}
			}
			required = len(f.required)
		})
		if decided && len(f.Agree()) >= required {
			return
		}
		select {
		case <-changed:
		case <-time.After(f.env.Timing.RTT): // for this node's own fsync
		case <-ctx.Done():
			return
		case <-f.env.Stopper.Done():
			return
		}
	}
}

// Lacking returns the members that block a feature, and none once all members have supported it.
func (f *Negotiator) Lacking(feature engine.Feature) (members []uint64) {
	name := string(feature)
	f.withMembers(func(others []memberFeatures) {
		if slices.Contains(f.required, name) {
			return
		}
		if !slices.Contains(f.own(), name) {
			members = append(members, f.env.NodeID)
		}
		for _, s := range others {
			if s.down() || s.heard && !slices.Contains(s.has, name) {
				members = append(members, s.node)
			}
		}
	})
	slices.Sort(members)
	return members
}

// Run stores the required features and reports the members that lack some, until Close.
func (f *Negotiator) Run() {
	raised, failed := map[uint64]bool{}, false
	for {
		changed := f.env.Peers.Changed()
		err := f.store()
		if err != nil && !failed {
			f.env.Logger.Error("new features do not start until this node can store them", "err", err)
		}
		failed = err != nil
		for node, text := range f.oldMembers() {
			if text != "" {
				f.env.Problems.Raise(problems.OldRelease, node, text)
			} else if raised[node] { // the transport raises this kind too, if it is this node that is refused
				f.env.Problems.Clear(problems.OldRelease, node)
			}
			raised[node] = text != ""
		}
		var again <-chan time.Time
		if failed {
			again = time.After(time.Second)
		}
		select {
		case <-changed:
		case <-f.grown:
		case <-again:
		case <-f.env.Stopper.Done():
			return
		}
	}
}

// oldMembers returns the text of problems.OldRelease for each other member; "": it has no such problem.
func (f *Negotiator) oldMembers() map[uint64]string {
	texts := map[uint64]string{}
	f.withMembers(func(others []memberFeatures) {
		waiting := missing(f.own(), f.required)
		for _, s := range others {
			refused, held := missing(f.required, s.has), missing(waiting, s.has)
			switch {
			case s.heard && refused != nil:
				texts[s.node] = tooOld(s.node, refused)
			case s.heard && held != nil:
				texts[s.node] = fmt.Sprintf("node %d runs an earlier release, so the cluster cannot start new features (%s). Upgrade it",
					s.node, strings.Join(held, ", "))
			case s.down() && waiting != nil && f.env.Shared(): // else this may be a new cluster, which does not wait for it
				texts[s.node] = fmt.Sprintf("node %d is down, so the cluster cannot start new features (%s). Start it with this release",
					s.node, strings.Join(waiting, ", "))
			default:
				texts[s.node] = ""
			}
		}
	})
	return texts
}
