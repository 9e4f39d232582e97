package bourse

import (
	"context"
	"errors"
	"slices"
	"time"

	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/machine"
)

// Lead implements Machine. It may be called before opened.
func (s *shard) Lead(leading bool) {
	s.leads.Store(leading)
	if !leading {
		defer func() { // when mu is free
			if !s.b.members.shared.Load() {
				s.endWaits(s.b.lostLog)
			}
			s.b.placement.closeTransientParts(s.b.lostLog, func(_ queueID, transient *shard) bool { return transient.base == s })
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
	m := &s.b.members
	waits, wait := m.waits(), func() bool { return m.enter(context.Background()) == nil }
	if s.number == 1 && m.node != nil {
		m.listens.Store(true)
		sessions := s.m.SessionsBeside(m.node.Node())
		waits, wait = s.m.Shared && !m.timely.Load(), func() bool { return s.findTime(sessions) }
	}
	if !waits {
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
		s.beginRules()
		set := s.b.clock.Correction()
		s.mu.Lock()
		shared := s.leadsSharedLocked()
		before, now := s.m.Clock, s.resumeLocked(set)
		if turn == s.turns {
			s.resuming = s.resuming || now != before
		}
		s.mu.Unlock()
		if by := time.Duration(now.Offset - before.Offset); s == s.b.placement.first && by.Abs() > time.Second {
			s.b.log.Warn("the clock was set since it was last looked at: times of day follow it, durations do not", "by", by)
		}
		answer, err := s.call(context.Background(), lazily, func(dst []byte, at instant) []byte {
			if shared {
				return machine.AppendLead(dst, at, now, s.b.members.node.Lease())
			}
			return machine.AppendOpenWithClock(dst, at, s.lost, before, now)
		})
		if err != nil {
			s.b.log.Warn("consumers cannot attach, since no session was opened", "shard", s.number, "err", err)
		} else if shared {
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
		s.b.placement.wake() // the shard may have missed a change of its queue
	})
}

// leadAgainLocked tries again later to share a shard that still has to be. Otherwise calls would wait for that.
func (s *shard) leadAgainLocked(turn uint64) {
	if s.over || !s.leadsSharedLocked() {
		return
	}
	s.b.clock.AfterFunc(retryOpen, func() {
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
	if err := s.b.members.enter(ctx); err != nil {
		return err
	}
	anywhere := s.b.members.shared.Load()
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

// leadsSharedLocked reports whether this broker leads the shard by the rules for clusters whose nodes all take calls. A
// new cluster starts with them.
func (s *shard) leadsSharedLocked() bool {
	m := &s.b.members
	switch {
	case m.node == nil:
		return false
	case s.number == 1:
		return s.m.Shared || !s.m.Opened() || m.node.Upgraded() || slices.Contains(m.agreed(), engine.FeatureAnyNode)
	}
	return m.shared.Load()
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

// beginRules is called before the command with which this broker begins to lead the shard. An engine that does not know its replicas keeps
// machine.RulesFirst, because a replica of an earlier release would stop at the command.
func (s *shard) beginRules() {
	m := &s.b.members
	if s.alone() {
		s.setRules(machine.RulesLatest)
		return
	}
	s.mu.Lock()
	founds := s.number == 1 && !s.m.Opened()
	s.mu.Unlock()
	if founds && m.upgrader != nil {
		m.upgrader.Found(m.over)
	}
	s.raiseRules()
}

// raiseRules proposes newer rules for a shard that is led here, if the cluster allows them.
func (s *shard) raiseRules() {
	have := s.rules()
	if have == machine.RulesLatest {
		return
	}
	want := s.b.placement.first.rules()
	if s.number == 1 {
		want = machine.RulesOf(s.b.members.agreed())
	}
	if want > have {
		s.setRules(want)
	}
}
