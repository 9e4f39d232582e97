package cluster

import (
	"context"
	"errors"
	"slices"
	"testing"
	"time"

	"github.com/lni/dragonboat/v4"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/durable"
	"github.com/boursemq/bourse/replicate"
)

// Goal: the journals and keys of durable jobs outlast leaders, Raft snapshots, export and import. Method: one job goes all that way.
// Package jobtest has the behaviour itself.

// durableOrder pays, and waits for a day for its approval.
type durableOrder struct {
	payments []string // the key of each
	keys     []string // of each run
	approval string
}

func (o *durableOrder) run(c *callers, b *bourse.Broker, queue string) error {
	d, err := b.Get(c.ctx, queue)
	c.ok(err)
	err = durable.Handler(func(ctx context.Context, r *durable.Run, _ int) error {
		o.keys = append(o.keys, r.Key("pay"))
		_, paid := durable.Step(ctx, r, "pay", func(context.Context) (bool, error) {
			o.payments = append(o.payments, r.Key("pay"))
			return true, nil
		})
		var err error
		o.approval, err = durable.Await[string](ctx, r, "approval", 24*time.Hour)
		return errors.Join(paid, err)
	})(c.ctx, 0, d)
	if !d.Suspended() {
		c.ok(d.Release(0))
	}
	return err
}

// compactLogs makes the first two nodes drop their logs of the Raft group that has the queue c.q.
func (b *brokers) compactLogs(t *testing.T, c *callers, groupID uint64) {
	for _, n := range b.nodes[:2] {
		until(t, "the log is compacted", func() bool {
			c.ok(b.at(int(n.Node())-1).Resume(c.ctx, c.q))
			host := partsOf(n).host.NodeHost()
			index, err := host.SyncRequestSnapshot(c.ctx, groupID, dragonboat.SnapshotOption{OverrideCompactionOverhead: true})
			c.ok(b.at(0).Resume(c.ctx, c.q))
			before, _ := storedRange(n, groupID)
			return err == nil && before+1 >= index
		})
	}
}

func TestJournalsOutlastLeadersSnapshotsAndImports(t *testing.T) {
	simulate(t, testJournalsOutlastLeadersSnapshotsAndImports)
}

func testJournalsOutlastLeadersSnapshotsAndImports(t *testing.T) {
	b := startBrokers(t)
	c := newCallers(t, b.at(0))
	c.declare(bourse.Queue{Name: c.q, AckDeadline: bourse.MaxAckDeadline, Status: bourse.StatusMemory{Window: time.Hour}})
	const groupID = 3
	b.moveLeadersTo(1, groupID)
	c.put(to(c.q), "job")
	notBegun := c.restored(c.backup(b.at(1)))

	// Node 3 gets nothing from the others until the log that it lacks is gone.
	mend := b.cutOff(3)
	var o durableOrder
	c.ok(o.run(c, b.at(0), c.q))
	want, err := b.at(0).Status(c.ctx, c.q, "job")
	c.ok(err)
	b.compactLogs(t, c, groupID)
	mend()
	_, err = b.at(2).Status(c.ctx, c.q, "job")
	c.ok(err)
	b.moveLeadersTo(3, groupID)

	cfg := loneConfig(t)
	c.ok(replicate.Restore(c.ctx, cfg, c.backup(b.at(2))))
	for _, at := range []*bourse.Broker{c.restored(c.backup(b.at(2))).next(), openImported(t, cfg), b.at(2)} {
		got, err := at.Status(c.ctx, c.q, "job")
		c.equal("2 true <nil>", len(got.Journal), got.Due.Equal(want.Due), err)
		c.ok(durable.Signal(c.ctx, at, c.q, "job", "approval", "yes"))
		c.ok(o.run(c, at, c.q))
		c.equal("yes 1", o.approval, len(o.payments))
	}
	c.ok(o.run(c, notBegun.next(), c.q))
	c.equal("5 1", len(o.keys), len(slices.Compact(o.keys)))
}
