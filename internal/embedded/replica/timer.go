package replica

import (
	"errors"
	"time"

	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/btree"
	"github.com/boursemq/bourse/internal/machine"
	"github.com/boursemq/bourse/internal/model"
)

// timer is the one timer of a replica. Its instants are on the broker's clock. It is guarded by Replica.mu.
type timer struct {
	tick    model.Instant // when the machine needs a tick; 0: never
	checked model.Instant // when the wall clock was last checked
	checks  bool          // m.WaitsForWallClock when the timer was set
	at      model.Instant // when it expires; 0: it is not set
	stop    func() bool
}

// setTimerLocked sets the timer to the next tick, alarm or check of the clock.
func (r *Replica) setTimerLocked() {
	at := r.timer.tick
	r.timer.checks = r.m.WaitsForWallClock()
	if r.timer.checks && at != 0 && r.env.Clock.Silent() {
		at = min(at, r.timer.checked+model.Instant(clockCheckInterval))
	}
	if first, ok := btree.Min(r.alarms); ok && (at == 0 || first.at < at) {
		at = first.at
	}
	if r.env.Closing.Load() {
		at = 0
	}
	if at == r.timer.at {
		return
	}
	if r.timer.stop != nil {
		r.timer.stop()
		r.timer.stop = nil
	}
	r.timer.at = at
	if at != 0 {
		r.timer.stop = r.env.Clock.AfterFunc(time.Duration(at-r.env.Now()), func() { r.onTimer(at) })
	}
}

// retryBackoff is the wait before the replica repeats a command of its own that was refused.
const retryBackoff = time.Second

// onTimer does what is due when the timer that was set to at expires.
func (r *Replica) onTimer(at model.Instant) {
	set := r.env.Clock.Correction()
	r.mu.Lock()
	if r.timer.at == at {
		r.timer.at = 0
		r.timer.stop = nil
	}
	at = max(at, r.env.Now())
	r.timer.checked = at
	_, late := r.m.OffsetFor(set)
	late = late && r.leading
	due := r.timer.tick != 0 && r.timer.tick <= at
	if due {
		r.timer.tick = 0 // the machine says when the next one is
	} else {
		r.m.RefreshWallClockWait()
	}
	back := r.overdueLocked(at)
	r.setTimerLocked()
	r.mu.Unlock()
	if due || late {
		r.pace(at, 0)
	}
	if due && !late || len(back) > 0 {
		r.tick(at, back)
	}
	if late { // after the recalls, which must not be delayed
		r.adjustClock(at)
	}
}

// tick proposes the tick that was due at the instant at, with the recalls. Each is requested only once, so the proposal is retried if the
// disk is full. After any other error nothing is due here any more: the log is closed, has failed or is led elsewhere.
func (r *Replica) tick(at model.Instant, back []machine.Recall) {
	err := r.Post(func(dst []byte, now model.Instant) []byte {
		if len(back) == 0 {
			return machine.AppendTick(dst, max(now, at))
		}
		return machine.AppendRecalls(dst, max(now, at), back)
	})
	if errors.Is(err, engine.ErrDiskFull) {
		r.env.Clock.AfterFunc(retryBackoff, func() { r.tick(at, back) })
	}
}
