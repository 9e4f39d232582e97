package cluster

import (
	"slices"
	"testing"
	"time"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/replicate"
)

// Goal: the pause and the limits of a message group wait for all members, and then last in a cluster. Method: three nodes in virtual time.
// internal/test/jobtest has what they do.

func TestGroupControlsWaitForTheLastMember(t *testing.T) {
	simulate(t, testGroupControlsWaitForTheLastMember)
}

// startWithOneLacking starts three brokers, of which the third has only the features before f. The callers use the other two.
func startWithOneLacking(t *testing.T, f engine.Feature) (*brokers, *callers) {
	b := &brokers{cluster: newCluster(t), all: make([]*bourse.Broker, 3)}
	c := newCallers(t)
	c.ok(b.start())
	t.Cleanup(func() { b.closeAll(t) })
	pretend(b.nodes[2], engine.Features()[:slices.Index(engine.Features(), f)]...)
	for _, n := range b.nodes[:2] {
		until(t, "the others know", func() bool { return slices.Equal(n.Lacking(f), []uint64{3}) })
	}
	for i := range b.nodes {
		b.openAt(c, i)
	}
	c.all = slices.Clone(b.all[:2])
	return b, c
}

func testGroupControlsWaitForTheLastMember(t *testing.T) {
	b, c := startWithOneLacking(t, engine.FeatureTenants)
	c.declare(bourse.Queue{Name: c.q})
	c.equal("[3]", c.heldBackBy(b.at(0).PauseGroup(c.ctx, c.q, "g")))
	c.equal("[3]", c.heldBackBy(b.at(1).ResumeGroup(c.ctx, c.q, "g")))
	c.equal("[3]", c.heldBackBy(b.at(0).SetGroupLimits(c.ctx, c.q, "g", bourse.GroupLimits{})))
	listed, err := b.at(0).ConfiguredGroups(c.ctx, c.q, "", 1)
	c.equal("0 <nil>", len(listed), err)
	pretend(b.nodes[2], engine.Features()...)
	for _, n := range b.nodes {
		until(t, "all have it", func() bool { return n.Lacking(engine.FeatureTenants) == nil })
	}
	c.ok(b.at(1).PauseGroup(c.ctx, c.q, "g"))
}

func TestGroupControlsOutlastSnapshotsAndBackups(t *testing.T) {
	simulateLong(t, testGroupControlsOutlastSnapshotsAndBackups)
}

func testGroupControlsOutlastSnapshotsAndBackups(t *testing.T) {
	b := startBrokers(t)
	c := newCallers(t, b.at(0))
	c.declare(bourse.Queue{Name: c.q, AckDeadline: bourse.MaxAckDeadline})
	const groupID = 3
	b.moveLeadersTo(1, groupID)

	// Node 3 gets nothing from the others until the log that it lacks is gone.
	mend := b.cutOff(3)
	c.ok(b.at(0).PauseGroup(c.ctx, c.q, "paused"))
	c.ok(b.at(0).SetGroupLimits(c.ctx, c.q, "slow", bourse.GroupLimits{Rate: bourse.Rate{Deliveries: 1, Per: time.Hour}}))
	for _, group := range []string{"paused", "slow", "slow"} {
		c.ok(b.at(0).Publish(c.ctx, bourse.Message{RoutingKey: c.q, GroupID: group}))
	}
	d, err := b.at(0).Get(c.ctx, c.q)
	c.ok(err)
	c.ok(d.AckSync(c.ctx))
	b.compactLogs(t, c, groupID)
	mend()
	_, err = b.at(2).GroupStats(c.ctx, c.q, "paused")
	c.ok(err)
	b.moveLeadersTo(3, groupID)

	cfg := loneConfig(t)
	c.ok(replicate.Restore(c.ctx, cfg, c.backup(b.at(2))))
	for _, at := range []*bourse.Broker{c.restored(c.backup(b.at(2))).next(), openImported(t, cfg), b.at(2)} {
		_, err := at.Get(c.ctx, c.q)
		c.is(err, bourse.ErrHeldBack)
		c.ok(at.ResumeGroup(c.ctx, c.q, "paused"))
		d, err := at.Get(c.ctx, c.q)
		c.ok(err)
		c.equal("paused", d.GroupID)
		_, err = at.Get(c.ctx, c.q)
		c.is(err, bourse.ErrEmpty)
	}
}
