package replicaset

import (
	"context"
	"slices"

	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/embedded/replica"
	"github.com/boursemq/bourse/internal/errtext"
	"github.com/boursemq/bourse/internal/machine"
	"github.com/boursemq/bourse/internal/model"
)

// A cluster starts a feature by a command in the metadata group, which that group's leader proposes once the engine says that all members
// support it. The leaders of the other groups follow the metadata group, and do not ask the members. So a feature stays on while members
// are down, and is on in groups that are created later.
//
// machine.RulesBaseline needs no agreement, or a cluster with a dead member would never serve. The engine refuses nodes that lack it.

func (m *clusterNode) SetRules(r *replica.Replica) {
	isNew := false
	r.State.Look(func(state *machine.Machine) { isNew = r == m.set.First && !state.Opened() })
	if isNew {
		m.node.Found(m.env.Running)
	}
	m.raiseRules(r)
}

// raiseRules proposes newer rules for a replica that is led here, if the cluster allows them.
func (m *clusterNode) raiseRules(r *replica.Replica) {
	have := r.State.Rules()
	if have == machine.RulesLatest {
		return
	}
	allowed := m.set.First.State.Rules()
	if r == m.set.First {
		allowed = machine.RulesOf(m.node.Agree())
	}
	if want := max(allowed, machine.RulesBaseline); want > have {
		r.Leader.SetRules(want)
	}
}

// Need waits until the cluster has started f. It fails at once if a member lacks f.
func (m *clusterNode) Need(ctx context.Context, f engine.Feature, field string) error {
	ctx = m.env.Guard.Shield(ctx)
	for current := false; ; current = true {
		var started bool
		changed := m.set.First.State.Look(func(state *machine.Machine) { started = slices.Contains(state.Features(), f) })
		switch {
		case started:
			return m.AwaitReadyUnlessFull(ctx)
		case !current: // the feature may have started, and this node only lags
			if err := m.set.AwaitCurrent(ctx); err != nil {
				return err
			}
			continue
		}
		if lacking := m.node.Lacking(f); len(lacking) > 0 {
			return &engine.FeatureError{Field: field, Feature: f, Members: lacking, Names: m.namesOf(lacking...)}
		}
		pause, end := m.withTimeout(model.Instant(tickInterval)) // check again, since a member may go down before all have agreed
		select {
		case <-changed:
		case <-pause.Done():
		case <-ctx.Done():
		}
		end()
		switch {
		case m.env.Running.Err() != nil:
			return m.env.Closed()
		case ctx.Err() != nil:
			return errtext.Errorf("%w: %s waits for the cluster to start the feature %s: %w", engine.ErrNoQuorum, field, f, ctx.Err())
		}
	}
}
