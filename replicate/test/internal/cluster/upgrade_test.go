package cluster

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/backend"
	"github.com/boursemq/bourse/replicate"
	"github.com/boursemq/bourse/replicate/internal/datadir"
	"github.com/boursemq/bourse/replicate/internal/peers"
	"github.com/boursemq/bourse/replicate/internal/problems"
	"github.com/boursemq/bourse/replicate/internal/test/testkit"
)

// Goal: a feature starts when all members have it, and never reaches a member without it. Method: nodes in this process announce fewer
// features than they have. TestClusterUpgrade does the same with the processes of two releases.

// pretend makes a node announce only these features.
func pretend(n *replicate.Node, features ...engine.Feature) {
	control(n, func(c *controls) { c.features = features })
	partsOf(n).transport.SendHellos()
}

// baseline returns the features that every cluster has.
func baseline() []engine.Feature {
	return engine.Features()[:slices.Index(engine.Features(), engine.FeatureSafeDefaults)]
}

// oldReleaseText returns the text of problems.OldRelease about a member; "": there is none.
func oldReleaseText(n *replicate.Node, member uint64) string {
	for _, p := range partsOf(n).problems.All() {
		if p.Kind == problems.OldRelease && p.Node == member {
			return p.Text
		}
	}
	return ""
}

// cutOff has the others refuse a node, as after a rollback.
func (b *brokers) cutOff(node uint64) (mend func()) {
	pretend(b.nodes[node-1], baseline()...)
	for _, n := range b.nodes {
		if n.Node() != node {
			until(b.tb, "the node is refused", func() bool { return strings.Contains(oldReleaseText(n, node), "is refused") })
		}
	}
	return func() { pretend(b.nodes[node-1], engine.Features()...) }
}

func (b *brokers) openAt(c *callers, i int) {
	broker, err := bourse.NewBroker(c.ctx, bourse.Options{Engine: b.nodes[i]})
	c.ok(err)
	b.mu.Lock()
	defer b.mu.Unlock()
	b.all[i] = broker
}

// heldBackBy returns the members that a refusal names.
func (c *callers) heldBackBy(err error) []uint64 {
	c.Helper()
	c.is(err, bourse.ErrOldMember)
	c.is(err, bourse.ErrInvalid)
	refusal, _ := errors.AsType[*engine.FeatureError](err)
	return refusal.Members
}

// needSafeDefaults makes a call that needs engine.FeatureSafeDefaults.
func (c *callers) needSafeDefaults() error {
	return backend.PartsOf(c.next()).Backend.NeedSafeDefaults(c.ctx)
}

// awaitAllFeatures waits until every Raft group of a node has started all features.
func awaitAllFeatures(t *testing.T, n *replicate.Node) {
	t.Helper()
	for _, l := range partsOf(n).groups.AllHosted() {
		until(t, fmt.Sprint("group ", l.ID(), " has all features"), func() bool {
			m, open := l.Machine().(interface{ Features() []engine.Feature })
			return open && slices.Equal(m.Features(), engine.Features())
		})
	}
}

func TestFeatureWaitsForTheLastMember(t *testing.T) { simulate(t, testFeatureWaitsForTheLastMember) }

func testFeatureWaitsForTheLastMember(t *testing.T) {
	b := &brokers{cluster: newCluster(t), all: make([]*bourse.Broker, 3)}
	c := newCallers(t)
	c.ok(b.start())
	t.Cleanup(func() { b.closeAll(t) })
	pretend(b.nodes[2], baseline()...)
	for _, n := range b.nodes[:2] {
		until(t, "the member is reported", func() bool { return strings.Contains(oldReleaseText(n, 3), "node 3 runs an earlier release") })
	}
	for i := range b.nodes {
		b.openAt(c, i)
	}
	c.all = slices.Clone(b.all[:2])
	c.declare(bourse.Queue{Name: c.q})
	for range c.all {
		err := c.needSafeDefaults()
		c.equal("[3] true", c.heldBackBy(err), strings.HasSuffix(err.Error(), "node 3"))
	}

	// A member that is down holds the feature back too.
	b.close(t, 2)
	c.equal("[3] true", c.heldBackBy(c.needSafeDefaults()), slices.Equal(b.nodes[0].Features(), baseline()))

	b.nodes[2] = nil
	c.ok(b.start())
	b.openAt(c, 2)
	for _, n := range b.nodes[:2] {
		until(t, "the problem is over", func() bool { return oldReleaseText(n, 3) == "" && n.Lacking(engine.FeatureSafeDefaults) == nil })
	}
	c.ok(c.needSafeDefaults()) // it waits for the switch
	awaitAllFeatures(t, b.nodes[0])

	// The feature stays while a member is down, and a new group gets it too.
	b.close(t, 2)
	c.ok(c.needSafeDefaults())
	c.declare(bourse.Queue{Name: c.r})
	c.put(to(c.r), "a")
	awaitAllFeatures(t, b.nodes[0])
}

// No broker is open and all nodes hold their features, so nothing was negotiated.
func TestMemberWithoutTheBaselineIsRefused(t *testing.T) {
	simulate(t, func(t *testing.T) {
		cl, c, log := newCluster(t), newCallers(t), new(testkit.Log)
		for i := range cl.cfgs {
			cl.cfgs[i].HoldFeatures = true
		}
		cl.cfgs[0].Logger = log.Logger()
		c.ok(cl.start())
		pretend(cl.nodes[2], baseline()[:len(baseline())-1]...)
		const remedy = "node 3 is refused: its release is too old for a rolling upgrade. Stop all nodes"
		for _, n := range cl.nodes {
			until(t, "the remedy is named", func() bool { return strings.Contains(oldReleaseText(n, 3), remedy) })
		}
		c.equal("true true false", log.Has(remedy), partsOf(cl.nodes[0]).transport.Flows(2), partsOf(cl.nodes[0]).transport.Flows(3))
	})
}

func TestNewClusterHasAllFeatures(t *testing.T) { simulate(t, testNewClusterHasAllFeatures) }

func testNewClusterHasAllFeatures(t *testing.T) {
	b := &brokers{cluster: newCluster(t), all: make([]*bourse.Broker, 3)}
	c := newCallers(t)
	b.nodes = b.nodes[:2] // the third has not started yet
	c.ok(b.start())
	t.Cleanup(func() { b.closeAll(t) })
	b.openAt(c, 0)
	b.openAt(c, 1)
	c.all = slices.Clone(b.all[:2])
	c.declare(bourse.Queue{Name: c.q})
	c.ok(c.needSafeDefaults())

	b.nodes = append(b.nodes, nil)
	c.ok(b.start())
	b.openAt(c, 2)
	c.all = []*bourse.Broker{b.at(2)}
	c.ok(c.needSafeDefaults())
}

// A node that has heard of a requirement keeps it, although no broker is open and no other node runs.
func TestRequiredFeaturesOutlastARestart(t *testing.T) {
	simulate(t, testRequiredFeaturesOutlastARestart)
}

func testRequiredFeaturesOutlastARestart(t *testing.T) {
	cl, c := newCluster(t), newCallers(t)
	c.ok(cl.start())
	until(t, "the members agree", func() bool { return slices.Equal(cl.nodes[0].Agree(), engine.Features()) })
	together(3, func(i int) { _ = cl.nodes[i].Close() })
	cfg := cl.cfgs[1]
	n, err := replicate.Start(cfg)
	c.ok(err)
	cl.nodes[1] = n
	later := &peers.Hello{Node: 3}
	for _, f := range baseline() {
		later.Features = append(later.Features, string(f))
	}
	negotiator := partsOf(n).features
	if r := negotiator.JudgeFeatures(3, later); r == nil || !strings.Contains(r.Text, "Upgrade node 3") || negotiator.HasFeatures(3) {
		t.Errorf("a member with only the baseline gets %+v", r)
	}
	later.Features = append(later.Features, "safe_defaults", "later")
	c.equal("<nil> true", partsOf(n).features.JudgeFeatures(3, later), partsOf(n).features.HasFeatures(3))

	// Now it is this node that lacks a feature.
	later.Features = append(later.Features, peers.RequiredMark+"later")
	if r := partsOf(n).features.JudgeFeatures(3, later); r == nil || !strings.Contains(r.Text, "node 2 is refused") {
		t.Errorf("a member that requires a later feature gets %+v", r)
	}
	c.ok(n.Close())
	c.ok(datadir.WriteFeatures(cfg.Dir, []string{"any_node", "job_rules", "clients", "later"}))
	_, err = replicate.Start(cfg)
	c.is(err, bourse.ErrForeignDir)
	c.equal("true", strings.Contains(err.Error(), `"later"`))
}
