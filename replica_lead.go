package bourse

import (
	"context"
	"errors"
	"time"

	"github.com/boursemq/bourse/internal/machine"
)

// Lead implements Machine. It may be called before opened.
func (s *shard) Lead(leading bool) {
	s.leads.Store(leading)
	if !leading {
		defer func() { // when mu is free
			if !s.b.mode.anyNode() {
				s.endWaits(s.b.lostLog)
			}
			s.b.on.deposed(s)
		}()
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	switch {
	case s.leading == leading:
	case leading:
		s.beginLocked()
	default:
		s.leading = false
		s.wake = 0
		s.setTimerLocked()
		s.serveLocked(errNoSession)
		for id, sub := range s.subs {
			if !id.OfNode() {
				s.endLocked(sub, s.b.lostLog)
			}
		}
	}
}

// beginLocked makes this replica act as the leader. In a cluster it must know the time first.
func (s *shard) beginLocked() {
	wait := s.b.mode.beforeLead(s.number, s.m)
	if wait == nil {
		s.leading = true
		if s.log != nil {
			s.leadLocked()
		}
		return
	}
	s.starts.Go(func() { // ends when the node knows the time, or with the broker
		if !wait() {
			return
		}
		s.mu.Lock()
		defer s.mu.Unlock()
		if s.leads.Load() && !s.leading && !s.over {
			s.beginLocked()
		}
	})
}

// leadLocked opens a session, in which consumers can attach, and then carries out what the machine orders again. In the
// other order messages that become due would be delivered to consumers of the previous session. Those no longer exist,
// so the messages would fail.
func (s *shard) leadLocked() {
	s.turns++
	s.resuming = s.m.Opened()
	turn := s.turns
	s.starts.Go(func() { // ends with the answer, which comes at the latest when the log is closed
		if !s.inMemory {
			s.b.mode.setRules(s)
		}
		set := s.b.clock.Correction()
		s.mu.Lock()
		lease := s.b.mode.lease(s.number, s.m)
		before, now := s.m.Clock, s.resumeLocked(set)
		if turn == s.turns {
			s.resuming = s.resuming || now != before
		}
		s.mu.Unlock()
		if by := time.Duration(now.Offset - before.Offset); s.number == 1 && by.Abs() > time.Second {
			s.b.log.Warn("the clock was set since it was last looked at: times of day follow it, durations do not", "by", by)
		}
		answer, err := s.call(context.Background(), lazily, func(dst []byte, at instant) []byte {
			if lease != 0 {
				return machine.AppendLead(dst, at, now, lease)
			}
			return machine.AppendOpenWithClock(dst, at, s.b.mode.alone(), before, now)
		})
		if err != nil {
			s.b.log.Warn("consumers cannot attach, since no session was opened", "shard", s.number, "err", err)
		} else if lease != 0 {
			s.keepTime() // which resumeLocked leaves undone for a long queue
		}
		s.mu.Lock()
		defer s.mu.Unlock()
		s.resuming = s.resuming && turn != s.turns
		if turn == s.turns && s.leading && !s.over {
			s.run(nil, s.m.LeadInSteps(nil, func(out []machine.Effect) []machine.Effect {
				s.run(nil, out)
				s.yieldLocked()
				return out[:0]
			}))
		}
		if err != nil {
			if turn == s.turns { // otherwise another open is under way, or has succeeded
				s.serveLocked(err)
				s.leadAgainLocked(turn)
			}
			return
		}
		// If leadership was lost and won again meanwhile another open is under way. It ends this session, and consumers
		// that attach in this session until then must be told.
		session := uint32(answer.Code - machine.AnswerNumber)
		if !s.leading || s.over || session <= s.session {
			return
		}
		s.session, s.consumers = session, 0
		for id, sub := range s.subs {
			if id.Session() != session && !id.OfNode() {
				s.endLocked(sub, s.b.lostLog)
			}
		}
		s.serveLocked(nil)
		s.b.on.led() // the shard may have missed a change of its queue
	})
}

// leadAgainLocked tries again later to share a shard that still has to be. Otherwise calls would wait for that.
func (s *shard) leadAgainLocked(turn uint64) {
	if s.over || s.b.mode.lease(s.number, s.m) == 0 {
		return
	}
	s.b.clock.AfterFunc(retryPause, func() {
		s.mu.Lock()
		defer s.mu.Unlock()
		if turn == s.turns && s.leading && !s.over {
			s.leadLocked()
		}
	})
}

// errNoSession means that a session is about to be opened.
var errNoSession = errors.New("no session yet")

func (s *shard) serveLocked(err error) {
	if s.over {
		return
	}
	s.serving = err
	s.turnLocked()
}

// serves waits until consumers can attach here.
func (s *shard) serves(ctx context.Context) error {
	if err := s.b.mode.enter(ctx); err != nil {
		return err
	}
	anywhere := s.b.mode.anyNode()
	for {
		s.mu.Lock()
		serving, leading, shared, over, turned := s.serving, s.leading, s.shared, s.over, s.turned
		s.mu.Unlock()
		switch {
		case over || !anywhere && serving != nil && !errors.Is(serving, errNoSession):
			return serving
		case anywhere && shared:
			return nil
		case anywhere: // its first leader is about to share it
		case !leading:
			return s.b.lostLog
		case serving == nil:
			return nil
		}
		select {
		case <-turned:
		case <-ctx.Done():
			return ctx.Err()
		}
	}
}

func (s *shard) share() {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.leading && !s.m.Shared && s.log != nil && !s.over {
		s.leadLocked()
	}
}

// resumeLocked returns the clock with which the machine goes on under this broker.
func (s *shard) resumeLocked(set instant) machine.Clock {
	if !s.m.Shared {
		return s.m.Resume(s.b.now(), set, s.b.clock.Corrects())
	}
	now := s.m.Clock
	if !s.m.WallIsLong() {
		now.Offset, _ = now.Behind(set)
	}
	return now
}

// setRules switches the rules of the machine for the commands that are proposed from now on.
func (s *shard) setRules(r machine.Rules) {
	if !s.inMemory {
		_ = s.propose(&posting{b: s.b, how: passing, encode: r.AppendTo}) // the next command finds an error too
	}
}
