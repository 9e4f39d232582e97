package replica

import (
	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/model"
)

// weighLocked reports to the memory limit what the last commands have changed.
func (r *Replica) weighLocked(change model.MemoryUsage) {
	if change != (model.MemoryUsage{}) {
		r.weight = r.weight.Plus(change)
		r.env.Gate.AddWeight(change)
	}
	if lasting := change.Outcomes + change.Done; lasting != 0 && !r.InMemory {
		r.env.Mode.Foresee(lasting)
	}
	if change.Outcomes == 0 {
		return
	}
	if limit, first := r.env.Gate.OutcomesExceed(); first {
		r.env.Log.Warn("the outcomes of jobs and generated ids take more than half of the memory limit, and the rest comes on top of it",
			"limit", limit, "cure", "a lower StatusMemory.MaxBytes or Dedup.MaxIDs, or a higher Options.MemoryLimit")
	}
}

// weighNothingLocked releases the share of the memory limit of a machine that is closed or replaced.
func (r *Replica) weighNothingLocked() {
	r.weighLocked(model.MemoryUsage{}.Minus(r.weight))
}

func (r *Replica) weighBodiesLocked(bodies engine.Bodies) {
	if w, ok := bodies.(engine.Weighed); ok {
		before := r.kept
		r.kept = w.Memory()
		r.weighLocked(model.MemoryUsage{Messages: r.kept - before})
	}
}
