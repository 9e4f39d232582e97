package membership

import (
	"fmt"

	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/logapi"
)

// Holding says what a member of a placed cluster stores, for messages.
type Holding struct {
	Queues      []string // the queues of the groups that Status.Holds counts
	Stopped     []string // those of them that have no majority
	MovesPaused bool
}

// holdsText is the Obstacle of a member that still has replicas.
func (t *Table) holdsText(m Member, seen Statuses) string {
	s, moved := seen[m.Node], "move to"
	if !s.Up {
		moved = "be rebuilt on"
	}
	text := fmt.Sprintf("%d of its replicas have yet to %s other nodes", s.Holds, moved)
	if len(s.Holding.Queues) > 0 {
		text += ", with " + logapi.ListQueues(s.Holding.Queues)
	}
	if s.Holding.MovesPaused {
		text += ". Moves are paused: resume them"
	}
	down := t.nodes(func(o Member) bool { return !seen[o.Node].Up })
	switch names := t.Names(seen); {
	case len(s.Holding.Stopped) > 0:
		text += fmt.Sprintf(". Too few replicas are up for %s: start the nodes that are down (%s). If those are lost, revive or delete "+
			"the queues", logapi.ListQueues(s.Holding.Stopped), names.List(down))
	case s.Up && len(down) > 0:
		text += ". They may have to wait for the nodes that are down: " + names.List(down)
	}
	return text
}

// Stage returns which change a member is going through.
func (m Member) Stage() engine.MemberStage {
	switch {
	case m.Role == Removing:
		return engine.StageRemoving
	case m.Leaving:
		return engine.StageLeaving
	case m.Role == Promoting:
		return engine.StagePromoting
	case m.Demoting:
		return engine.StageDemoting
	}
	return ""
}
