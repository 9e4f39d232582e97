package cluster

import (
	"errors"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/logapi"
	"github.com/boursemq/bourse/internal/model"
	"github.com/boursemq/bourse/replicate"
	"github.com/boursemq/bourse/replicate/internal/datadir"
	"github.com/boursemq/bourse/replicate/internal/peers"
	"github.com/boursemq/bourse/replicate/internal/problems"
)

// Goal: a feature starts when all members have it, and never reaches a member without it. Method: nodes in this process announce fewer
// features than they have. TestClusterUpgrade does the same with the processes of an earlier release.

// pretend makes a node announce only these features.
func pretend(n *replicate.Node, features ...engine.Feature) {
	control(n, func(c *controls) { c.features = features })
	partsOf(n).transport.SendHellos()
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
	pretend(b.nodes[node-1], engine.FeatureAnyNode)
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

func deduplicating(name string) bourse.Queue {
	return bourse.Queue{Name: name, Dedup: bourse.Dedup{Window: time.Hour}}
}

func TestFeatureWaitsForTheLastMember(t *testing.T) { simulate(t, testFeatureWaitsForTheLastMember) }

func testFeatureWaitsForTheLastMember(t *testing.T) {
	b := &interceptedCluster{brokers: &brokers{cluster: newCluster(t), all: make([]*bourse.Broker, 3)}}
	c := newCallers(t)
	c.ok(b.start())
	t.Cleanup(func() { b.closeAll(t) })
	pretend(b.nodes[2], engine.FeatureAnyNode)
	var upgraded atomic.Bool
	look := func(node uint64, cmd []byte) bool {
		if model.CommandKind(cmd[0]) == model.CmdRules && !upgraded.Load() {
			t.Errorf("node %d changes the rules while a member lacks them", node)
		}
		return false
	}
	b.drops.Store(&look)
	for _, n := range b.nodes[:2] {
		until(t, "the member is reported", func() bool { return strings.Contains(oldReleaseText(n, 3), "node 3 runs an earlier release") })
	}
	for i, n := range b.nodes {
		var err error
		e := &inspectedEngine{member: n, machines: map[uint64]logapi.Machine{}}
		b.all[i], err = bourse.NewBroker(c.ctx, bourse.Options{Engine: interceptedNode{e, b}})
		c.ok(err)
	}
	c.all = slices.Clone(b.all[:2])
	c.declare(deduplicating(c.q))
	versioned := func() error {
		_, err := c.next().Reconcile(c.ctx, bourse.ReconcileOptions{Version: 1}, deduplicating(c.q))
		return err
	}
	for range c.all {
		err := versioned()
		c.equal("[3] true", c.heldBackBy(err), strings.HasSuffix(err.Error(), "node 3"))
		c.equal("2", c.stored(c.q, func() {}))
	}

	// A member that is down holds the feature back too.
	b.close(t, 2)
	c.equal("[3] [any_node]", c.heldBackBy(versioned()), b.nodes[0].Features())

	upgraded.Store(true)
	b.nodes[2] = nil
	c.ok(b.start())
	b.openAt(c, 2)
	for _, n := range b.nodes[:2] {
		until(t, "the problem is over", func() bool { return oldReleaseText(n, 3) == "" && n.Lacking(engine.FeatureJobRules) == nil })
	}
	c.ok(versioned()) // it waits for the switch
	until(t, "the group that existed follows", func() bool { return c.stored(c.q, func() {}) == 1 })

	// The feature stays while a member is down, and a new group has it from its first message on.
	b.close(t, 2)
	c.ok(versioned())
	c.declare(deduplicating(c.r))
	c.equal("1 [any_node job_rules clients delete_if workflows placement amqp timers flow_checks lookahead durable sessions amqp_parity "+
		"named_nodes tenants tagged_state outages resilience safe_defaults]",
		c.stored(c.r, func() {}), b.nodes[0].Features())
}

// An earlier release could not apply any of these commands.
func TestAMQPFeatureWaitsForTheLastMember(t *testing.T) {
	simulate(t, testAMQPFeatureWaitsForTheLastMember)
}

func testAMQPFeatureWaitsForTheLastMember(t *testing.T) {
	b := &brokers{cluster: newCluster(t), all: make([]*bourse.Broker, 3)}
	c := newCallers(t)
	c.ok(b.start())
	t.Cleanup(func() { b.closeAll(t) })
	all := engine.Features()
	pretend(b.nodes[2], all[:slices.Index(all, engine.FeatureAMQP)]...)
	for _, n := range b.nodes[:2] {
		until(t, "the member is reported", func() bool { return oldReleaseText(n, 3) != "" })
	}
	for i := range b.nodes {
		b.openAt(c, i)
	}
	at, q, temporary := b.at(0), bourse.Queue{Name: "q"}, bourse.Queue{Name: "t", Transient: true, AutoDelete: true}
	c.ok(at.Declare(c.ctx, q, temporary, bourse.Exchange{Name: "x"}))
	s, err := at.Subscribe(c.ctx, "q", bourse.SubscribeOptions{})
	c.ok(err)
	_, exclusive := at.Subscribe(c.ctx, "t", bourse.SubscribeOptions{Exclusive: true})
	_, reconciled := at.Reconcile(c.ctx, bourse.ReconcileOptions{}, bourse.Exchange{Name: "y", Transient: true})
	m := bourse.Message{RoutingKey: "q", Properties: []byte("p")}
	q.DeadLetter.DefaultExchange = true
	for _, err := range []error{
		exclusive, reconciled, s.Cancel(c.ctx), at.Update(c.ctx, q), at.DeleteIf(c.ctx, bourse.DeleteOnly{IfEmpty: true}, temporary),
		at.Publish(c.ctx, m), at.PublishAtomic(c.ctx, []bourse.Message{m}), at.Publish(c.ctx, bourse.Message{MoreKeys: []string{"q"}}),
		at.Declare(c.ctx, bourse.Queue{Name: "r", Note: "n"}), at.Declare(c.ctx, bourse.Binding{Exchange: "x", Queue: "q", Note: "n"}),
		at.Declare(c.ctx, bourse.Schedule{Name: "s", Every: time.Hour, Message: m}),
	} {
		c.equal("[3]", c.heldBackBy(err))
	}
	pretend(b.nodes[2], all...)
	until(t, "the feature starts", func() bool { return at.Publish(c.ctx, m) == nil })
	c.ok(s.Cancel(c.ctx))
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
	_, err := c.next().Reconcile(c.ctx, bourse.ReconcileOptions{Version: 1}, deduplicating(c.q))
	c.ok(err)
	c.equal("1", c.stored(c.q, func() {}))

	b.nodes = append(b.nodes, nil)
	c.ok(b.start())
	b.openAt(c, 2)
	c.all = []*bourse.Broker{b.at(2)}
	c.equal("1", c.stored(c.q, func() {}))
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
	for _, h := range []*peers.Hello{nil, {Node: 3, Features: []string{"any_node"}}} {
		negotiator := partsOf(n).features
		if r := negotiator.JudgeFeatures(3, h); r == nil || !strings.Contains(r.Text, "node 3 is refused") || negotiator.HasFeatures(3) {
			t.Errorf("a member with the hello %+v gets %+v", h, r)
		}
	}
	later := &peers.Hello{Node: 3, Features: []string{
		"any_node", "job_rules", "clients", "delete_if", "workflows", "placement", "amqp", "timers", "flow_checks", "lookahead",
		"durable", "sessions", "amqp_parity", "named_nodes", "tenants", "tagged_state", "outages", "resilience",
		"safe_defaults", "later",
	}}
	c.equal("<nil> true", partsOf(n).features.JudgeFeatures(3, later), partsOf(n).features.HasFeatures(3))

	// This release is the earlier one.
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
