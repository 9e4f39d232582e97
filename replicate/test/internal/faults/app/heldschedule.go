package app

import (
	"context"
	"time"

	"github.com/boursemq/bourse"
)

// heldScheduleEvery says that one of so many message groups of tenants.go gets a heldSchedule, which costs several declarations.
const heldScheduleEvery = 4

// heldSchedule is a paused schedule that would run every second, and a job of it that was moved years ahead. Neither may run.
type heldSchedule struct {
	app   *app
	group string // of the job; also the name of the schedule
}

// begin is called while the group is paused, so no worker takes the job before it is moved.
func (h *heldSchedule) begin(ctx context.Context) error {
	b := h.app.broker
	s := bourse.Schedule{Name: h.group, Every: bourse.MaxDelay, Message: bourse.Message{RoutingKey: tenantQueue, GroupID: h.group}}
	if err := b.Declare(ctx, s); err != nil {
		return err
	}
	if err := b.PauseSchedule(ctx, s.Name); err != nil {
		return err
	}
	s.Every = time.Second
	if err := b.Update(ctx, s); err != nil {
		return err
	}
	id, err := b.RunSchedule(ctx, s.Name)
	if err != nil {
		return err
	}
	return b.Reschedule(ctx, tenantQueue, id, time.Now().Add(bourse.MaxDelay/2))
}

// end checks what the calls of begin have promised, and deletes the schedule.
func (h *heldSchedule) end(ctx context.Context, group *bourse.GroupStats) error {
	if group.Delayed == 0 {
		h.app.wrongf("I42 a rescheduled job no longer waits: %+v", *group)
	}
	stats, err := h.app.broker.StatsContext(ctx)
	if err != nil {
		return err
	}
	for _, s := range stats.Schedules {
		if s.Name == h.group && s.Fired > 0 {
			h.app.wrongf("I42 a paused schedule has run: %+v", s)
		}
	}
	return h.app.broker.Delete(ctx, bourse.Schedule{Name: h.group})
}
