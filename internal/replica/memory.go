package replica

import (
	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/machine"
)

// weighLocked reports to the memory limit what the last commands have changed.
func (s *Replica) weighLocked(change machine.Weight) {
	if change != (machine.Weight{}) {
		s.weight = s.weight.Plus(change)
		s.env.Gate.Weighs(change)
	}
	if change.Outcomes == 0 {
		return
	}
	if !s.InMemory {
		s.env.Mode.Foresee(change.Outcomes)
	}
	if limit, first := s.env.Gate.OutcomesExceed(); first {
		s.env.Log.Warn("the outcomes of jobs and generated ids take more than half of the memory limit, and the rest comes on top of it",
			"limit", limit, "cure", "a lower StatusMemory.MaxBytes or Dedup.MaxIDs, or a higher Options.MemoryLimit")
	}
}

// weighNothingLocked gives back the memory of a machine that is closed or replaced.
func (s *Replica) weighNothingLocked() {
	s.weighLocked(machine.Weight{}.Minus(s.weight))
}

func (s *Replica) weighBodiesLocked(bodies engine.Bodies) {
	if w, ok := bodies.(engine.Weighed); ok {
		before := s.kept
		s.kept = w.Memory()
		s.weighLocked(machine.Weight{Messages: s.kept - before})
	}
}
