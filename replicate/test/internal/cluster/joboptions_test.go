package cluster

import (
	"fmt"
	"testing"
	"time"

	"github.com/lni/dragonboat/v4"

	"github.com/boursemq/bourse"
)

// Goal: what the options of single jobs store outlasts leaders, as a Wait does. Method: leaders that move; a node that skips the end of a
// job by a snapshot. Package jobtest has the behaviour itself.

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
