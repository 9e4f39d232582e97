package replica

import (
	"io"

	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/errtext"
	"github.com/boursemq/bourse/internal/machine"
	"github.com/boursemq/bourse/internal/wire"
)

// Snapshot implements Machine.
func (s *Replica) Snapshot() (io.WriterTo, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.m.View(), nil
}

// Restore implements Machine.
func (s *Replica) Restore(bodies engine.Bodies, r io.Reader) error {
	input, err := wire.ReaderOf(r)
	if err != nil {
		return errtext.Errorf("restore: %w", err)
	}
	m, err := machine.ReadMachine(input, func(ref engine.Ref) { bodies.Keep(ref, 1) })
	if err != nil {
		return errtext.Errorf("restore: %w", err)
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if m.Role != s.m.Role {
		return errtext.Errorf("restore: shard %d: the data was written with another placement of queues", s.Number)
	}
	s.collectLocked(s.m.Order)
	m.ForgetActivity()
	s.dropDraftLocked()
	s.m, s.index, s.kept = m, 0, 0
	s.announceLocked()
	s.reckonLocked()
	s.weighNothingLocked()
	s.weighLocked(m.Weigh())
	s.reportEndingLocked()
	if m.Role.Declares() {
		s.env.On.Declared(m.Topology)
	}
	s.noteChangesLocked(nil)
	s.resyncLocked()
	return nil
}
