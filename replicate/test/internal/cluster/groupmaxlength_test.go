package cluster

import (
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/internal/test/inspect"
)

// Goal: Queue.GroupMaxMessages holds for the run of a schedule, which comes from another Raft group.

func TestGroupMaxMessagesHoldsForASchedule(t *testing.T) {
	simulate(t, testGroupMaxMessagesHoldsForASchedule)
}

func testGroupMaxMessagesHoldsForASchedule(t *testing.T) {
	b := startBrokers(t)
	c := newCallers(t, b.all...)
	c.declare(bourse.Queue{Name: c.q, GroupMaxMessages: 1})
	c.declare(bourse.Schedule{Name: "s", Every: time.Second, Message: bourse.Message{RoutingKey: c.q, GroupID: "a"}})
	until(t, "the second run waits", func() bool {
		return slices.ContainsFunc(b.all, func(node *bourse.Broker) bool {
			all := inspect.Stats(c, node).Schedules
			return len(all) == 1 && strings.Contains(all[0].Waiting, "GroupMaxMessages")
		})
	})
	g, err := c.next().GroupStats(c.ctx, c.q, "a")
	c.ok(err)
	c.equal("1", g.Backlog)
}
