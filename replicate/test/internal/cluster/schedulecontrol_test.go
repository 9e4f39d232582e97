package cluster

import (
	"testing"
	"time"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/internal/test/inspect"
	"github.com/boursemq/bourse/replicate"
)

// Goal: the effects of the controls of schedules outlast leaders and backups.

func TestScheduleControlsOutlastLeadersAndBackups(t *testing.T) {
	simulate(t, func(t *testing.T) {
		b := startBrokers(t)
		c := newCallers(t, b.at(0))
		m := bourse.Message{RoutingKey: c.q}
		paused := bourse.Schedule{Name: "paused", Every: time.Hour, Message: m}
		single := bourse.Schedule{Name: "single", Every: time.Second, SkipIfUnfinished: true, Message: m}
		c.declare(bourse.Queue{Name: c.q, Status: bourse.StatusMemory{Window: time.Hour}}, paused, single)
		c.ok(b.at(1).PauseSchedule(c.ctx, paused.Name))
		paused.Every = time.Second
		check := func(at *bourse.Broker) {
			_, err := at.Reconcile(c.ctx, bourse.ReconcileOptions{}, paused, single)
			c.ok(err)
			before := inspect.Stats(t, at).Schedules[1].Skipped
			<-time.After(2 * time.Second)
			until(t, "a run is skipped", func() bool { return inspect.Stats(t, at).Schedules[1].Skipped > before })
			stats, err := at.CurrentStats(c.ctx, c.q)
			c.equal("1 <nil>", stats.Ready, err)
		}
		for _, leader := range []uint64{2, 3} {
			b.moveLeadersTo(leader, 1)
			check(b.at(0))
		}
		check(c.restored(c.backup(b.at(2))).next())
		cfg := loneConfig(t)
		c.ok(replicate.Restore(c.ctx, cfg, c.backup(b.at(2))))
		check(openImported(t, cfg))
	})
}
