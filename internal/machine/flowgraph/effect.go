package flowgraph

import (
	"github.com/boursemq/bourse/internal/logapi"
	"github.com/boursemq/bourse/internal/model"
)

// EffectKind says what an Effect reports.
type EffectKind uint8

const (
	FreeMessage       EffectKind = iota // the message at Ref belongs to a step that will never be released
	FlowEnded                           // the flow with the number Flow has ended
	FlowAbandoned                       // the flow with the id ID is cancelled, because its submitter went silent
	FlowTrimmed                         // the flow with the id ID forgets its done steps
	FlowResultDropped                   // the flow with the id ID has no room for a result that a step may ask for
	FlowSynced                          // the flow with the number Flow is no longer FlowStatus.Syncing
	FsyncAwaited                        // see Graph.AwaitsFsync
)

// Effect is something that has happened in a Graph and that the broker must learn of.
type Effect struct {
	Kind EffectKind
	Ref  logapi.Ref
	Flow uint64
	ID   string

	Outcome model.FlowState // of FlowEnded
}

// TakeEffects returns the effects since the last call. The result is valid until g changes.
func (g *Graph) TakeEffects() []Effect {
	effects := g.effects
	g.effects = g.effects[:0]
	return effects
}
