package replicate

import (
	"encoding/json"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/replicate/internal/layout"
)

// changeLayout applies a batchLayout. The machine has applied all commands before it.
func (r *replica) changeLayout(payload []byte) (verdict uint64) {
	var change layout.Change
	if json.Unmarshal(payload[batchHeader:], &change) != nil {
		return verdictStale
	}
	next := r.position.layout.After(change, func() []engine.Need { return needsOf(r.machine) })
	if next == nil {
		return verdictStale
	}
	r.position.layout = next
	r.layoutApplied(next)
	return verdictApplied
}

func needsOf(m bourse.Machine) []engine.Need {
	if needer, ok := m.(engine.Needer); ok {
		return needer.Needs()
	}
	return nil
}
