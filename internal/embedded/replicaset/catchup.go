package replicaset

import (
	"cmp"
	"context"

	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/backend"
	"github.com/boursemq/bourse/internal/errtext"
)

// MayLag reports whether this node's topology can be older than that of other nodes.
func (p *Placement) MayLag() bool { return p.follower != nil }

// Behind reports whether the topology may be far out of date, because this node has just started or was partitioned.
func (p *Placement) Behind() bool {
	return p.follower != nil && (p.Mode.unsure() || p.outdated.Load() || p.follower.Behind())
}

// Current returns when the broker routes by a topology with everything that was declared before the call. Until then no caller may be told
// that something does not exist.
func (p *Placement) Current(ctx context.Context) error {
	if p.follower == nil {
		return nil
	}
	return p.Mode.UnlessDiskFull(p.env.Guard.Shield(ctx), p.catchUp) // the log waits for ctx on goroutines of its own
}

func (p *Placement) catchUp(ctx context.Context) error {
	if err := p.Mode.AwaitReady(ctx); err != nil {
		return err
	}
	if err := p.follower.CatchUp(ctx); err != nil {
		return err
	}
	switch {
	case p.Settled(ctx) == nil:
		return nil
	case ctx.Err() == nil:
		return engine.ErrClosed
	}
	return errtext.Errorf("%w: %w", engine.ErrNoQuorum, ctx.Err())
}

// Settled waits until the broker routes by the topology that the first replica has now.
func (p *Placement) Settled(ctx context.Context) error {
	if !p.Separate {
		return nil
	}
	p.mu.Lock()
	want := p.generation
	for p.routed < want && !p.ended {
		moved := p.moved
		p.mu.Unlock()
		select {
		case <-moved:
		case <-ctx.Done():
			return errtext.Errorf("%w: %w", engine.ErrUnknownOutcome, ctx.Err())
		}
		p.mu.Lock()
	}
	defer p.mu.Unlock()
	if p.routed < want {
		return backend.HalfDone(engine.ErrClosed)
	}
	return nil
}

// requireNewest makes Behind true until the broker routes by the topology that the first replica has now. It is for changes that no call
// has waited for.
func (p *Placement) requireNewest() {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.required = p.generation
	p.outdated.Store(p.routed < p.required)
}

func (m *membership) unsure() bool { return m.Joining() || m.leaseExpired() }

func (m *membership) Ascertain(look func() error) error {
	if err := look(); err == nil {
		return err
	}
	ctx, end := m.withTimeout(m.trustPeriod())
	defer end()
	if m.p.Current(ctx) != nil {
		return cmp.Or(m.env.CheckOpen(), engine.ErrNoQuorum)
	}
	return look()
}
