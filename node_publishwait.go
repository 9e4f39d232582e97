package bourse

import (
	"context"
	"errors"
	"sync"

	"github.com/boursemq/bourse/internal/chans"
	"github.com/boursemq/bourse/internal/machine"
)

// waiting is the publisher of Publish: a Confirm that is used again.
type waiting struct {
	outcome chan error      // capacity 2: one from published, and errUnwatched; never closed
	watched <-chan struct{} // of the context for which errUnwatched will come; nil: none
	last    <-chan struct{} // of the context of the last calls,
	calls   uint            // and how many these were
	pub     publication
}

func (w *waiting) published(_ *publication, err error) { w.outcome <- err }

// wait is await for the outcome.
func (w *waiting) wait(ctx context.Context, b *node) (known bool, err error) {
	done := ctx.Done()
	if w.last != done {
		w.last, w.calls = done, 0
	}
	if w.calls++; w.calls%watchEvery == 0 && w.watched == nil && done != nil && b.inFlight.Loaded().Count() >= watchFrom {
		b.watch.add(w, done)
	}
	for {
		if done == nil || done == w.watched {
			err, known = <-w.outcome, true
		} else {
			err, known = chans.Await(ctx, w.outcome)
		}
		if !errors.Is(err, errUnwatched) {
			return known, err
		}
		w.watched = nil
	}
}

// result waits for the outcome of m, which was submitted. w must not be used afterwards.
func (w *waiting) result(ctx context.Context, m *machine.Message) error {
	b := w.pub.b
	known, err := w.wait(ctx, b)
	if !known {
		// w does not return to the pool, because its outcome is still to come.
		w.pub.abandon(ctx.Err())
		for len(w.outcome) > 0 {
			if err = <-w.outcome; !errors.Is(err, errUnwatched) {
				return err
			}
		}
		return unknownOutcome(ctx, m)
	}
	b.waitings.Put(w)
	return err
}

// Publish implements backend.Proposer.
func (b *node) Publish(ctx context.Context, m machine.Message) (made machine.MessageID, err error) {
	var t ticket
	if b.convoys.takes(b, &m) {
		t = b.takeSeat(ctx, &m)
	}
	if t.convoy == nil {
		return b.publishAlone(ctx, &m)
	}
	made = b.messageID(t.made)
	if t.role == sleeps { // here and no deeper: each frame costs a cache miss when the caller is woken
		if t.convoy.woken.Wait(); t.convoy.allStored() {
			return made, nil
		}
	}
	return made, t.await(ctx, &m)
}

func (b *node) publishAlone(ctx context.Context, m *machine.Message) (made machine.MessageID, err error) {
	w := b.newWaiting(m)
	p := &w.pub
	if err := p.start(ctx, nil); err != nil {
		p.message = machine.Message{}
		b.waitings.Put(w)
		return made, err
	}
	made = p.id()
	p.submit()
	return made, w.result(ctx, m)
}

func (b *node) newWaiting(m *machine.Message) *waiting {
	w, ok := b.waitings.Get().(*waiting)
	if !ok {
		w = &waiting{outcome: make(chan error, 2)}
	}
	w.pub.b, w.pub.owner, w.pub.message = b, w, *m
	return w
}

func unknownOutcome(ctx context.Context, m *machine.Message) error {
	return errorf("publish to %.255q: %w: %w", m.Exchange, ErrUnknownOutcome, ctx.Err())
}

// contextWatch waits for the end of a context that many callers of Publish share, in their place. If each did that itself, all would take
// the lock of its channel twice for each message.
type contextWatch struct {
	mu      sync.Mutex      // guards below; leaf lock
	done    <-chan struct{} // of the context; nil: none is watched
	quit    chan struct{}   // closed when the watch of that context ends
	all     []*waiting
	asked   int // calls of add since it began
	closed  bool
	running sync.WaitGroup
}

// add watches done for w, unless another context is watched.
func (c *contextWatch) add(w *waiting, done <-chan struct{}) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.asked++; c.asked > watchAsked {
		c.endLocked()
	}
	if c.done == nil && !c.closed {
		quit := make(chan struct{})
		c.done, c.quit = done, quit
		c.running.Go(func() { // ends with the context or the watch; close waits for it
			select {
			case <-done:
			case <-quit:
			}
			c.mu.Lock()
			defer c.mu.Unlock()
			if c.quit == quit {
				c.endLocked()
			}
		})
	}
	if c.done == done {
		c.all, w.watched = append(c.all, w), done
	}
}

func (c *contextWatch) endLocked() {
	if c.done != nil {
		close(c.quit)
	}
	for _, w := range c.all {
		w.outcome <- errUnwatched
	}
	c.done, c.quit, c.all, c.asked = nil, nil, nil, 0
}

func (c *contextWatch) close() {
	c.mu.Lock()
	c.closed = true
	c.endLocked()
	c.mu.Unlock()
	c.running.Wait()
}

const (
	watchFrom  = 32   // unconfirmed publishes; with fewer a context is not worth watching
	watchEvery = 4    // calls in a row with one context, after which a waiting asks for it
	watchAsked = 8192 // then a watch begins anew: that frees what the pool has dropped, and gives other contexts a turn
)

// errUnwatched tells a waiting to look at its context itself. It is sent once for each time that add has taken it.
var errUnwatched = errors.New("the context is not watched any more")
