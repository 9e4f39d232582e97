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

func (m *membership) setRules(s *shard) {
	founds := false
	s.look(func(state *machine.Machine) { founds = s == m.p.first && !state.Opened() })
	if founds && m.upgrader != nil {
		m.upgrader.Found(m.b.over)
	}
	m.raiseRules(s)
}

// raiseRules proposes newer rules for a replica that is led here, if the cluster allows them.
func (m *membership) raiseRules(s *shard) {
	switch have := s.rules(); {
	case have == machine.RulesLatest:
	case s != m.p.first:
		m.leaderOnly.setRules(s)
	default:
		if want := machine.RulesOf(m.agreed()); want > have {
			s.setRules(want)
		}
	}
}

// need waits until the cluster has started f, if all members have it.
func (m *membership) need(ctx context.Context, f engine.Feature, field string) error {
	ctx = m.b.guard.Shield(ctx)
	for current := false; ; current = true {
		var started bool
		turned := m.p.first.look(func(state *machine.Machine) { started = slices.Contains(state.Features(), f) })
		switch {
		case started:
			return m.enter(ctx)
		case m.upgrader == nil && f == engine.FeatureAnyNode:
			return engine.Invalid(field, "is refused while the cluster still needs Config.Upgraded")
		case m.upgrader == nil:
			return cannotStart(f, field)
		case !current: // this node may only lag
			if err := m.p.current(ctx); err != nil {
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
		case m.b.over.Err() != nil:
			return ErrClosed
		case ctx.Err() != nil:
			return errorf("%w: %s waits for the cluster to start the feature %s: %w", ErrNoQuorum, field, f, ctx.Err())
		}
	}
}

// agreed returns the features that the leader of the metadata group may start.
func (m *membership) agreed() []engine.Feature {
	if m.upgrader == nil {
		return nil
	}
	return m.upgrader.Agree()
}
