package replicaset

import (
	"context"
	"io"
	"sync"
	"sync/atomic"
	"time"

	"github.com/boursemq/bourse/internal/embedded/replica"
	"github.com/boursemq/bourse/internal/embedded/replicastate"
	"github.com/boursemq/bourse/internal/logapi"
	"github.com/boursemq/bourse/internal/machine"
	"github.com/boursemq/bourse/internal/offline/export"
)

// backupSource is the replica from which a backup reads a Raft group: that of this node, or that of a host. replica.RemoteCut documents the
// methods.
type backupSource interface {
	CatchUp(ctx context.Context) error
	Cut(ctx context.Context) (index uint64, _ error)
	Recorded(ctx context.Context) (int, error)
	Stop(ctx context.Context) (later []logapi.Entry, complete bool, _ error)
	Machine(ctx context.Context) (*machine.Machine, error)
	Read(ctx context.Context, ref logapi.Ref, dst []byte) ([]byte, error)
	Release()
}

// stuckAfter is for how long one write may block before its backup counts as stuck. A stuck backup keeps no replica that has moved away.
const stuckAfter = 5 * time.Minute

// watchedWriter is the writer of a backup. Other goroutines may ask whether it is stuck.
type watchedWriter struct {
	to      io.Writer
	env     *replica.Env
	stuckAt atomic.Int64 // when the running write counts as stuck, on the scale of Clock.Own; 0 between writes
}

func (w *watchedWriter) Write(p []byte) (int, error) {
	w.stuckAt.Store(int64(w.env.Clock.Own()) + int64(stuckAfter))
	defer w.stuckAt.Store(0)
	return w.to.Write(p)
}

func (w *watchedWriter) isStuck() bool {
	at := w.stuckAt.Load()
	return at != 0 && int64(w.env.Clock.Own()) >= at
}

// sourceOf returns the source for a group. budget limits the bytes of commands that the replicas of this node record.
func sourceOf(ctx context.Context, r *replica.Replica, budget *atomic.Int64, out *watchedWriter) (backupSource, error) {
	if role := r.State.Role(); !r.State.IsProxy() {
		return &localSource{Asker: r.Log.Group, replica: r, role: role, budget: budget, out: out}, nil
	}
	return r.Backups.RemoteCut(ctx, out.isStuck)
}

type localSource struct {
	logapi.Asker
	replica *replica.Replica
	role    replicastate.Role
	budget  *atomic.Int64
	out     *watchedWriter
	cut     *replica.Cut

	mu        sync.Mutex // guards the fields below, and is held while the cut is read; taken before the replica lock
	released  bool
	stopTimer func() bool
}

func (s *localSource) Cut(context.Context) (_ uint64, err error) {
	s.cut, err = s.replica.Backups.Cut(s.budget)
	if err != nil {
		return 0, err
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.watchLocked()
	return s.cut.Index(), nil
}

// watchLocked releases the cut as soon as the replica has moved away and the backup is stuck, as a host does for a RemoteCut.
func (s *localSource) watchLocked() {
	s.stopTimer = s.out.env.Clock.AfterFunc(stuckAfter/5, func() {
		if s.out.isStuck() && s.replica.State.Role() != s.role {
			s.Release()
		}
		s.mu.Lock()
		defer s.mu.Unlock()
		if !s.released {
			s.watchLocked()
		}
	})
}

func (s *localSource) Recorded(context.Context) (int, error) { return s.cut.Recorded(), nil }

func (s *localSource) Stop(context.Context) ([]logapi.Entry, bool, error) {
	later, complete := s.cut.Stop()
	return later, complete && s.replica.State.Role() == s.role, nil // after a move, the cut may be of an empty machine
}

func (s *localSource) Machine(context.Context) (*machine.Machine, error) {
	view := s.cut.View
	s.cut.View = nil
	return export.Copy(view)
}

func (s *localSource) Read(_ context.Context, ref logapi.Ref, dst []byte) ([]byte, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.released {
		return dst, replica.ErrCutLost
	}
	return s.cut.Read(ref, dst)
}

func (s *localSource) Release() {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.cut != nil && !s.released {
		s.stopTimer()
		s.cut.Stop()
		s.cut.Release()
	}
	s.released = true
}
