package bourse

import (
	"io"

	"github.com/boursemq/bourse/internal/machine"
	"github.com/boursemq/bourse/internal/wire"
)

// Snapshot implements Machine.
func (s *shard) Snapshot() (io.WriterTo, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	return snapshot{s.m.View()}, nil
}

// snapshot writes the state of a machine.
type snapshot struct{ view *machine.View }

func (s snapshot) WriteTo(w io.Writer) (n int64, err error) {
	err = s.view.Write(func(piece []byte) error {
		k, err := w.Write(piece)
		n += int64(k)
		return err
	})
	return n, err
}

// snapshotReader reads r as a stream if r reports its length, as a bytes.Reader does, and otherwise into memory.
func snapshotReader(r io.Reader) (wire.Reader, error) {
	if sized, ok := r.(interface{ Len() int }); ok {
		return wire.NewStreamReader(r, sized.Len()), nil
	}
	b, err := io.ReadAll(r)
	return wire.NewReader(b), err
}

// Restore implements Machine.
func (s *shard) Restore(bodies Bodies, r io.Reader) error {
	input, err := snapshotReader(r)
	if err != nil {
		return errorf("restore: %w", err)
	}
	m, err := machine.ReadMachine(input, func(ref Ref) { bodies.Keep(ref, 1) })
	if err != nil {
		return errorf("restore: %w", err)
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if m.Role != s.m.Role {
		return errorf("restore: shard %d: the data was written with another placement of queues", s.number)
	}
	s.collectLocked(s.m.Order)
	m.ForgetActivity()
	s.dropDraftLocked()
	s.m, s.index, s.kept = m, 0, 0
	s.turnLocked()
	s.reckonLocked()
	s.weighNothingLocked()
	s.weighLocked(m.Weigh())
	s.reportEnding()
	if m.Role.Declares() {
		s.b.placement.changed(m.Topology)
	}
	if s.b.members.node != nil {
		s.noteSharingLocked()
		s.resyncLocked()
	}
	return nil
}
