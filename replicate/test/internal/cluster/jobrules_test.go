package cluster

import (
	"context"
	"errors"
	"testing"
	"time"

	"github.com/lni/dragonboat/v4"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/internal/test/inspect"
)

// Goal: what machine.RulesJobs brings works on three nodes. Method: each call goes to the next node. Between the steps of a case all groups
// get another leader; a node that holds a group dies; a node skips commands by a snapshot.

func inGroup(queue string) bourse.Message { return bourse.Message{RoutingKey: queue, GroupID: "g"} }

// stored returns how many messages an Enqueue stores that is repeated with its generated id.
func (c *callers) stored(queue string, between func()) int {
	c.Helper()
	id, err := c.next().Enqueue(c.ctx, queue, bourse.Message{})
	c.ok(err)
	between()
	_, err = c.next().Enqueue(c.ctx, queue, bourse.Message{ID: id})
	c.ok(err)
	n, err := c.next().Purge(c.ctx, queue)
	c.ok(err)
	return n
}

var jobRules = map[string]func(c *callers, move func()){
	"generated ids": func(c *callers, move func()) {
		c.declare(bourse.Queue{Name: c.q, Dedup: bourse.Dedup{Window: time.Hour}})
		c.equal("1", c.stored(c.q, move))
	},
	"group hold": func(c *callers, move func()) {
		c.declare(bourse.Queue{Name: c.q, AckDeadline: bourse.MaxAckDeadline})
		c.put(inGroup(c.q), "a b")
		s := c.subscribe(c.q, 2)
		a := c.take(s, "a")
		c.ok(c.next().Abort(c.ctx, c.q, "a"))
		move()
		c.equal(bourse.StateReady.String(), c.find(c.q, "b").State)
		_ = a.Ack() // it is stale, if its node has heard of the abort
		c.take(s, "b")
	},
	"memory that is switched off": func(c *callers, move func()) {
		q := bourse.Queue{
			Name: c.q, Dedup: bourse.Dedup{Window: time.Hour}, Inbox: bourse.InboxMemory{Window: time.Hour},
			Status: bourse.StatusMemory{Window: time.Hour},
		}
		c.declare(q)
		c.put(to(c.q), "a")
		at := c.next()
		d, err := at.Get(c.ctx, c.q)
		c.ok(err)
		inbox, err := at.InboxContext(c.ctx, c.q)
		c.ok(err)
		c.ok(inbox.Done(c.ctx, d))
		c.ok(c.next().Update(c.ctx, bourse.Queue{Name: c.q}))
		move()
		c.ok(c.next().Update(c.ctx, q))
		c.put(to(c.q), "a")
		c.drain(c.q, "")
		status, err := c.next().Status(c.ctx, c.q, "a")
		c.equal("done <nil>", status.State, err)
		q.Dedup = bourse.Dedup{}
		c.ok(at.Update(c.ctx, q))
		c.put(to(c.q), "a")
		d, err = at.Get(c.ctx, c.q)
		c.ok(err)
		seen, err := inbox.Seen(c.ctx, d)
		c.equal("true <nil>", seen, err)
	},
	"last error": func(c *callers, move func()) {
		c.declare(bourse.Queue{Name: c.q, Retry: bourse.Backoff{Min: time.Hour}})
		c.put(to(c.q), "a")
		fail := func(context.Context, *bourse.Delivery) error { return errors.New("no such customer") }
		_, err := c.next().StartWork(c.ctx, c.q, fail, bourse.WorkOptions{})
		c.ok(err)
		c.awaitStats(c.q, func(s bourse.QueueStats) bool { return s.Delayed == 1 })
		move()
		for range c.all {
			c.equal("no such customer", c.find(c.q, "a").LastError)
		}
	},
	"version": func(c *callers, move func()) {
		for i, version := range []uint64{2, 1} {
			opts := bourse.ReconcileOptions{Version: version, VersionKey: c.q}
			changes, err := c.next().Reconcile(c.ctx, opts, bourse.Queue{Name: c.q, MaxRetries: int(version)})
			c.ok(err)
			if len(changes) != 1-i {
				c.Fatalf("version %d made the changes %v", version, changes)
			}
			move()
		}
	},
	"rate refund": func(c *callers, move func()) {
		rate := bourse.Rate{Deliveries: 1, Per: time.Hour, Burst: 1}
		c.declare(bourse.Queue{Name: c.q, Rate: rate, AtomicSet: c.q}, bourse.Queue{Name: c.r, Rate: rate, AtomicSet: c.q})
		move()
		began, goOn := make(chan string, 2), make(chan struct{})
		_, err := c.next().StartWorkQueues(c.ctx, map[string]int{c.q: 1, c.r: 1}, func(ctx context.Context, d *bourse.Delivery) error {
			began <- d.Queue
			select {
			case <-goOn:
			case <-ctx.Done():
			}
			return nil
		}, bourse.WorkOptions{Concurrency: 1})
		c.ok(err)
		c.ok(c.next().PublishAtomic(c.ctx, []bourse.Message{to(c.q), to(c.r)})) // both are delivered to the one idle handler
		other := map[string]string{c.q: c.r, c.r: c.q}[<-began]
		c.awaitStats(other, func(s bourse.QueueStats) bool { return s.Released == 1 })
		close(goOn)
		c.awaitStats(other, func(s bourse.QueueStats) bool { return s.Acked == 1 }) // without the refund in an hour
	},
}

func TestJobRules(t *testing.T) {
	t.Parallel()
	for name, run := range jobRules {
		simulateCase(t, name, func(t *testing.T) {
			b := startGroups(t, 1)
			run(newCallers(t, b.at(0), b.at(1), b.at(2)), func() {
				b.moveLeadersTo(b.nodes[0].Leader(3)%3+1, 3) // the metadata group, the parking queue and the one group
			})
		})
	}
}

func TestDeadNodeFreesItsGroupHold(t *testing.T) { simulate(t, testDeadNodeFreesItsGroupHold) }

func testDeadNodeFreesItsGroupHold(t *testing.T) {
	b := startBrokers(t)
	c := newCallers(t, b.at(2))
	c.declare(bourse.Queue{Name: c.q, AckDeadline: bourse.MaxAckDeadline})
	c.put(inGroup(c.q), "a b")
	c.take(c.subscribe(c.q, 1), "a")
	c.all = []*bourse.Broker{b.at(0), b.at(1)}
	c.ok(c.next().Abort(c.ctx, c.q, "a"))
	gone := b.drop(2)
	defer func() { b.closeAll(t); gone() }()
	c.refuses(c.q, bourse.ErrEmpty)
	s := c.subscribe(c.q, 1)
	began := time.Now()
	until(t, "the lease is over", func() bool { stats, _ := inspect.QueueStats(c, b.at(0), c.q); return stats.Unacked == 1 })
	if passed := time.Since(began); passed >= bourse.MaxAckDeadline/2 {
		t.Errorf("the hold ended after %v, by its deadline", passed)
	}
	c.equal("0", c.take(s, "b").Failures)
}

func TestSnapshotEndsUnseenGroupHolds(t *testing.T) { simulate(t, testSnapshotEndsUnseenGroupHolds) }

func testSnapshotEndsUnseenGroupHolds(t *testing.T) {
	b := startBrokers(t)
	c := newCallers(t, b.at(2))
	c.declare(bourse.Queue{Name: c.q, AckDeadline: bourse.MaxAckDeadline})
	const groupID = 3
	b.moveLeadersTo(1, groupID)
	s := c.subscribe(c.q, 10)
	put := func(group, ids string) { c.put(bourse.Message{RoutingKey: c.q, GroupID: group}, ids) }
	put("running", "running1 running2")
	running := c.take(s, "running1")
	put("buffered", "buffered1 buffered2")

	// Node 3 gets nothing from the others until the log that it lacks is gone.
	c.all = []*bourse.Broker{b.at(0)}
	mend := b.cutOff(3)
	put("skipped", "skipped1 skipped2")
	for _, id := range []string{"running1", "buffered1", "skipped1"} {
		c.ok(b.at(0).Abort(c.ctx, c.q, id))
	}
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
	mend()

	got := map[string]bool{}
	until(t, "node 3 has the snapshot", func() bool { stats, _ := inspect.QueueStats(c, b.at(2), c.q); return stats.Cancelled == 3 })
	for range 2 {
		d, err := s.Next(c.ctx)
		c.ok(err)
		got[d.ID] = true
	}
	c.equal("map[buffered2:true skipped2:true]", got)
	c.equal(bourse.StateReady.String(), c.find(c.q, "running2").State)
	_ = running.Ack() // it may be reported as stale
	c.take(s, "running2")
}
