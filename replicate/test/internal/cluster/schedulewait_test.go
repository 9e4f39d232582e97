package cluster

import (
	"slices"
	"testing"
	"time"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/internal/test/inspect"
)

// Goal: after a restart of all nodes no schedule runs by a stale definition, however long the nodes take to find a majority, and a schedule
// waits no longer than it must. Method: a ScheduleWait that never ends during the test, and a leader that is not the node that declares.
func TestSchedulesWaitAfterARestartOfAllNodes(t *testing.T) {
	simulate(t, testSchedulesWaitAfterARestartOfAllNodes)
}

func testSchedulesWaitAfterARestartOfAllNodes(t *testing.T) {
	const wait = 24 * time.Hour
	b := startBrokers(t)
	c := newCallers(t, slices.Clone(b.all)...)
	q := bourse.Queue{Name: c.q}
	rare := func(name, body string) bourse.Schedule {
		m := bourse.Message{RoutingKey: c.q, Body: []byte(body)}
		return bourse.Schedule{Name: name, Every: wait, CatchUp: bourse.CatchUpOne, Message: m}
	}
	var runs uint64
	ran := func(body string) {
		t.Helper()
		runs++
		c.awaitStats(c.q, func(s bourse.QueueStats) bool { return s.Enqueued >= runs })
		d := c.get(c.q)
		c.equal(body, string(d.Body))
		c.ok(d.AckSync(c.ctx))
	}
	c.declare(q, rare("changed", "old"), rare("removed", "removed"), rare("same", "same"))
	b.closeAll(t)

	open := func(i int) {
		b.nodes[i] = nil
		c.ok(b.start())
		var err error
		b.all[i], err = bourse.NewBroker(c.ctx, bourse.Options{Engine: b.nodes[i], Clock: b.clocks[i], ScheduleWait: wait})
		c.ok(err)
		c.all[i] = b.all[i]
	}
	open(0)
	for _, clock := range b.clocks {
		clock.skip(wait + time.Minute) // the first node is alone for longer than its wait, and all runs become due
	}
	open(1)
	open(2)
	for range c.all {
		c.declare(q) // all have joined
	}
	until(t, "the first node holds all runs", func() bool {
		b.moveLeadersTo(1, 1)
		all := inspect.Stats(c, b.at(0)).Schedules
		return len(all) == 3 && !slices.ContainsFunc(all, func(s bourse.ScheduleStats) bool { return !s.Held })
	})

	c.ok(b.at(2).Update(c.ctx, rare("changed", "new")))
	ran("new")

	_, err := b.at(1).Reconcile(c.ctx, bourse.ReconcileOptions{Prune: true}, rare("changed", "new"), rare("same", "same"))
	c.ok(err)
	until(t, "a leader that has declared the schedule runs it", func() bool {
		b.moveLeadersTo(2, 1)
		return inspect.Stats(c, b.at(1)).Schedules[1].Fired == 1
	})
	ran("same")

	b.moveLeadersTo(3, 1)
	c.ok(b.at(0).Declare(c.ctx, bourse.Schedule{Name: "created", Every: time.Second, Message: to(c.q)}))
	ran("")
}
