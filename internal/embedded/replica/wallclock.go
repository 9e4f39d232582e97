package replica

import (
	"context"
	"errors"
	"time"

	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/embedded/commandlog"
	"github.com/boursemq/bourse/internal/machine"
	"github.com/boursemq/bourse/internal/model"
)

// WallClock tells the machine when the wall clock has been set. Messages and schedules that wait for a time of day then follow the change,
// while durations do not.
type WallClock struct {
	core
	leader       *Leadership
	longCommands *LongCommands
	setbacks     *Setbacks

	adjusting bool // the goroutine of adjustInSteps is running; guarded by the replica lock
}

// wallClockCheckInterval is how often the wall clock is checked; see timer.watchesWallLocked. Nothing reports that the clock was set. Nor
// does anything report that the computer was suspended, during which its monotonic clock may stand still.
const wallClockCheckInterval = 15 * time.Second

// minStep is the smallest change of the wall clock for which an idle broker writes, unless something waits for a time of day.
const minStep = time.Second

// adjustTimePerMessage is a generous bound on the time that adjust takes for each message. After the clock was set forward, messages may
// come due late by the time that it takes for all of them.
const adjustTimePerMessage = 10 * time.Microsecond

// decidesDowntimeLocked reports whether the next start will compute its downtime from the wall-clock time that this log has last recorded.
// A step that the log has missed would then count as downtime, and end delays and TTLs early.
func (w *WallClock) decidesDowntimeLocked() bool {
	if w.log.InMemory() || !w.log.IsOpen() || w.state.MachineLocked().Shared {
		return false
	}
	return w.log.Local() == nil || !w.log.Local().InMemory()
}

// Sync makes sure that the machine knows the wall-clock time before it gets the next proposal. A long queue in a cluster learns it later,
// see adjustInSteps.
func (w *WallClock) Sync() {
	if !w.leader.Elected() {
		return
	}
	correction := w.env.Mode.WallCorrection()
	known := machine.Clock{Ahead: w.state.Ahead(), Offset: w.state.Offset()}
	if _, changed := known.OffsetFor(correction); changed && !w.env.Mode.Joining() { // a node that has not joined may not know the time
		w.adjust(0)
	}
}

// adjust tells the machine the wall-clock time, with a command that is also the tick for at. If that moves many messages, it first prepares
// the move in steps. Concurrent calls share that work.
func (w *WallClock) adjust(at model.Instant) {
	if w.adjustInSteps() {
		if at != 0 {
			proposeTick(w.env, w.log, at, machine.AppendTick)
		}
		return
	}
	var offset, since model.Instant
	perMessage := adjustTimePerMessage
	if !w.env.Clock.Silent() {
		perMessage = 0 // a TestClock stands still meanwhile
	}
	stale, how := false, commandlog.Lazily
	// The steps propose nothing, so they cannot fail.
	_ = w.runSteps(context.Background(), commandlog.LazilyEvenIfFull, func() (_ commandlog.Encoder, done bool) {
		w.state.Unlock() // the clock may be user code
		correction, now := w.env.Mode.WallCorrection(), w.env.Now()
		w.state.Lock()
		m := w.state.MachineLocked()
		stale = w.leader.resumingLocked() && !m.Shared
		offset, _ = m.OffsetFor(correction)
		if w.decidesDowntimeLocked() && !model.Near(offset, m.Offset, minStep) {
			how = commandlog.DurablyEarlyEvenIfFull // it must outlast a power cut, and no other command may follow for days
		}
		done = stale || w.state.ClosingLocked() || !w.alone()
		if !done {
			since, done = m.PrepareWall(offset, now, perMessage)
		}
		return nil, done
	})
	if stale {
		return // the offset is based on the previous session, and the command that opens the new one brings the right offset
	}
	w.setbacks.note(offset, false)
	err := w.log.PostAs(how, func(dst []byte, now model.Instant) []byte {
		return machine.AppendWallTickSince(dst, max(now, at), offset, since)
	})
	if errors.Is(err, engine.ErrDiskFull) {
		w.env.Clock.AfterFunc(proposeAgainAfter, func() { w.adjust(at) })
	}
}

// adjustInSteps is adjust for a long queue in a cluster whose nodes all take calls. It does the work in the background. For any other
// replica it does nothing and returns false.
func (w *WallClock) adjustInSteps() bool {
	correction := w.env.Mode.WallCorrection()
	w.state.Lock()
	defer w.state.Unlock()
	m := w.state.MachineLocked()
	if !m.Shared || !m.WallIsLong() {
		return false
	}
	if w.adjusting || w.state.ClosingLocked() || !w.leader.LeadingLocked() {
		return true
	}
	w.adjusting = true
	offset, _ := m.OffsetFor(correction)
	w.state.Go(func() { // ends with the work, or with the log
		_ = w.longCommands.prepareEverywhere(w.env.Running, preparation{
			work: machine.WorkWall, isLong: func(*machine.Machine) bool { return true },
			command: func(dst []byte, at model.Instant) []byte { return machine.AppendPrepareWall(dst, at, offset) },
		})
		w.state.Lock()
		since, leading := w.state.MachineLocked().Steps.Since, w.leader.LeadingLocked()
		w.state.Unlock()
		if leading { // after an error, the next check of the clock tries again
			w.setbacks.note(offset, false)
			_, _ = w.log.Call(w.env.Running, commandlog.Lazily, func(dst []byte, at model.Instant) []byte {
				return machine.AppendWallTickSince(dst, at, offset, since)
			})
		}
		w.state.Lock()
		defer w.state.Unlock()
		w.adjusting = false
	})
	return true
}
