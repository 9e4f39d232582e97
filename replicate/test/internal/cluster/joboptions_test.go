package cluster

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/lni/dragonboat/v4"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/engine"
)

// Goal: the options of single jobs wait for the last member, and what they store outlasts leaders, as a Wait does. Method: a node that
// announces fewer features; leaders that move; a node that skips the end of a job by a snapshot. Package jobtest has the behaviour itself.

func TestJobOptionsWaitForTheLastMember(t *testing.T) {
	simulate(t, testJobOptionsWaitForTheLastMember)
}

func testJobOptionsWaitForTheLastMember(t *testing.T) {
	b := &brokers{cluster: newCluster(t), all: make([]*bourse.Broker, 3)}
	c := newCallers(t)
	c.ok(b.start())
	t.Cleanup(func() { b.closeAll(t) })
	pretend(b.nodes[2], engine.Features()[:slices.Index(engine.Features(), engine.FeatureWorkflows)]...)
	for _, n := range b.nodes[:2] {
		until(t, "the others know", func() bool { return slices.Equal(n.Lacking(engine.FeatureWorkflows), []uint64{3}) })
	}
	for i := range b.nodes {
		b.openAt(c, i)
	}
	c.all = slices.Clone(b.all[:2])
	c.declare(bourse.Queue{Name: c.q, AckDeadline: bourse.MaxAckDeadline})
	c.put(to(c.q), "a")
	d, err := c.next().Get(c.ctx, c.q)
	c.ok(err)
	own := bourse.Message{RoutingKey: c.q, MaxRetries: 1}
	uses := []func() error{
		func() error { return c.next().Publish(c.ctx, own) },
		func() error {
			return c.next().Publish(c.ctx, bourse.Message{RoutingKey: c.q, Retry: &bourse.Backoff{}})
		},
		func() error { return c.next().PublishAtomic(c.ctx, []bourse.Message{own}) },
		func() error {
			return c.next().Declare(c.ctx, bourse.Schedule{Name: "s", Every: time.Hour, Message: own})
		},
		func() error { return d.SaveProgress(c.ctx, bourse.Progress{Done: 1}) },
		func() error { return c.next().Update(c.ctx, bourse.Queue{Name: c.q, Concurrency: 5}) },
		func() error {
			return c.next().Update(c.ctx, bourse.Schedule{Name: "s", Every: time.Minute, Message: own})
		},
	}
	for i, q := range []bourse.Queue{
		{GroupRate: bourse.Rate{Deliveries: 1}}, {BackoffFreesGroup: true}, {Dedup: bourse.Dedup{UntilStarted: true}},
		{Dedup: bourse.Dedup{UntilDone: true, OnDuplicate: bourse.DebounceWaiting}},
		{Status: bourse.StatusMemory{Window: time.Hour, List: true}},
	} {
		q.Name = fmt.Sprint("new", i)
		uses = append(uses, func() error { return c.next().Declare(c.ctx, q) })
	}
	for _, use := range uses {
		c.equal("[3]", c.heldBackBy(use()))
	}
	pretend(b.nodes[2], engine.Features()...)
	for _, n := range b.nodes {
		until(t, "all have it", func() bool { return n.Lacking(engine.FeatureWorkflows) == nil })
	}
	for _, use := range uses {
		c.ok(use())
	}
}

func TestJobWaitOutlastsLeadersAndSnapshots(t *testing.T) {
	simulate(t, testJobWaitOutlastsLeadersAndSnapshots)
}

func testJobWaitOutlastsLeadersAndSnapshots(t *testing.T) {
	b := startBrokers(t)
	c := newCallers(t, b.at(0))
	c.declare(bourse.Queue{Name: c.q, AckDeadline: bourse.MaxAckDeadline, Status: bourse.StatusMemory{Window: time.Hour}})
	const groupID = 3
	b.moveLeadersTo(2, groupID)
	c.put(bourse.Message{RoutingKey: c.q, MaxRetries: 7}, "skipped later")
	results := make(chan string, 2)
	for _, id := range []string{"skipped", "later"} {
		go func() { // ends with the job or c.ctx
			s, err := b.at(2).Wait(c.ctx, c.q, id)
			results <- fmt.Sprint(id, " ", s.State, " ", err)
		}()
	}
	b.moveLeadersTo(1, groupID)

	// Node 3 gets nothing from the others until the log that it lacks is gone.
	mend := b.cutOff(3)
	s := c.subscribe(c.q, 2)
	c.ok(c.take(s, "skipped").AckSync(c.ctx))
	later := c.take(s, "later")
	c.ok(later.SaveProgress(c.ctx, bourse.Progress{Done: 5}))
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
	c.equal("skipped done <nil>", <-results)
	status, err := b.at(2).Status(c.ctx, c.q, "later")
	c.equal("5 <nil>", status.Progress.Done, err)
	c.ok(later.Ack())
	c.equal("later done <nil>", <-results)
}
