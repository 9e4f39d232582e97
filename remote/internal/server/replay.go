package server

import (
	"context"
	"errors"
	"sync"

	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/backend"
	"github.com/boursemq/bourse/internal/errtext"
	"github.com/boursemq/bourse/internal/outbound"
	"github.com/boursemq/bourse/remote/internal/protocol"
)

func (c *session) replay(ctx context.Context, a protocol.Replaying) ([]backend.ReplayOutcome, error) {
	if len(a.Moves) > protocol.MaxMoves {
		return nil, engine.Invalid("Moves", "has %d, the limit is %d", len(a.Moves), protocol.MaxMoves)
	}
	ctx = outbound.WithAccount(ctx, nil) // the answer has no bodies
	outcomes := make([]backend.ReplayOutcome, len(a.Moves))
	var moves []backend.Revision
	var places []int
	peeks := c.peekAll(ctx, a.Moves)
	mayReturnTo := memoize(func(queue string) error { return c.may(Access{Action: Publish, Queue: queue}) })
	for i, l := range a.Moves {
		m, err := peeks[i].message, peeks[i].err
		switch {
		case errors.Is(err, engine.ErrNotFound), err == nil && m.Err == nil && len(m.Deaths) == 0:
			outcomes[i].Skipped = true
		case err != nil:
			return outcomes, err
		case m.Err != nil:
			outcomes[i].Failure = errtext.Errorf("message %d: %w", m.Position.Number(), m.Err)
		default:
			outcomes[i].Failure = mayReturnTo(m.Deaths[0].Queue)
			if outcomes[i].Failure == nil {
				moves = append(moves, revisionOf(l, &m))
				places = append(places, i)
			}
		}
	}
	done, err := c.backend.Replay(ctx, moves)
	for i, outcome := range done {
		outcomes[places[i]] = outcome
	}
	return outcomes, err
}

// peekAll is session.peek for the messages of one call. In a cluster each Peek waits for a quorum, so they run at once and share that
// round trip. The permissions are checked on the caller's goroutine.
func (c *session) peekAll(ctx context.Context, locators []backend.Locator) []peeked {
	all := make([]peeked, len(locators))
	var reading sync.WaitGroup
	for i, l := range locators {
		p := &all[i]
		p.err = c.mayLocate(ctx, l)
		if p.err == nil {
			reading.Go(func() { p.message, p.err = c.backend.Peek(ctx, l) }) // ends with ctx at the latest
		}
	}
	reading.Wait()
	done := &peeked{Backend: c.backend}
	visible := c.visibleIn(done)
	for i, l := range locators {
		done.message = all[i].message
		done.err = all[i].err
		all[i].message, all[i].err = visible.Peek(ctx, l)
	}
	return all
}

// peeked is the result of a Peek. As a backend it repeats that result, so that session.visibleIn can check it.
type peeked struct {
	backend.Backend
	message backend.Browsed
	err     error
}

func (p *peeked) Peek(context.Context, backend.Locator) (backend.Browsed, error) {
	return p.message, p.err
}
