package replicaset

import (
	"context"
	"sync/atomic"

	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/embedded/replica"
	"github.com/boursemq/bourse/internal/embedded/replicastate"
	"github.com/boursemq/bourse/internal/machine"
	"github.com/boursemq/bourse/internal/offline/export"
)

// source is the replica from which a backup reads a Raft group: that of this node, or that of one host. replica.RemoteCut has the
// contracts.
type source interface {
	CatchUp(ctx context.Context) error
	Cut(ctx context.Context) (index uint64, _ error)
	Recorded(ctx context.Context) (int, error)
	Stop(ctx context.Context) (later []engine.Entry, complete bool, _ error)
	Machine(ctx context.Context) (*machine.Machine, error)
	Read(ctx context.Context, ref engine.Ref, dst []byte) ([]byte, error)
	Release()
}

// sourceOf returns the source of a group. budget limits what the replicas of this node record.
func sourceOf(ctx context.Context, r *replica.Replica, budget *atomic.Int64) (source, error) {
	if role := r.State.Role(); !r.State.IsProxy() {
		log, _ := r.Log.Engine().(engine.Pinner) // all logs of an engine are alike
		return &ownSource{Pinner: log, replica: r, role: role, budget: budget}, nil
	}
	return r.Backups.RemoteCut(ctx)
}

type ownSource struct {
	engine.Pinner
	replica *replica.Replica
	role    replicastate.Role
	budget  *atomic.Int64
	cut     *replica.Cut
}

func (s *ownSource) Cut(context.Context) (_ uint64, err error) {
	s.cut, err = s.replica.Backups.Cut(s.budget)
	if err != nil {
		return 0, err
	}
	return s.cut.Index(), nil
}

func (s *ownSource) Recorded(context.Context) (int, error) { return s.cut.Recorded(), nil }

func (s *ownSource) Stop(context.Context) ([]engine.Entry, bool, error) {
	later, complete := s.cut.Stop()
	return later, complete && s.replica.State.Role() == s.role, nil // else the cut may be that of an empty machine
}

func (s *ownSource) Machine(context.Context) (*machine.Machine, error) {
	view := s.cut.View
	s.cut.View = nil
	return export.Copy(view)
}

func (s *ownSource) Read(_ context.Context, ref engine.Ref, dst []byte) ([]byte, error) {
	return s.cut.Read(ref, dst)
}

func (s *ownSource) Release() {
	if s.cut != nil {
		s.cut.Stop()
		s.cut.Release()
	}
}
