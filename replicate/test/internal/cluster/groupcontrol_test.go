package cluster

import (
	"testing"
	"time"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/replicate"
)

// Goal: the pause and the limits of a message group last in a cluster. Method: three nodes in virtual time.
// internal/test/jobtest has what they do.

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
