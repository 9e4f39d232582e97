package replicaset

import (
	"cmp"
	"context"
	"errors"
	"io"
	"maps"
	"slices"
	"sync"
	"sync/atomic"

	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/embedded/replica"
	"github.com/boursemq/bourse/internal/errtext"
	"github.com/boursemq/bourse/internal/logapi"
	"github.com/boursemq/bourse/internal/offline/export"
)

func (m *clusterNode) Compact(ctx context.Context) error {
	if err := ctx.Err(); err != nil {
		return err
	}
	return m.node.Compact(m.env.Guard.Shield(ctx))
}

const (
	recordingBytes = 96 << 20 // limits the commands that all groups together record during a backup
	backupAttempts = 16
)

// errRetryBackup means that this attempt at a backup has failed, and that the next one may succeed.
var errRetryBackup = errors.New("this node lags, or Raft groups keep changing: retry, or back up through another node")

// Backup reads one replica of each Raft group, and proposes nothing. Package export explains how their states are brought to the same
// moment.
func (m *clusterNode) Backup(ctx context.Context, w io.Writer) error {
	ctx = m.env.Guard.Shield(ctx)
	err := errRetryBackup
	for i := 0; i < backupAttempts && errors.Is(err, errRetryBackup); i++ {
		err = m.backUp(ctx, w)
	}
	return err
}

// backUp makes one attempt. It has written nothing if it returns errRetryBackup.
func (m *clusterNode) backUp(ctx context.Context, w io.Writer) error {
	if err := m.set.AwaitCurrent(ctx); err != nil {
		return err
	}
	all := m.set.raftGroups()
	var budget atomic.Int64
	budget.Store(recordingBytes)
	out := &watchedWriter{to: w, env: m.env}
	sources := make([]backupSource, len(all))
	for i, r := range all {
		s, err := sourceOf(ctx, r, &budget, out)
		if err != nil {
			return m.orRetryBackup(err, all)
		}
		defer s.Release()
		sources[i] = s
	}
	groups, err := m.cut(ctx, all, sources)
	if err != nil {
		return m.orRetryBackup(err, all)
	}
	_, err = export.Write(ctx, out, groups)
	return err
}

// cut captures the state of all groups, and records the commands of two more rounds of catching up, with which those states can be aligned.
func (m *clusterNode) cut(ctx context.Context, all []*replica.Replica, sources []backupSource) (_ []export.Group, err error) {
	if err := m.catchUpAll(ctx, sources); err != nil { // now they have all that was confirmed before the call
		return nil, err
	}
	groups := make([]export.Group, len(all))
	for i, s := range sources {
		read := func(ref logapi.Ref, dst []byte) ([]byte, error) { return s.Read(ctx, ref, dst) }
		groups[i] = export.Group{Number: all[i].Log.Number(), Read: read}
		groups[i].Index, err = s.Cut(ctx)
		if err != nil {
			return nil, err
		}
	}
	if err := m.catchUpAll(ctx, sources); err != nil {
		return nil, err
	}
	for i, s := range sources {
		groups[i].Reach, err = s.Recorded(ctx)
		if err != nil {
			return nil, err
		}
	}
	if err := m.catchUpAll(ctx, sources); err != nil {
		return nil, err
	}
	for i, s := range sources {
		if i == len(sources)-1 { // the metadata group ends last, so that it knows all queues of the others
			if err := m.set.AwaitCurrent(ctx); err != nil {
				return nil, err
			}
		}
		var complete bool
		groups[i].Later, complete, err = s.Stop(ctx)
		if !complete {
			return nil, cmp.Or(err, errRetryBackup)
		}
	}
	if err := m.set.AwaitRouting(ctx); err != nil {
		return nil, err
	}
	if !slices.Equal(all, m.set.raftGroups()) { // a dead letter may have gone to a group that was not cut
		return nil, errRetryBackup
	}
	for i, s := range sources {
		groups[i].Machine, err = s.Machine(ctx)
		if err != nil {
			return nil, errtext.Errorf("copy group %d: %w", all[i].Log.Number(), err)
		}
	}
	return groups, nil
}

// raftGroups returns the replicas of the open Raft groups, sorted by number, except that the metadata group is last.
func (rs *Set) raftGroups() (all []*replica.Replica) {
	rs.mu.Lock()
	defer rs.mu.Unlock()
	for _, number := range slices.Sorted(maps.Keys(rs.numbers)) {
		all = append(all, rs.numbers[number])
	}
	return append(all, rs.First)
}

// catchUpAll returns when the replicas have applied all that was committed before the call.
func (m *clusterNode) catchUpAll(ctx context.Context, all []backupSource) error {
	return m.UnlessDiskFull(ctx, func(ctx context.Context) error {
		errs := make([]error, len(all))
		var waiting sync.WaitGroup
		for i, s := range all {
			waiting.Go(func() { errs[i] = s.CatchUp(ctx) })
		}
		waiting.Wait()
		return cmp.Or(errs...)
	})
}

// orRetryBackup returns errRetryBackup if the cause of err is that one of the replicas has moved, or was closed with its queue. Otherwise
// it returns err.
func (m *clusterNode) orRetryBackup(err error, all []*replica.Replica) error {
	closed := errors.Is(err, engine.ErrClosed) && m.env.Running.Err() == nil && !slices.Equal(all, m.set.raftGroups())
	if closed || errors.Is(err, replica.ErrCutLost) {
		return errRetryBackup
	}
	return err
}
