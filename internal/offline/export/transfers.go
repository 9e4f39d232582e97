package export

import (
	"slices"

	"github.com/boursemq/bourse/internal/cron"
	"github.com/boursemq/bourse/internal/logapi"
	"github.com/boursemq/bourse/internal/machine"
	"github.com/boursemq/bourse/internal/model"
	"github.com/boursemq/bourse/internal/payload"
)

// completeTransfers completes each transfer that some of its targets have received, by giving the message to the others. If one of those is
// full the transfer stays pending. The restored broker then sends a run of a schedule to all targets again, and a dead letter to the rest.
func (b *bodies) completeTransfers() error {
	for _, x := range b.Transits {
		if c, ok := b.Replaying(x.Transfer); ok {
			c.To = x.Have[0]
			b.apply(c.AppendTo(nil, b.at()))
		}
		if a, runAt, ok := b.Running(x.Transfer); ok {
			b.completeRun(a, runAt, x.Have)
		}
		if e, ok := b.Dying(x.Transfer); ok {
			if err := b.completeDeadLetter(&e, x.Have); err != nil {
				return err
			}
		}
	}
	return nil
}

// at returns the time for a command that lets no time pass.
func (b *bodies) at() model.Instant { return b.Now - b.Ahead }

func (b *bodies) apply(cmd []byte) {
	ref := syntheticRef | logapi.Ref(len(b.synthetic))
	if res, _ := b.Apply(ref, cmd, nil); res.Kept > 0 {
		b.synthetic[ref] = cmd
	}
}

func without(targets, have []model.QueueID) []model.QueueID {
	return slices.DeleteFunc(targets, func(id model.QueueID) bool { return slices.Contains(have, id) })
}

func (b *bodies) completeDeadLetter(e *machine.Effect, have []model.QueueID) error {
	var m model.Message
	reader := payload.Reader{Log: queueLog{b, e.Queue}}
	body, deaths, err := reader.ReadCompressed(e.Ref, e.Part, e.Size, &m)
	if err != nil {
		return err
	}
	targets, deaths, _ := machine.RouteDead(b.Topology, b.Queues[e.Queue].Def, e, b.Offset, &m, deaths)
	targets = without(targets, have)
	if len(targets) == 0 {
		b.apply(model.AppendTargets(machine.AppendForwarded(nil, b.at(), e.Queue, e.Seq), have))
		return nil
	}
	cmd := model.AppendTargets(model.AppendMove(nil, b.at(), e.Queue, e.Seq), targets)
	source, values := b.Queues[e.Queue], payload.Values{Reader: &reader}
	carried := values.Carried(source.Carried(source.DyingPosition(e.Seq)))
	b.apply(model.AppendResumed(cmd, &m, body, model.MessageID{}, deaths, carried))
	return values.Err
}

// queueLog reads the commands of one queue.
type queueLog struct {
	*bodies
	queue model.QueueID
}

func (l queueLog) Read(ref logapi.Ref, _ int, dst []byte) ([]byte, error) {
	return l.read(l.home(l.queue, ref), ref, dst)
}

func (b *bodies) completeRun(a *model.ScheduleState, runAt model.Instant, have []model.QueueID) {
	times, bad := cron.New(a.Schedule, a.Since)
	if bad != nil { // this system lacks the time zone
		return
	}
	c := cron.Decide(a, &times, runAt)
	if c.RunAt != runAt { // an update has changed its times
		return
	}
	wall := a.Wall(b.Offset)
	m, at := a.RunMessage(runAt, b.Offset-wall), max(b.at(), runAt-wall-b.Ahead)
	targets, _ := b.Topology.RouteMessage(&m) // an exchange that is gone has no targets
	targets = without(targets, have)
	if len(targets) == 0 {
		c.Outcome = model.OutcomeElsewhere
		b.apply(c.AppendTo(nil, at))
		return
	}
	b.apply(model.AppendMessage(model.AppendTargets(c.AppendTo(nil, at), targets), &m, model.MessageID{}, nil))
}
