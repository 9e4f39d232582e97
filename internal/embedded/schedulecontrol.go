package embedded

import (
	"context"

	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/embedded/commandlog"
	"github.com/boursemq/bourse/internal/machine"
	"github.com/boursemq/bourse/internal/model"
)

func (b *Broker) ControlSchedule(ctx context.Context, c model.ScheduleChange) error {
	if bad := c.Validate(); bad != nil {
		return bad
	}
	if err := b.CheckOpen(); err != nil {
		return err
	}
	if err := b.Mode.AwaitReadyUnlessFull(b.Guard.Shield(ctx)); err != nil {
		return err
	}
	how := commandlog.Durably
	if c.Action == model.SchedulePause {
		how = commandlog.DurablyEvenIfFull // the schedule may be what fills the disk
	}
	first := b.Replicas.First
	first.WallClock.Sync() // the machine does not follow the wall clock for a paused schedule
	a, err := first.Log.Call(ctx, how, c.AppendTo)
	if err == nil && a.Code == machine.AnswerGone {
		return engine.ErrNotFound
	}
	if err == nil && c.Action == model.ScheduleBeginRun {
		return b.Replicas.AwaitRouting(ctx) // the caller reads the message from the topology, which may lack an update by another node
	}
	return err
}
