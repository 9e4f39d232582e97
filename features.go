package bourse

import (
	"context"
	"slices"

	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/machine"
)

// A cluster starts a feature by a command in the metadata group, which its leader proposes once the engine says that all members agree.
// The leaders of the other groups follow the metadata group and ask no member. So a feature holds while members are down, and in groups
// that are created later.

// Features implements engine.Featured.
func (s *shard) Features() []engine.Feature {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.m.Features()
}

func (s *shard) rules() machine.Rules {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.m.Rules()
}

// agreed returns the features that the leader of the metadata group may start.
func (m *membership) agreed() []engine.Feature {
	if m.upgrader == nil {
		return nil
	}
	return m.upgrader.Agree()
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

// raiseRules calls raiseRules for the shards that are led here.
func (p *placement) raiseRules() {
	for _, s := range p.all() {
		if s.leads.Load() {
			s.raiseRules()
		}
	}
}

// need returns nil if the broker can use a feature for field. If all members have it, need waits until the cluster has started it.
// It is called after enter.
func (b *Broker) need(ctx context.Context, f engine.Feature, field string) error {
	m, first := &b.members, b.placement.first
	if first.alone() || m.node == nil && f == engine.FeatureAnyNode {
		return nil
	}
	ctx = b.guard.Shield(ctx)
	for current := false; ; current = true {
		first.mu.Lock()
		started, turned := slices.Contains(first.m.Features(), f), first.turned
		first.mu.Unlock()
		switch {
		case started:
			return m.enter(ctx)
		case m.upgrader == nil && f == engine.FeatureAnyNode:
			return engine.Invalid(field, "is refused while the cluster still needs Config.Upgraded")
		case m.upgrader == nil:
			return engine.Invalid(field, "needs the feature %s, which this Engine cannot start; use a newer module replicate", f)
		case !current: // this node may only lag
			if err := b.placement.current(ctx); err != nil {
				return err
			}
			continue
		}
		if lacking := m.upgrader.Lacking(f); len(lacking) > 0 {
			return &engine.FeatureError{Field: field, Feature: f, Members: lacking}
		}
		pause, end := m.patience(instant(memberPause)) // a member may go down before the others have agreed
		select {
		case <-turned:
		case <-pause.Done():
		case <-ctx.Done():
		}
		end()
		switch {
		case m.over.Err() != nil:
			return ErrClosed
		case ctx.Err() != nil:
			return errorf("%w: %s waits for the cluster to start the feature %s: %w", ErrNoQuorum, field, f, ctx.Err())
		}
	}
}
