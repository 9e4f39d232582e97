package server

import (
	"context"
	"errors"
	"sync"

	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/backend"
	"github.com/boursemq/bourse/internal/errtext"
	"github.com/boursemq/bourse/internal/model"
	"github.com/boursemq/bourse/internal/outbound"
	"github.com/boursemq/bourse/remote/internal/protocol"
)

// A replay is fast if many moves share their commits, but their messages are in memory meanwhile. So it reads replayReadSize messages at
// a time, and moves what it has read when that exceeds replayBytes.
const (
	replayReadSize = 64
	replayBytes    = 4 << 20
)

func (c *session) replay(ctx context.Context, a protocol.Replaying) ([]backend.ReplayOutcome, error) {
	if len(a.Moves) > protocol.MaxMoves {
		return nil, engine.Invalid("Moves", "has %d, the limit is %d", len(a.Moves), protocol.MaxMoves)
	}
	ctx = outbound.WithAccount(ctx, nil) // the answer has no bodies
	outcomes := make([]backend.ReplayOutcome, len(a.Moves))
	for done := 0; done < len(a.Moves); {
		n, err := c.replayFirst(ctx, a.Moves[done:], outcomes[done:])
		if err != nil {
			return outcomes, err
		}
		done += n
	}
	return outcomes, nil
}

// replayFirst replays the first n messages, and sets their outcomes.
func (c *session) replayFirst(ctx context.Context, locators []backend.Locator, outcomes []backend.ReplayOutcome) (n int, _ error) {
	var moves []backend.Revision
	var places []int
	caughtUp := map[peekedQueue]bool{}
	mayReturnTo := memoize(func(queue string) error { return c.may(Access{Action: Publish, Queue: queue}) })
	for bytes := int64(0); n < len(locators) && bytes < replayBytes; {
		for _, p := range c.peekAll(ctx, locators[n:min(n+replayReadSize, len(locators))], caughtUp) {
			switch m, err := &p.message, p.err; {
			case errors.Is(err, engine.ErrNotFound), err == nil && m.Err == nil && len(m.Deaths) == 0:
				outcomes[n].Skipped = true
			case err != nil:
				return n, err
			case m.Err != nil:
				outcomes[n].Failure = errtext.Errorf("message %d: %w", m.Position.Number(), m.Err)
			default:
				outcomes[n].Failure = mayReturnTo(m.Deaths[0].Queue)
				if outcomes[n].Failure == nil {
					moves = append(moves, revisionOf(locators[n], m))
					places = append(places, n)
					bytes += int64(m.Entry.Size)
				}
			}
			n++
		}
	}
	done, err := c.backend.Replay(ctx, moves)
	for i, outcome := range done {
		outcomes[places[i]] = outcome
	}
	return n, err
}

// peekAll is session.peek for several messages. In a cluster a Peek waits for a quorum, which only the first in each queue has to
// do; caughtUp has the queues that have had theirs. The others run at once, since they may have to ask another node. The permissions are
// checked on the caller's goroutine.
func (c *session) peekAll(ctx context.Context, locators []backend.Locator, caughtUp map[peekedQueue]bool) []peeked {
	all := make([]peeked, len(locators))
	var reading sync.WaitGroup
	later := backend.CaughtUp(ctx)
	for i, l := range locators {
		p := &all[i]
		p.err = c.mayLocate(ctx, l)
		switch queue := (peekedQueue{l.Queue, l.QueueID}); {
		case p.err != nil:
		case caughtUp[queue]:
			reading.Go(func() { p.message, p.err = c.backend.Peek(later, l) }) // ends with ctx at the latest
		default:
			p.message, p.err = c.backend.Peek(ctx, l)
			caughtUp[queue] = true // after an error other than ErrNotFound the replay ends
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

type peekedQueue struct {
	name string
	id   model.QueueID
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
