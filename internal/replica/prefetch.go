package replica

import (
	"context"
	"errors"
	"math/bits"
	"sync"

	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/backend"
	"github.com/boursemq/bourse/internal/invariant"
	"github.com/boursemq/bourse/internal/machine"
)

// prefetches orders the changes of a consumer's prefetch. The zero value is ready for use.
type prefetches struct {
	sending invariant.Mutex // held while a prefetch is proposed; guards closed
	closed  bool

	mu   sync.Mutex // guards open and its prefetch; leaf lock
	open *crediting // proposed and not written yet; nil: none
}

// close makes SetPrefetch do nothing from now on.
func (c *prefetches) close() {
	c.sending.Lock()
	defer c.sending.Unlock()
	c.closed = true
}

// SetPrefetch implements backend.Regulator.
func (s *Consumer) SetPrefetch(ctx context.Context, overlay bool, n int32, resend bool) {
	s = s.of(overlay)
	c := &s.prefetches
	c.sending.Lock()
	defer c.sending.Unlock()
	if c.closed || !resend && c.amend(n) {
		return
	}
	if s.Err() != nil || s.env.Mode.Lifetime(s.id).Err() != nil {
		return // an attach would bring the consumer back
	}
	p := &crediting{sub: s, prefetch: n, patience: ctx}
	if s.Replica.Local != nil {
		c.mu.Lock()
		c.open = p
		c.mu.Unlock()
	}
	if err := s.Replica.Log.Propose(p); err != nil {
		p.shut()
		p.Done(engine.Answer{}, err)
	}
	s.acks.fence()
}

// amend changes the prefetch of a proposal that is not written yet, if it takes as many bytes.
func (c *prefetches) amend(n int32) bool {
	size := func(n int32) int { return (bits.Len32(uint32(n)|1) + 6) / 7 }
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.open == nil || size(c.open.prefetch) != size(n) {
		return false
	}
	c.open.prefetch = n
	return true
}

// crediting is the proposal of a prefetch. The local log writes it with the last value that it was given, so all handlers
// that finish during one write share it, as their acks share an ackRecord.
type crediting struct {
	consuming
	sub      *Consumer
	patience context.Context
	prefetch int32
	at       machine.Instant
}

// AppendTo implements Proposal.
func (p *crediting) AppendTo(dst []byte) []byte {
	p.at = p.sub.env.Now()
	return p.encode(dst)
}

func (p *crediting) encode(dst []byte) []byte {
	return machine.Attach{Queue: p.sub.queue.ID, Consumer: p.sub.id, Prefetch: p.prefetch}.AppendTo(dst, p.at)
}

// Seal implements storage.Sealer.
func (p *crediting) Seal(data []byte) {
	p.shut()
	p.encode(data[:0])
}

func (p *crediting) shut() {
	c := &p.sub.prefetches
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.open == p {
		c.open = nil
	}
}

// Patience implements storage.Impatient.
func (p *crediting) Patience() context.Context { return p.sub.env.Guard.Shield(p.patience) }

// Done implements Proposal.
func (p *crediting) Done(_ engine.Answer, err error) {
	switch {
	case err == nil:
		p.sub.notify(backend.Answered)
	case !errors.Is(err, engine.ErrClosed):
		p.sub.notify(backend.PrefetchUnknown)
	}
}

// StandAside implements backend.Regulator.
func (s *Consumer) StandAside(aside bool) error {
	if aside {
		s.aside.Store(true)
		s.rebalance()
		return s.awaitPrefetch(0)
	}
	if !s.halted.Load() && s.Err() == nil {
		if err := s.awaitPrefetch(s.prefetch); err != nil {
			return err
		}
	}
	s.aside.Store(false)
	s.rebalance()
	if s.halted.Load() && s.Err() == nil { // its pause may have come before that prefetch
		s.shut()
	}
	return nil
}

// awaitPrefetch sets the prefetch and waits for the answer.
func (s *Consumer) awaitPrefetch(n int32) error {
	_, err := s.Replica.Call(s.env.Mode.Lifetime(s.id), Lazily, machine.Attach{Queue: s.queue.ID, Consumer: s.id, Prefetch: n}.AppendTo)
	return err
}
