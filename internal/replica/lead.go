package replica

import (
	"context"
	"errors"
	"time"

	"github.com/boursemq/bourse/internal/machine"
)

// session is the state of the session that this broker opens each time it begins to lead. It is guarded by Replica.mu.
type session struct {
	id        uint32
	consumers uint32 // consumer IDs issued in this session
	term      uint64 // how often this replica has begun to lead
	resuming  bool   // the clock of the machine may be wrong for this broker, and leadLocked is about to correct it
	err       error  // why consumers cannot attach; nil while the session is open. Final once Close has begun
}

// Lead implements Machine. It may be called before opened.
func (s *Replica) Lead(leading bool) {
	s.Leads.Store(leading)
	if !leading {
		defer func() { // when mu is free
			if !s.env.Mode.AnyNode() {
				s.endWaits(s.env.LostLog)
			}
			s.env.On.Deposed(s)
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
		s.timer.tick = 0
		s.setTimerLocked()
		s.serveLocked(errNoSession)
		for id, sub := range s.subs {
			if !id.OfNode() {
				s.endLocked(sub, s.env.LostLog)
			}
		}
	}
}

// beginLocked makes this replica act as the leader. In a cluster it must know the time first.
func (s *Replica) beginLocked() {
	wait := s.env.Mode.BeforeLead(s.Number, s.m)
	if wait == nil {
		s.leading = true
		if s.Log != nil {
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
		if s.Leads.Load() && !s.leading && !s.over {
			s.beginLocked()
		}
	})
}

// leadLocked opens a session, in which consumers can attach, and then carries out what the machine orders again. In the
// other order messages that become due would be delivered to consumers of the previous session. Those no longer exist,
// so the messages would fail.
func (s *Replica) leadLocked() {
	s.session.term++
	s.session.resuming = s.m.Opened()
	turn := s.session.term
	s.starts.Go(func() { // ends with the answer, which comes at the latest when the log is closed
		if !s.InMemory {
			s.env.Mode.SetRules(s)
		}
		set := s.env.Clock.Correction()
		s.mu.Lock()
		lease := s.env.Mode.Lease(s.Number, s.m)
		before, now := s.m.Clock, s.resumeLocked(set)
		if turn == s.session.term {
			s.session.resuming = s.session.resuming || now != before
		}
		s.mu.Unlock()
		if by := time.Duration(now.Offset - before.Offset); s.Number == 1 && by.Abs() > time.Second {
			s.env.Log.Warn("the clock was set since it was last looked at: times of day follow it, durations do not", "by", by)
		}
		answer, err := s.Call(context.Background(), Lazily, func(dst []byte, at machine.Instant) []byte {
			if lease != 0 {
				return machine.AppendLead(dst, at, now, lease)
			}
			return machine.AppendOpenWithClock(dst, at, s.env.Mode.Alone(), before, now)
		})
		if err != nil {
			s.env.Log.Warn("consumers cannot attach, since no session was opened", "shard", s.Number, "err", err)
		} else if lease != 0 {
			s.KeepTime() // which resumeLocked leaves undone for a long queue
		}
		s.mu.Lock()
		defer s.mu.Unlock()
		s.session.resuming = s.session.resuming && turn != s.session.term
		if turn == s.session.term && s.leading && !s.over {
			s.run(nil, s.m.LeadInSteps(nil, func(out []machine.Effect) []machine.Effect {
				s.run(nil, out)
				s.yieldLocked()
				return out[:0]
			}))
		}
		if err != nil {
			if turn == s.session.term { // otherwise another open is under way, or has succeeded
				s.serveLocked(err)
				s.leadAgainLocked(turn)
			}
			return
		}
		// If leadership was lost and won again meanwhile another open is under way. It ends this session, and consumers
		// that attach in this session until then must be told.
		session := uint32(answer.Code - machine.AnswerNumber)
		if !s.leading || s.over || session <= s.session.id {
			return
		}
		s.session.id, s.session.consumers = session, 0
		for id, sub := range s.subs {
			if id.Session() != session && !id.OfNode() {
				s.endLocked(sub, s.env.LostLog)
			}
		}
		s.serveLocked(nil)
		s.env.On.Led() // the shard may have missed a change of its queue
	})
}

// leadAgainLocked tries again later to share a shard that still has to be. Otherwise calls would wait for that.
func (s *Replica) leadAgainLocked(turn uint64) {
	if s.over || s.env.Mode.Lease(s.Number, s.m) == 0 {
		return
	}
	s.env.Clock.AfterFunc(retryPause, func() {
		s.mu.Lock()
		defer s.mu.Unlock()
		if turn == s.session.term && s.leading && !s.over {
			s.leadLocked()
		}
	})
}

// errNoSession means that a session is about to be opened.
var errNoSession = errors.New("no session yet")

func (s *Replica) serveLocked(err error) {
	if s.over {
		return
	}
	s.session.err = err
	s.announceLocked()
}

// Serves waits until consumers can attach here.
func (s *Replica) Serves(ctx context.Context) error {
	if err := s.env.Mode.AwaitEntry(ctx); err != nil {
		return err
	}
	anywhere := s.env.Mode.AnyNode()
	for {
		s.mu.Lock()
		serving, leading, shared, over, turned := s.session.err, s.leading, s.shared, s.over, s.changed
		s.mu.Unlock()
		switch {
		case over || !anywhere && serving != nil && !errors.Is(serving, errNoSession):
			return serving
		case anywhere && shared:
			return nil
		case anywhere: // its first leader is about to share it
		case !leading:
			return s.env.LostLog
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

// resumeLocked returns the clock with which the machine goes on under this broker.
func (s *Replica) resumeLocked(set machine.Instant) machine.Clock {
	if !s.m.Shared {
		return s.m.Resume(s.env.Now(), set, s.env.Clock.Corrects())
	}
	now := s.m.Clock
	if !s.m.WallIsLong() {
		now.Offset, _ = now.Behind(set)
	}
	return now
}

// SetRules switches the rules of the machine for the commands that are proposed from now on.
func (s *Replica) SetRules(r machine.Rules) {
	if !s.InMemory {
		_ = s.Propose(&posting{env: s.env, how: Passing, encode: r.AppendTo}) // the next command finds an error too
	}
}

// EndSession removes all consumers with one command, by opening another session.
func (s *Replica) EndSession() {
	set := s.env.Clock.Correction()
	s.mu.Lock()
	before := s.m.Clock
	s.mu.Unlock()
	now := before
	now.Offset, _ = before.Behind(set)
	// An error means that the log has failed or is led elsewhere. The messages are requeued from there.
	_ = s.Post(func(dst []byte, at machine.Instant) []byte {
		return machine.AppendOpenWithClock(dst, at, false, before, now)
	})
}

// RemoveNode removes the consumers of this node's session, and leaves those of other nodes.
func (s *Replica) RemoveNode(session uint32) {
	s.mu.Lock()
	consumed := s.consumed // some may have ended just now, without a word to the queue
	s.mu.Unlock()
	if consumed && !s.gone.Load() {
		_ = s.Post(func(dst []byte, at machine.Instant) []byte { return machine.AppendPart(dst, at, session, false) })
	}
}

// NextConsumer returns an id in the session that this broker has opened as the leader.
func (s *Replica) NextConsumer() machine.ConsumerID {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.session.consumers++
	return machine.ConsumerID(s.session.id)<<32 | machine.ConsumerID(s.session.consumers)
}

// LeadingLocked reports whether this replica acts as the leader. That begins a while after isLeader, when the node knows the time.
func (s *Replica) LeadingLocked() bool { return s.leading }

// IsLeader reports whether the engine has made this replica the leader.
func (s *Replica) IsLeader() bool { return s.Leads.Load() }

// Elsewhere reports whether another node carries out what the machine orders. Where only leaders propose, the log says so instead.
func (s *Replica) Elsewhere() bool { return s.env.Mode.AnyNode() && !s.Leads.Load() }
