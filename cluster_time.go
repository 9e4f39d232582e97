package bourse

import (
	"slices"

	"github.com/boursemq/bourse/internal/chans"
	"github.com/boursemq/bourse/internal/machine"
)

// takeTime makes the broker's time that of the cluster, as this shard, the catalogue, has it.
func (s *shard) takeTime() {
	s.mu.Lock()
	defer s.mu.Unlock()
	if !s.leading {
		s.b.clock.Follow(s.m.Now-s.m.Ahead, true)
	}
	s.b.members.timely.Store(true)
}

// reportAfter is how far the time in the log must be behind that of a node to show that ticks are missing.
const reportAfter = instant(memberPause * 3 / 2)

// reportTime proposes this node's time, which is skew ahead of its own clock, if the log is behind it. It returns whether it did. It is
// called right after an answer, since a report that waited for a majority would be out of date. A clock without a monotonic reading may
// have been set meanwhile, and reports nothing.
func (s *shard) reportTime(skew instant) bool {
	k := s.b.clock
	if !s.b.members.timely.Load() || !k.Corrects() || s.leads.Load() {
		return false
	}
	now := k.Own() + skew
	s.mu.Lock()
	behind := now - (s.m.Now - s.m.Ahead)
	s.mu.Unlock()
	return behind > reportAfter && s.post(func(dst []byte, _ instant) []byte { return machine.AppendTimeReport(dst, now) }) == nil
}

// listenLocked looks for the time of a running cluster in the commands of the catalogue.
func (s *shard) listenLocked(entries []Entry) {
	m := &s.b.members
	if s.number != 1 || !s.m.Shared || !m.listens.Load() {
		return
	}
	if !m.isLive() {
		defer s.turnLocked() // for findTime
	}
	elected := s.leads.Load() && !s.leading // then a command may have waited for a leader since an outage began
	for i := range entries {
		cmd := entries[i].Cmd
		if machine.KnowsTime(cmd) {
			m.running.Store(true)
		}
		if now, ok := machine.ReportedTime(cmd); ok && elected && !m.timely.Load() {
			s.b.clock.Follow(now, true)
			m.timely.Store(true)
		}
		if elected || !machine.CarriesTime(cmd) {
			continue
		}
		m.ticks.Add(1)
		if !m.isLive() {
			close(m.live)
		} else if m.waits() {
			m.wake() // for join
		}
	}
}

// findTime sets the time of a node that is to lead the catalogue right after its start. If another node is running, the time comes from
// the ticks that this node has heard, or from that node's report. Earlier releases send no report, and then the time in the log has to do.
// If all were down, it comes from the wall clock. That is assumed when the given sessions have ended, or have been silent for too long.
// If the wall clock is close to the time in the log, findTime takes it at once. It returns false if the broker closes.
func (s *shard) findTime(sessions []uint32) bool {
	m, k := &s.b.members, s.b.clock
	ctx, end := m.patience(m.trust())
	defer end()
	for m.over.Err() == nil {
		set := s.b.clock.Correction()
		s.mu.Lock()
		now, turned, found := s.b.now(), s.turned, true
		ahead := s.m.Resume(now, set, k.Corrects()).Ahead
		sessions = slices.DeleteFunc(sessions, s.m.Over)
		switch {
		case m.timely.Load() || !s.leads.Load():
		case m.isLive(), m.running.Load() && ctx.Err() != nil:
			k.Follow(s.m.Now-s.m.Ahead, true)
			m.timely.Store(true)
		case now+ahead-s.m.Now <= m.trust()/2 || len(sessions) == 0 && !m.running.Load() || ctx.Err() != nil:
			k.SetSkew(ahead - s.m.Ahead + k.Skew())
			m.timely.Store(true)
		default:
			found = false
		}
		s.mu.Unlock()
		if found {
			return true
		}
		chans.Await(ctx, turned)
	}
	return false
}

// noteSharingLocked is called in a cluster when commands were applied, or a snapshot was restored.
func (s *shard) noteSharingLocked() {
	if s.m.Shared && !s.shared {
		s.shared = true
		s.turnLocked()
	}
	if s.number != 1 {
		return
	}
	if rules := s.m.Rules(); rules != s.ruled {
		s.ruled = rules
		s.turnLocked()
		s.b.members.wake() // the groups that are led here follow
	}
	if m := &s.b.members; !m.shared.Load() {
		m.notice(s.m.Shared)
	}
	if s.m.Shared && !s.leading {
		s.b.clock.Follow(s.m.Now-s.m.Ahead, s.b.members.ready.Load())
	}
}
