package node

import (
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/backend"
	"github.com/boursemq/bourse/internal/cluster"
	"github.com/boursemq/bourse/internal/cron"
	"github.com/boursemq/bourse/internal/errtext"
	"github.com/boursemq/bourse/internal/invariant"
	"github.com/boursemq/bourse/internal/logging"
	"github.com/boursemq/bourse/internal/machine"
	"github.com/boursemq/bourse/internal/payload"
	"github.com/boursemq/bourse/internal/replica"
)

// scheduler decides what schedules do when they are due, and proposes it. The machine orders that with a fire effect,
// and advances a schedule only when the answer is in the log.
type scheduler struct {
	cluster.Background[machine.ScheduleID]
	b      *Node
	copied map[string]copies    // by the name of the schedule, because Update gives it a new id; owned by run
	astray logging.Once[string] // schedules whose message goes to no queue
	aged   logging.Once[string] // time zones that this system does not know
	wait   scheduleWait

	heldMu invariant.Mutex // guards held; a leaf
	held   map[string]held // by the name of the schedule
}

// refused tries again later, unless the machine will order the fire again.
func (v *scheduler) refused(p *firing, err error) {
	if !cluster.OrderedAnew(err) {
		v.later(p, retryFire, err)
	}
}

func (v *scheduler) later(p *firing, pause time.Duration, err error) {
	if v.b.Closing.Load() {
		return
	}
	id := p.command.Schedule
	if v.hold(p.name, held{id, p.command.Due, err.Error()}) {
		v.b.Log.Warn("a schedule cannot fire now", "schedule", p.name, "err", err)
	}
	v.b.Clock.AfterFunc(pause, func() { v.Add(id) })
}

// hold notes why a schedule cannot fire, and reports whether that is new.
func (v *scheduler) hold(name string, now held) bool {
	v.heldMu.Lock()
	defer v.heldMu.Unlock()
	if v.held[name] == now {
		return false
	}
	if v.held == nil || len(v.held) > machine.MaxSchedules {
		v.held = make(map[string]held) // most of these schedules no longer exist
	}
	v.held[name] = now
	return true
}

// waiting returns why the fire that is due for a cannot happen; empty: it was not prevented.
func (v *scheduler) waiting(a *machine.ScheduleState) string {
	v.heldMu.Lock()
	defer v.heldMu.Unlock()
	if h := v.held[a.Name]; a.Asked && h.schedule == a.ID && h.due == a.Due {
		return h.reason
	}
	return "" // that fire has happened, here or on another node
}

// times returns the fire times of a schedule. Each time zone that the system does not know is logged once.
func (v *scheduler) times(d machine.Schedule, since machine.Instant) (cron.Times, *engine.InvalidError) {
	tt, bad := cron.New(d, since)
	if tt.Own && v.aged.First(d.TimeZone) {
		v.b.Log.Warn("this system does not know a time zone, and schedules follow the rules that are built in",
			"zone", d.TimeZone, "cure", "install the tzdata package of the system")
	}
	return tt, bad
}

// fire does what is due for one schedule.
func (v *scheduler) fire(id *machine.ScheduleID) {
	first := v.b.Placement.First
	a, ahead, shown, ok := first.ScheduleState(*id)
	if !ok || !a.Asked || first.Elsewhere() {
		return // deleted; or the order came twice, which happens at a change of the leader
	}
	if early := v.b.Clock.Early(a.Due); a.Cron != "" && early > 0 {
		again := *id
		v.b.Clock.AfterFunc(early, func() { v.Add(again) })
		return
	}
	asOf, ok := v.wait.admit(&a, ahead)
	if !ok {
		return
	}
	if a.Back {
		delete(v.copied, a.Name) // the clock was set back to before these fires: when they come again they are new ones
	}
	p := &firing{v: v, name: a.Name, command: machine.Fire{Schedule: *id, Due: a.Due}, ahead: ahead, shown: shown}
	tt, bad := v.times(a.Schedule, a.Since)
	if bad != nil {
		v.later(p, retryZone, bad)
		return
	}
	p.command = cron.Decide(&a, &tt, asOf)
	if p.command.Next == machine.Never {
		v.b.Log.Warn("a schedule has no more fires", "schedule", a.Name)
	}
	if p.command.Outcome == machine.OutcomeHere {
		p.body = v.b.Compress(a.Message.Body)
		defer payload.Release(p.body) // no proposal is encoded after fire returns
		if err := p.address(&a); errors.Is(err, replica.ErrPaid) {
			v.Add(*id) // it may be due for another time
			return
		} else if err != nil {
			v.later(p, retryFire, err)
			return
		}
	}
	if err := first.Log.Propose(p); err != nil {
		v.refused(p, err)
	}
}

// held is a fire that is due and cannot happen now.
type held struct {
	schedule machine.ScheduleID
	due      machine.Instant
	reason   string
}

// copies lists the queues in other replicas that already have the message of an unfinished fire, by the time of the fire.
// A fire is unfinished if another queue had no room. There may be several of them, because CatchUpOne goes on to a
// later fire, and an Update of CatchUp may return to an earlier one. Forgetting an entry only causes a duplicate.
type copies map[machine.Instant][]machine.QueueID

// mostCopies is the maximum number of fires in copies.
const mostCopies = 10_000

func newScheduler(b *Node) *scheduler {
	v := &scheduler{b: b, copied: make(map[string]copies)}
	v.Prepare()
	return v
}

// Pauses before another attempt.
const (
	retryFire = time.Second // the log or a queue refused the message
	retryZone = time.Minute // nobody knows the time zone
)

// firing is the proposal of a fire.
type firing struct {
	v       *scheduler
	command machine.Fire
	ahead   machine.Instant // by how much the schedule's times are ahead of the broker's, see scheduleState; shown likewise
	shown   machine.Instant
	name    string // of the schedule
	message machine.Message
	body    *machine.Compressed // the compressed body; nil: not compressed
	targets []machine.QueueID
}

// AppendTo implements Proposal. If the clock was set back since the fire was decided, the command has the time of that
// decision: for the machine it would otherwise come too early.
func (p *firing) AppendTo(dst []byte) []byte {
	dst = p.command.AppendTo(dst, max(p.v.b.Now(), max(p.command.Due, p.command.Fire)-p.ahead))
	if p.command.Outcome != machine.OutcomeHere {
		return dst
	}
	return machine.AppendCompressed(machine.AppendTargets(dst, p.targets), &p.message, p.body, machine.MessageID{}, nil)
}

// Durable implements Proposal.
func (p *firing) Durable() bool { return true }

// Done implements Proposal. It tries again if the targets were deleted meanwhile or refused the message, or if the
// outcome is unknown: repeating a fire that has happened does nothing.
func (p *firing) Done(a engine.Answer, err error) {
	switch {
	case err == nil && a.Code == machine.AnswerOK && p.command.Skipped > 0:
		p.v.b.Log.Warn("a schedule was late, and passes over what it has missed",
			"schedule", p.name, "count", p.command.Skipped, "cure", "Schedule.CatchUp")
	case err != nil:
		p.v.refused(p, err)
	case a.Code == machine.AnswerGone:
		p.v.Add(p.command.Schedule)
	case a.Code == machine.AnswerFull:
		p.v.later(p, retryFire, p.v.b.fullError(a))
	case a.Code != machine.AnswerOK && a.Code != machine.AnswerStale:
		p.v.later(p, retryFire, errtext.Errorf("a queue refused the message with answer %d", a.Code))
	}
}

// address makes the message of the fire and finds its queues. Queues in other replicas get it at once, see transfer.
func (p *firing) address(a *machine.ScheduleState) error {
	b := p.v.b
	if err := b.Placement.Settled(p.v.Over); err != nil { // after a start the replicas of its queues may not be open yet
		return err
	}
	p.message = a.Message
	p.message.ID = fireID(a.Name, p.command.Fire+p.shown)
	p.message.Timestamp = machine.WallTime(p.command.Fire, p.shown)
	targets, err := b.Routes.Load().RouteMessage(p.message.Exchange, p.message.RoutingKey, &p.message)
	if err != nil || len(targets) == 0 {
		p.command.Outcome = machine.OutcomeUnroutable
		if p.v.astray.First(a.Name) {
			b.Log.Warn("the message of a schedule is dropped, since no queue gets it",
				"schedule", a.Name, "exchange", a.Message.Exchange, "key", a.Message.RoutingKey)
		}
		return nil
	}
	if len(p.v.copied) > machine.MaxSchedules {
		clear(p.v.copied) // most of these schedules no longer exist
	}
	have := p.v.copied[a.Name]
	maps.DeleteFunc(have, func(fire machine.Instant, _ []machine.QueueID) bool { return fire < a.Due }) // these fires are done
	if have == nil || len(have) >= mostCopies {
		have = make(copies)
		p.v.copied[a.Name] = have
	}
	for _, id := range targets {
		if slices.Contains(have[p.command.Fire], id) {
			continue
		}
		target := b.Placement.Of(id)
		if target == b.Placement.First {
			p.targets = append(p.targets, id)
			continue
		}
		if target == nil {
			return engine.ErrQueueGone
		}
		body := p.body
		if target.InMemory {
			body = nil
		}
		answer, err := b.Placement.First.Transfer(p.v.Over, machine.FireDebt(a.Name, p.command.Fire), target, id, func(dst []byte) []byte {
			return machine.AppendCompressed(dst, &p.message, body, machine.MessageID{}, nil)
		})
		if err == nil && answer.Code == machine.AnswerFull {
			err = b.fullError(answer)
		}
		if err == nil && answer.Code != machine.AnswerOK {
			err = engine.ErrQueueGone
		}
		if err != nil {
			return err
		}
		have[p.command.Fire] = append(have[p.command.Fire], id)
	}
	if len(p.targets) == 0 {
		p.command.Outcome = machine.OutcomeElsewhere
	}
	return nil
}

// fireID is the id of the message of a fire.
func fireID(name string, at machine.Instant) string {
	return fmt.Sprintf("%s@%s", name, time.Unix(0, int64(at)).UTC().Format(time.RFC3339Nano))
}

// noRoute returns why no queue would get the message of a schedule now, or "" if one would.
func (b *Node) noRoute(s *machine.Schedule) string {
	m := &s.Message
	targets, err := b.Routes.Load().Route(m.Exchange, m.RoutingKey, m.Headers, nil)
	switch {
	case err != nil:
	case len(targets) > 0:
		return ""
	case m.Exchange == "":
		err = backend.NoQueue(m.RoutingKey)
	default:
		err = errtext.Errorf("exchange %q: no binding leads to a queue for key %q", m.Exchange, m.RoutingKey)
	}
	return errtext.Unnamed(err.Error())
}
