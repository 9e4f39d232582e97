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
	"github.com/boursemq/bourse/internal/offline/export"
)

func (*leaderOnly) Backup(context.Context, io.Writer) error { return unsupported("back up") }

func (*leaderOnly) Compact(context.Context) error { return unsupported("compact") }

func unsupported(verb string) error {
	return engine.Invalid("Options.Engine", "cannot %s its data: use the local engine, or a current release of package replicate", verb)
}

func (m *membership) Compact(ctx context.Context) error {
	node, ok := m.node.(engine.Compactor)
	if !ok {
		return m.leaderOnly.Compact(ctx)
	}
	if err := ctx.Err(); err != nil {
		return err
	}
	return node.Compact(m.env.Guard.Shield(ctx))
}

const (
	recordingBytes = 96 << 20 // of the commands that all groups apply while they are cut
	cutAttempts    = 16
)

// errCutAgain means that a cut is of no use, and that the next may be.
var errCutAgain = errors.New("this node lags, or Raft groups keep changing: retry, or back up through another node")

// Backup reads one replica of each group, and proposes nothing. Package export explains how their different moments become one.
func (m *membership) Backup(ctx context.Context, w io.Writer) error {
	if _, ok := m.p.First.Log.Engine().(engine.Pinner); !ok {
		return m.leaderOnly.Backup(ctx, w)
	}
	ctx = m.env.Guard.Shield(ctx)
	if err := m.Need(ctx, engine.FeatureAnyNode, "Broker.Backup"); err != nil { // before it, targets keep no receipts
		return err
	}
	err := errCutAgain
	for i := 0; i < cutAttempts && errors.Is(err, errCutAgain); i++ {
		err = m.backUp(ctx, w)
	}
	return err
}

// backUp makes one attempt. It has written nothing if it returns errCutAgain.
func (m *membership) backUp(ctx context.Context, w io.Writer) error {
	if err := m.p.Current(ctx); err != nil {
		return err
	}
	all := m.p.logged()
	var budget atomic.Int64
	budget.Store(recordingBytes)
	sources := make([]source, len(all))
	for i, r := range all {
		s, err := sourceOf(ctx, r, &budget)
		if err != nil {
			return m.orCutAgain(err, all)
		}
		defer s.Release()
		sources[i] = s
	}
	groups, err := m.cut(ctx, all, sources)
	if err != nil {
		return m.orCutAgain(err, all)
	}
	_, err = export.Write(ctx, w, groups)
	return err
}

// cut takes the state of all groups, and the commands that make those states agree.
func (m *membership) cut(ctx context.Context, all []*replica.Replica, sources []source) (_ []export.Group, err error) {
	if err := m.catchUpAll(ctx, sources); err != nil { // now they have all that was confirmed before the call
		return nil, err
	}
	groups := make([]export.Group, len(all))
	for i, s := range sources {
		read := func(ref engine.Ref, dst []byte) ([]byte, error) { return s.Read(ctx, ref, dst) }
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
			if err := m.p.Current(ctx); err != nil {
				return nil, err
			}
		}
		var complete bool
		groups[i].Later, complete, err = s.Stop(ctx)
		if !complete {
			return nil, cmp.Or(err, errCutAgain)
		}
	}
	if err := m.p.Settled(ctx); err != nil {
		return nil, err
	}
	if !slices.Equal(all, m.p.logged()) { // a dead letter may have gone to a group that was not cut
		return nil, errCutAgain
	}
	for i, s := range sources {
		groups[i].Machine, err = s.Machine(ctx)
		if err != nil {
			return nil, errtext.Errorf("copy group %d: %w", all[i].Log.Number(), err)
		}
	}
	return groups, nil
}

// logged returns the open Raft groups by number, with the metadata group last.
func (p *Placement) logged() (all []*replica.Replica) {
	p.mu.Lock()
	defer p.mu.Unlock()
	for _, number := range slices.Sorted(maps.Keys(p.numbers)) {
		all = append(all, p.numbers[number])
	}
	return append(all, p.First)
}

// catchUpAll returns when the replicas have applied all that was committed before the call.
func (m *membership) catchUpAll(ctx context.Context, all []source) error {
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

// orCutAgain returns err, unless the cause is that one of the replicas has moved, or was closed with its queue.
func (m *membership) orCutAgain(err error, all []*replica.Replica) error {
	closed := errors.Is(err, engine.ErrClosed) && m.env.Running.Err() == nil && !slices.Equal(all, m.p.logged())
	if closed || errors.Is(err, replica.ErrCutLost) {
		return errCutAgain
	}
	return err
}
