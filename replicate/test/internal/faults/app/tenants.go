package app

import (
	"context"
	"fmt"

	"github.com/boursemq/bourse"
)

// A process takes one message group after the other through three stages, with time for a fault between them. It pauses the group and
// limits it to one delivery, then resumes it, and then clears its limits. Workers consume the queue all the time.
//
// A call that has failed may still take effect later, so its group is given up. A process that dies forgets its group, so restarts are
// checked by the processes that outlive them.

const (
	tenantQueue = "tenants"

	// tenantSlots is the number of slots that run this workload. More would only cost time.
	tenantSlots = 2
)

var oneDelivery = bourse.GroupLimits{Concurrency: 2, Rate: bourse.Rate{Deliveries: 1, Per: bourse.MaxDelay, Burst: 1}}

// tenant is the message group that a process is working on.
type tenant struct {
	app     *app
	group   string // "": there is none
	resumed bool
	begun   int           // how many groups
	held    *heldSchedule // nil if this group has none
}

func (a *app) startTenants(ctx context.Context) {
	a.running.Go(func() {
		handle := func(context.Context, *bourse.Delivery) error { return nil }
		a.keepCalling(ctx, "Work on "+tenantQueue, func() error {
			return a.broker.Work(ctx, tenantQueue, handle, bourse.WorkOptions{Grace: grace})
		})
	})
	a.startRecords(ctx)
	t := &tenant{app: a}
	a.paced(ctx, func(call int) {
		if t.group == "" {
			a.expect("the pause of a message group", t.begin(ctx, fmt.Sprint(a.Process, ".", call)))
		} else {
			a.expect("a call for the message group "+t.group, t.advance(ctx))
		}
	})
}

func (t *tenant) begin(ctx context.Context, group string) error {
	b := t.app.broker
	if err := b.PauseGroup(ctx, tenantQueue, group); err != nil {
		return err
	}
	if err := b.SetGroupLimits(ctx, tenantQueue, group, oneDelivery); err != nil {
		return err
	}
	m := bourse.Message{RoutingKey: tenantQueue, GroupID: group, Mandatory: true}
	if err := b.PublishBatch(ctx, []bourse.Message{m, m}); err != nil {
		return err
	}
	t.held = nil
	t.begun++
	if t.begun%heldScheduleEvery == 1 {
		t.held = &heldSchedule{app: t.app, group: group}
		if err := t.held.begin(ctx); err != nil {
			return err
		}
	}
	t.group = group
	t.resumed = false
	return nil
}

// advance checks what the confirmed calls promise, and goes on to the next stage.
func (t *tenant) advance(ctx context.Context) error {
	b, group := t.app.broker, t.group
	s, err := b.GroupStats(ctx, tenantQueue, group)
	if err != nil {
		return err
	}
	if s.Limits != oneDelivery || s.Ready == 0 || !t.resumed && (!s.Paused || s.Ready < 2) {
		t.app.wrongf("I37 a message group has lost its pause or its limits: %+v, resumed: %v", s, t.resumed)
	}
	t.group = ""
	if t.resumed {
		err := b.SetGroupLimits(ctx, tenantQueue, group, bourse.GroupLimits{})
		if err == nil && t.held != nil {
			err = t.held.end(ctx, &s)
		}
		return err
	}
	if err := b.ResumeGroup(ctx, tenantQueue, group); err != nil {
		return err
	}
	t.group = group
	t.resumed = true
	return nil
}
