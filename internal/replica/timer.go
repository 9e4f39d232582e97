package replica

import (
	"errors"
	"time"

	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/machine"
)

// timer is the one timer of a replica. Its instants are on the broker's clock. It is guarded by Replica.mu.
type timer struct {
	tick    machine.Instant // when the machine needs a tick; 0: never
	checked machine.Instant // when the wall clock was last checked
	checks  bool            // m.WaitsForDay when the timer was set
	at      machine.Instant // when it expires; 0: it is not set
	stop    func() bool
}

// setTimerLocked sets the timer to the next tick, alarm or check of the clock.
func (s *Replica) setTimerLocked() {
	at := s.timer.tick
	if s.timer.checks = s.m.WaitsForDay(); s.timer.checks && at != 0 && s.env.Clock.Silent() {
		at = min(at, s.timer.checked+machine.Instant(lookPause))
	}
	if first, ok := s.alarms.Min(); ok && (at == 0 || first.at < at) {
		at = first.at
	}
	if s.env.Closing.Load() {
		at = 0
	}
	if at == s.timer.at {
		return
	}
	if s.timer.stop != nil {
		s.timer.stop()
		s.timer.stop = nil
	}
	if s.timer.at = at; at != 0 {
		s.timer.stop = s.env.Clock.AfterFunc(time.Duration(at-s.env.Now()), func() { s.ring(at) })
	}
}

// retryPause is the pause before a refused command of the replica itself is proposed again.
const retryPause = time.Second

// ring does what is due when the timer that was set to at fires.
func (s *Replica) ring(at machine.Instant) {
	set := s.env.Clock.Correction()
	s.mu.Lock()
	if s.timer.at == at {
		s.timer.at, s.timer.stop = 0, nil
	}
	at = max(at, s.env.Now())
	s.timer.checked = at
	_, late := s.m.Behind(set)
	late = late && s.leading
	due := s.timer.tick != 0 && s.timer.tick <= at
	if due {
		s.timer.tick = 0 // the machine says when the next one is
	} else {
		s.m.Review()
	}
	back := s.overdueLocked(at)
	s.setTimerLocked()
	s.mu.Unlock()
	if due || late {
		s.pace(at)
	}
	if due && !late || len(back) > 0 {
		s.tick(at, back)
	}
	if late { // after the recalls, which must not be delayed
		s.wind(at)
	}
}

// tick proposes the tick that was due at that time, and returns deliveries to the queue. Each is requested only once,
// so the proposal is repeated if the disk is full. After any other error nothing is due here any more, because the log
// is closed, has failed or is led elsewhere.
func (s *Replica) tick(at machine.Instant, back []machine.Recall) {
	err := s.Post(func(dst []byte, now machine.Instant) []byte {
		if len(back) == 0 {
			return machine.AppendTick(dst, max(now, at))
		}
		return machine.AppendRecalls(dst, max(now, at), back)
	})
	if errors.Is(err, engine.ErrDiskFull) {
		s.env.Clock.AfterFunc(retryPause, func() { s.tick(at, back) })
	}
}
