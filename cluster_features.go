package bourse

import (
	"context"
	"slices"

	"github.com/boursemq/bourse/engine"
)

// agreed returns the features that the leader of the metadata group may start.
func (m *membership) agreed() []engine.Feature {
	if m.upgrader == nil {
		return nil
	}
	return m.upgrader.Agree()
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
func (b *node) need(ctx context.Context, f engine.Feature, field string) error {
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
