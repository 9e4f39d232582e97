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

// backupSource is the replica from which a backup reads a Raft group: that of this node, or that of a host. replica.RemoteCut documents the
// methods.
type backupSource interface {
	CatchUp(ctx context.Context) error
	Cut(ctx context.Context) (index uint64, _ error)
	Recorded(ctx context.Context) (int, error)
	Stop(ctx context.Context) (later []engine.Entry, complete bool, _ error)
	Machine(ctx context.Context) (*machine.Machine, error)
	Read(ctx context.Context, ref engine.Ref, dst []byte) ([]byte, error)
	Release()
}

// sourceOf returns the source for a group. budget limits the bytes of commands that the replicas of this node record.
func sourceOf(ctx context.Context, r *replica.Replica, budget *atomic.Int64) (backupSource, error) {
	if role := r.State.Role(); !r.State.IsProxy() {
		log, _ := r.Log.Engine().(engine.Pinner) // all logs of an engine are alike
		return &localSource{Pinner: log, replica: r, role: role, budget: budget}, nil
	}
	return r.Backups.RemoteCut(ctx)
}

type localSource struct {
	engine.Pinner
	replica *replica.Replica
	role    replicastate.Role
	budget  *atomic.Int64
	cut     *replica.Cut
}

func (s *localSource) Cut(context.Context) (_ uint64, err error) {
	s.cut, err = s.replica.Backups.Cut(s.budget)
	if err != nil {
		return 0, err
	}
	return s.cut.Index(), nil
}

func (s *localSource) Recorded(context.Context) (int, error) { return s.cut.Recorded(), nil }

func (s *localSource) Stop(context.Context) ([]engine.Entry, bool, error) {
	later, complete := s.cut.Stop()
	return later, complete && s.replica.State.Role() == s.role, nil // after a move, the cut may be of an empty machine
}

func (s *localSource) Machine(context.Context) (*machine.Machine, error) {
	view := s.cut.View
	s.cut.View = nil
	return export.Copy(view)
}

func (s *localSource) Read(_ context.Context, ref engine.Ref, dst []byte) ([]byte, error) {
	return s.cut.Read(ref, dst)
}

func (s *localSource) Release() {
	if s.cut != nil {
		s.cut.Stop()
		s.cut.Release()
	}
}
