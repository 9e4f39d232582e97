package fsm

import (
	"encoding/json"

	"github.com/boursemq/bourse/replicate/internal/layout"
	"github.com/boursemq/bourse/replicate/internal/raftentry"
)

// changeLayout applies an entry of the kind raftentry.KindLayout. The machine must have applied all commands before that entry.
func (r *Replica) changeLayout(payload []byte) (result uint64) {
	var change layout.Change
	if json.Unmarshal(payload[raftentry.HeaderBytes:], &change) != nil {
		return resultStale
	}
	next := r.position.layout.After(change, r.machine.Needs)
	if next == nil {
		return resultStale
	}
	r.position.layout = next
	r.layoutApplied(next)
	return ResultApplied
}
