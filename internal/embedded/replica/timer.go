package replica

import (
	"cmp"
	"errors"
	"time"

	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/embedded/commandlog"
	"github.com/boursemq/bourse/internal/embedded/consumer"
	"github.com/boursemq/bourse/internal/machine"
	"github.com/boursemq/bourse/internal/model"
)

// timer is the one timer of a replica. It expires at the earliest of three times: the tick that the machine has asked for, the next recall
// of prefetched deliveries, and the next check of the wall clock.
//
// The machine reads no clock. When something is due later, such as the end of a backoff or an ack deadline, it emits an EffectWake. At that
// time the timer proposes a tick: a command that carries the current time through the log to Replica.Apply.
type timer struct {
	core
	leader       *Leadership
	longCommands *LongCommands
	wallClock    *WallClock
	consumers    *consumer.Set

	// The replica lock guards the fields below. The instants are on the broker's clock.
	tickAt       model.Instant // when the machine needs a tick; 0: never
	wallChecked  model.Instant // when the wall clock was last checked
	watchingWall bool          // watchesWallLocked when the timer was set
	correction   model.Instant // of the wall clock, when appliedLocked last saw it change
	at           model.Instant // when the timer expires; 0: it is not set
	stop         func() bool
	lastTick     model.Instant // when the machine's last tick was proposed
	outageEnded  model.Instant // when this leader last found that its group had stood still; 0: never
}

// proposeAgainAfter is how long the replica waits before it repeats a command of its own that the log has refused.
const proposeAgainAfter = time.Second

// setTickLocked records when the machine needs a tick. at is on the machine's clock, and 0 means never.
func (t *timer) setTickLocked(at model.Instant) {
	if at != 0 {
		at -= t.state.MachineLocked().Ahead
	}
	t.tickAt = at
	t.resetLocked()
}

// appliedLocked starts the checks of the wall clock if the last commands have made them necessary. It also brings the next check forward
// after a step, since the timers that those commands have started would not survive a kill.
func (t *timer) appliedLocked() {
	if !t.watchingWall && t.watchesWallLocked() {
		t.resetLocked()
	}
	if !t.watchingWall || !t.wallClock.decidesDowntimeLocked() {
		return
	}
	if correction := t.env.Mode.WallCorrection(); !model.Near(correction, t.correction, minStep) {
		t.correction = correction
		t.wallChecked = t.env.Now() - model.Instant(wallClockCheckInterval)
		t.resetLocked()
	}
}

// watchesWallLocked reports whether the wall clock must be checked periodically.
func (t *timer) watchesWallLocked() bool {
	if !t.env.Clock.Silent() {
		return false
	}
	if t.tickAt != 0 && t.state.MachineLocked().WaitsForWallClock() {
		return true
	}
	return t.wallClock.decidesDowntimeLocked() && t.leader.LeadingLocked() && !t.state.ClosingLocked()
}

// resetLocked sets the timer to the earliest of its three times.
func (t *timer) resetLocked() {
	at := t.tickAt
	t.watchingWall = t.watchesWallLocked()
	if t.watchingWall {
		t.wallChecked = cmp.Or(t.wallChecked, t.env.Now())
		check := max(t.wallChecked+model.Instant(wallClockCheckInterval), 1) // a clock that has lost its time may start at 0, which is "never"
		at = min(cmp.Or(at, model.Never), check)
	}
	if recall, ok := t.consumers.NextRecallLocked(); ok && (at == 0 || recall < at) {
		at = recall
	}
	if t.env.Closing.Load() {
		at = 0
	}
	if at == t.at {
		return
	}
	if t.stop != nil {
		t.stop()
		t.stop = nil
	}
	t.at = at
	if at != 0 {
		t.stop = t.env.Clock.AtInstant(at, func() { t.expire(at) })
	}
}

// expire does what is due. at is the time to which the timer was set.
func (t *timer) expire(at model.Instant) {
	correction := t.env.Mode.WallCorrection()
	t.state.Lock()
	if t.at == at {
		t.at = 0
		t.stop = nil
	}
	at = max(at, t.env.Now())
	t.wallChecked = at
	m := t.state.MachineLocked()
	tickDue := t.tickAt != 0 && t.tickAt <= at
	offset, wallChanged := m.OffsetFor(correction)
	matters := tickDue || m.WaitsForWallClock() || !model.Near(offset, m.Offset, minStep)
	wallChanged = wallChanged && matters && t.leader.LeadingLocked()
	tick := machine.AppendTick
	if tickDue {
		tick = t.tickLocked(at)
		t.tickAt = 0 // the machine will say when it needs the next tick
	} else {
		m.RefreshWallClockWait()
	}
	recalls := t.consumers.DueRecallsLocked(at)
	t.resetLocked()
	t.state.Unlock()
	if tickDue || wallChanged {
		t.longCommands.pace(at, 0)
	}
	if len(recalls) > 0 {
		tick = func(dst []byte, now model.Instant) []byte { return machine.AppendRecalls(dst, now, recalls) }
	}
	switch {
	case len(recalls) > 0 && t.env.Mode.AnyNode():
		t.recallInCluster(at, recalls)
	case len(recalls) > 0 || tickDue && !wallChanged:
		proposeTick(t.env, t.log, at, tick)
	}
	if wallChanged { // this may take long, so it comes after the recalls
		t.wallClock.adjust(at)
	}
}

// recallInCluster proposes recalls, and repeats those whose effect does not arrive. A proxy that changes its host misses effects, and so
// does a replica that gets a snapshot. Its consumer would then drop all further deliveries, since it takes them for recalled ones.
func (t *timer) recallInCluster(at model.Instant, recalls []machine.Recall) {
	// After an error, the recalls are repeated too.
	_ = t.log.Post(func(dst []byte, now model.Instant) []byte { return machine.AppendRecalls(dst, max(now, at), recalls) })
	t.checkRecallsLater(at, recalls)
}

// checkRecallsLater repeats a recall only after a later command was applied here. An effect that was merely late would let the consumer
// take new deliveries, which the second recall would then requeue while the program has them.
func (t *timer) checkRecallsLater(at model.Instant, recalls []machine.Recall) {
	missed := func() []machine.Recall {
		t.state.Lock()
		defer t.state.Unlock()
		return t.consumers.UnconfirmedRecallsLocked(recalls)
	}
	check := func() {
		if _, err := t.log.Call(t.env.Running, commandlog.LazilyEvenIfFull, machine.AppendTick); err != nil {
			t.checkRecallsLater(at, recalls)
		} else if again := missed(); len(again) > 0 {
			t.recallInCluster(at, again)
		}
	}
	t.env.Clock.AfterFunc(proposeAgainAfter, func() {
		if !t.env.Closing.Load() && len(missed()) > 0 {
			go check() // ends with the answer, or with Env.Running
		}
	})
}

// tickLocked returns the command for the tick that is due at now. In a cluster it also checks the ack deadlines. After an outage the
// nodes get a grace period of one lease, in which they can settle their deliveries.
func (t *timer) tickLocked(now model.Instant) commandlog.Encoder {
	m := t.state.MachineLocked()
	if !m.ChecksDeadlines() {
		return machine.AppendTick
	}
	if now-max(t.tickAt, t.lastTick) > machine.OutageGap {
		t.outageEnded = now
	}
	t.lastTick = now
	grace := time.Duration(0)
	if ended := max(t.outageEnded, t.env.Mode.OutageEnded()); ended != 0 {
		grace = t.env.Mode.Lease(t.log.Number(), m) - time.Duration(now-ended)
	}
	return func(dst []byte, at model.Instant) []byte { return machine.AppendDeadlines(dst, at, grace) }
}

// proposeTick proposes a tick that was due at the instant at. Nothing asks for it a second time, so the proposal is retried if the disk is
// full. After any other error nothing is due here any more: the log is closed, has failed or is led elsewhere.
func proposeTick(env *Env, log *commandlog.Log, at model.Instant, tick commandlog.Encoder) {
	how := commandlog.Lazily
	if env.TracesStarts { // A tick can start a job, as when a client's lease ends. Only a command that a full disk takes leaves a trace.
		how = commandlog.LazilyEvenIfFull
	}
	err := log.PostAs(how, func(dst []byte, now model.Instant) []byte { return tick(dst, max(now, at)) })
	if errors.Is(err, engine.ErrDiskFull) {
		env.Clock.AfterFunc(proposeAgainAfter, func() { proposeTick(env, log, at, tick) })
	}
}
