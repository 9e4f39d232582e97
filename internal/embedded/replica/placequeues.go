package replica

import (
	"context"

	"github.com/boursemq/bourse/internal/embedded/commandlog"
	"github.com/boursemq/bourse/internal/machine"
	"github.com/boursemq/bourse/internal/topology"
)

// QueuePlacer creates and deletes the queues of a Raft group, so that they match the plan that the metadata group has for it.
type QueuePlacer struct {
	core
	leader *Leadership

	// placed is, at a proxy, the last plan that a host has confirmed. The replica lock guards it.
	placed *topology.Outline
}

func placerOf(r *Replica) *QueuePlacer { return &r.Placer }

var callFollows = newHostCall("follows", placerOf, func(p *QueuePlacer, ctx context.Context, o topology.Outline) (none, error) {
	return none{}, p.state.Await(ctx, func(m *machine.Machine) bool { return m.Follows(o) })
})

// Place proposes commands until this replica matches plan. Other nodes may propose the same commands, and it does not matter whose take
// effect. Place returns false if ctx ends or the log is closed.
func (p *QueuePlacer) Place(ctx context.Context, plan topology.Plan) bool {
	var answered <-chan struct{} // of the command that is under way; nil if there is none
	for serving := false; ; {
		p.state.Lock()
		next, changed, role := p.state.MachineLocked().NextPlacement(plan), p.state.ChangedLocked(), p.state.Role()
		p.state.Unlock()
		switch {
		case role.IsProxy():
			if placed := p.awaitHost(ctx, plan.Outline()); placed || p.state.Role() == role {
				return placed
			}
			continue
		case next == nil:
			return true
		case !serving:
			serving = ctx.Err() == nil && p.leader.AwaitServing(ctx) == nil
			if !serving {
				return false
			}
			continue
		case answered == nil:
			call, err := p.log.Begin(ctx, commandlog.DurablyEvenIfFull, next.AppendTo)
			if err != nil {
				return false
			}
			answered = call.Answered()
		}
		select {
		case <-changed:
		case <-answered:
			answered = nil
		case <-ctx.Done():
			return false
		}
	}
}

// awaitHost is Place for a proxy. The hosts follow the same topology, so they propose the commands.
func (p *QueuePlacer) awaitHost(ctx context.Context, o topology.Outline) bool {
	same := false
	p.state.Look(func(*machine.Machine) { same = p.placed != nil && p.placed.Same(o) })
	if same {
		return true
	}
	if ctx.Err() != nil {
		return false
	}
	if _, err := callFollows.send(ctx, p.env, p.log.Hosts, o); err != nil {
		return false
	}
	p.state.Look(func(*machine.Machine) { p.placed = &o })
	return true
}
