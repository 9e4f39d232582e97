package replicate

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/engine"
)

// # Features
//
// Each hello lists the features of its node, which are those of the linked broker. A feature starts in three steps:
//
//  1. The leader of the metadata group sees that all members are up and have it. It now requires the feature: it exchanges no Raft messages
//     with a member that lacks it. It stores that, and then says so in its hellos.
//  2. Each member that hears of it requires, stores and announces the feature too.
//  3. When all members that the leader reaches have done so, its broker logs the command that starts the feature.
//
// So a node refuses a rolled-back member before its own log holds such a command, whether it has applied the command or not, and also after
// a restart. A member that was down learns of the requirement from its first hello, before any Raft message.

const (
	featuresFile = "FEATURES" // the required features, one a line; see withChecksum
	requiredMark = "!"        // in a hello, before the name of a required feature

	// foundLimit is how long a new cluster waits for members that answer but cannot store their features.
	foundLimit = 30 * time.Second
)

// features is what a node knows about the features of the members. The lists only grow, and each is a subset of the one before.
type features struct {
	told chan struct{} // fixed; capacity 1; sent when required has grown, received by watchFeatures

	mu       sync.Mutex // guards below; leaf
	own      []string   // tests shorten it
	required []string
	stored   []string
	agreed   []string            // see Agree
	heard    map[uint64][]string // hello.Features of each member since the start; nil for one that sends no hello
}

var _ engine.Upgrader = (*Node)(nil)

// missing returns the elements of want that are not in have.
func missing(want, have []string) (lacks []string) {
	for _, name := range want {
		if !slices.Contains(have, name) {
			lacks = append(lacks, name)
		}
	}
	return lacks
}

// loadFeatures reads which features the cluster of this directory requires. It runs before the first connection.
func (n *Node) loadFeatures() error {
	f := &n.features
	f.mu.Lock()
	defer f.mu.Unlock()
	f.told = make(chan struct{}, 1)
	f.heard = map[uint64][]string{}
	f.own = nil
	for _, feature := range engine.Features() {
		f.own = append(f.own, string(feature))
	}
	path := filepath.Join(n.cfg.Dir, featuresFile)
	text, err := os.ReadFile(path)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err != nil {
		return storeError(err)
	}
	text, ok := checked(text)
	if !ok { // the first hello of a member says the same, before any Raft message
		n.cfg.Logger.Warn("the list of required features is corrupt; the node learns them again and rewrites the file", "file", path)
		return nil
	}
	stored := strings.Fields(string(text))
	if unknown := missing(stored, f.own); unknown != nil {
		return fmt.Errorf("%w: %s says that the cluster uses the features %.200q, which this release lacks: run the newer release again",
			bourse.ErrForeignDir, path, strings.Join(unknown, ", "))
	}
	f.required = slices.Clone(stored)
	f.stored = stored
	return nil
}

// storeFeatures makes the required features durable, and then announces them.
func (n *Node) storeFeatures() error {
	f := &n.features
	f.mu.Lock()
	required, news := slices.Clone(f.required), len(f.required) > len(f.stored)
	f.mu.Unlock()
	if !news {
		return nil
	}
	text := withChecksum([]byte(strings.Join(required, "\n") + "\n"))
	if err := replaceFile(filepath.Join(n.cfg.Dir, featuresFile), text); err != nil {
		return err
	}
	f.mu.Lock()
	f.stored = required
	f.mu.Unlock()
	n.cfg.Logger.Info("the cluster requires these features of its members from now on", "features", strings.Join(required, ", "))
	n.transport.greetNow()
	return nil
}

func (f *features) requireLocked(name string) {
	if !slices.Contains(f.required, name) {
		f.required = append(f.required, name)
		signal(f.told)
	}
}

// ownFeatures returns the features that this node announces.
func (n *Node) ownFeatures() []string {
	f := &n.features
	f.mu.Lock()
	defer f.mu.Unlock()
	all := slices.Clone(f.own)
	for _, name := range f.stored {
		all = append(all, requiredMark+name)
	}
	return all
}

// judgeFeatures refuses a member that lacks a feature which the cluster requires. h is nil if the member sends no hello. It must be asked
// about every hello that is known to come from a member of this cluster, and about every connection without one.
func (t *transport) judgeFeatures(node uint64, h *hello) *refusal {
	if t.node == nil || h != nil && h.Features == nil { // Replace has no features, and sends no Raft messages
		return nil
	}
	var has, requires []string
	if h != nil {
		has = h.Features
	}
	for _, name := range has {
		if name, ok := strings.CutPrefix(name, requiredMark); ok {
			requires = append(requires, name)
		}
	}
	f := &t.node.features
	f.mu.Lock()
	defer f.mu.Unlock()
	f.heard[node] = has
	if lacks := missing(requires, f.own); lacks != nil {
		return &refusal{Kind: problemOldRelease, Text: tooOld(t.cfg.NodeID, lacks), Node: t.cfg.NodeID}
	}
	for _, name := range requires {
		f.requireLocked(name)
	}
	if lacks := missing(f.required, has); lacks != nil {
		return &refusal{Kind: problemOldRelease, Text: tooOld(node, lacks), Node: node}
	}
	return nil
}

func tooOld(node uint64, lacks []string) string {
	return fmt.Sprintf("node %d is refused: its release lacks features that the cluster already uses (%.200s). Upgrade node %d",
		node, strings.Join(lacks, ", "), node)
}

// hasFeatures reports whether a member can read what the logs may hold. It does not block. The member may have connected before a
// feature was required.
func (t *transport) hasFeatures(node uint64) bool {
	if t.node == nil {
		return true
	}
	f := &t.node.features
	f.mu.Lock()
	defer f.mu.Unlock()
	has, heard := f.heard[node]
	return !heard || missing(f.required, has) == nil
}

// announced is what another member has said about its features.
type announced struct {
	node    uint64
	contact contact
	heard   bool     // it has connected or answered since the start
	has     []string // then: hello.Features
}

// down reports whether attempts to reach the member fail.
func (s announced) down() bool { return s.contact != contactNone && s.contact != contactUp }

// withMembers calls do under the lock of the features, so that no member is admitted between a look and a requirement.
func (n *Node) withMembers(do func(f *features, others []announced)) {
	var others []announced
	for _, id := range slices.Sorted(slices.Values(n.others())) {
		v := n.transport.peers.view(id)
		others = append(others, announced{node: id, contact: v.contact, heard: v.earlier})
	}
	f := &n.features
	f.mu.Lock()
	defer f.mu.Unlock()
	for i := range others {
		if has, heard := f.heard[others[i].node]; heard {
			others[i].heard = true
			others[i].has = has
		}
	}
	do(f, others)
}

// Agree implements engine.Upgrader. Only brokers call it.
func (n *Node) Agree() (agreed []engine.Feature) {
	n.withMembers(func(f *features, others []announced) {
		for _, name := range f.own {
			// A member that is down may be in the middle of a rollback, whatever it has announced.
			if !slices.ContainsFunc(others, func(s announced) bool { return s.contact != contactUp || !slices.Contains(s.has, name) }) {
				f.requireLocked(name)
			}
		}
		for _, name := range missing(f.stored, f.agreed) {
			if !slices.ContainsFunc(others, func(s announced) bool {
				return !s.down() && slices.Contains(s.has, name) && !slices.Contains(s.has, requiredMark+name)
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

// Found implements engine.Upgrader. Only brokers call it.
func (n *Node) Found(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, foundLimit)
	defer cancel()
	silent := time.Now().Add(n.timeout()) // a member that has neither answered nor refused by then counts as not started
	for {
		changed, decided, required := n.transport.peers.changed(), false, 0
		n.withMembers(func(f *features, others []announced) {
			decided = time.Now().After(silent) || !slices.ContainsFunc(others, func(s announced) bool { return !s.heard && !s.down() })
			heard := slices.DeleteFunc(others, func(s announced) bool { return !s.heard })
			for _, name := range f.own {
				lacked := slices.ContainsFunc(heard, func(s announced) bool { return !slices.Contains(s.has, name) })
				if decided && !lacked && 2*(len(heard)+1) > len(n.members()) {
					f.requireLocked(name)
				}
			}
			required = len(f.required)
		})
		if decided && len(n.Agree()) >= required {
			return
		}
		select {
		case <-changed:
		case <-time.After(n.cfg.RTT): // for this node's own fsync
		case <-ctx.Done():
			return
		case <-n.stop:
			return
		}
	}
}

// Lacking implements engine.Upgrader. It returns the members that block a feature, and none once all members have supported it.
func (n *Node) Lacking(feature engine.Feature) (members []uint64) {
	name := string(feature)
	n.withMembers(func(f *features, others []announced) {
		if slices.Contains(f.required, name) {
			return
		}
		if !slices.Contains(f.own, name) {
			members = append(members, n.cfg.NodeID)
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

// Features returns the features that the cluster has started, as far as this node has applied its log. An upgrade is complete when they
// equal engine.Features. The result is empty while no broker is open on the node.
func (n *Node) Features() []engine.Feature {
	first := n.logOf(1)
	if first == nil {
		return nil
	}
	if m, ok := first.replica.machine.(engine.Featured); ok {
		return m.Features()
	}
	return nil
}

// watchFeatures stores the required features and reports the members that lack some, until Close.
func (n *Node) watchFeatures() {
	raised, failed := map[uint64]bool{}, false
	for {
		changed := n.transport.peers.changed()
		err := n.storeFeatures()
		if err != nil && !failed {
			n.cfg.Logger.Error("new features do not start until this node can store them", "err", err)
		}
		failed = err != nil
		for node, text := range n.oldMembers() {
			if text != "" {
				n.transport.problems.raise(problemOldRelease, node, text)
			} else if raised[node] { // the transport raises this kind too, if it is this node that is refused
				n.transport.problems.clear(problemOldRelease, node)
			}
			raised[node] = text != ""
		}
		var again <-chan time.Time
		if failed {
			again = time.After(time.Second)
		}
		select {
		case <-changed:
		case <-n.features.told:
		case <-again:
		case <-n.stop:
			return
		}
	}
}

// oldMembers returns the text of problemOldRelease for each other member; "": it has no such problem.
func (n *Node) oldMembers() map[uint64]string {
	texts := map[uint64]string{}
	n.withMembers(func(f *features, others []announced) {
		waiting := missing(f.own, f.required)
		for _, s := range others {
			refused, held := missing(f.required, s.has), missing(waiting, s.has)
			switch {
			case s.heard && refused != nil:
				texts[s.node] = tooOld(s.node, refused)
			case s.heard && held != nil:
				texts[s.node] = fmt.Sprintf("node %d runs an earlier release, so the cluster cannot start new features (%s). Upgrade it",
					s.node, strings.Join(held, ", "))
			case s.down() && waiting != nil && n.shared.Load(): // else this may be a new cluster, which does not wait for it
				texts[s.node] = fmt.Sprintf("node %d is down, so the cluster cannot start new features (%s). Start it with this release",
					s.node, strings.Join(waiting, ", "))
			default:
				texts[s.node] = ""
			}
		}
	})
	return texts
}
