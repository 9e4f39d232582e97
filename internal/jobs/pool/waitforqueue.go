package pool

import (
	"context"
	"errors"
	"slices"
	"sync/atomic"
	"time"

	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/backend"
	"github.com/boursemq/bourse/internal/chans"
	"github.com/boursemq/bourse/internal/errtext"
	"github.com/boursemq/bourse/internal/model"
)

// With WorkOptions.WaitForQueue the subscriptions of a Work change while it runs. Each of its queues has a follower, which takes the
// queue's share out of the Work when the queue is deleted, and puts a new one in when it is declared. The subscriptions of the other queues
// are not touched, so their handlers continue and a single active consumer stays active.

// attachBackoff is how long a follower waits before it tries again to attach to a queue that exists, but has not taken its consumer.
const attachBackoff = time.Second

// follower keeps a Work subscribed to whichever queue has one name.
type follower struct {
	w     *Work
	queue Weighted
	share atomic.Pointer[share] // nil while it waits
	stuck atomic.Bool           // it waits for attachBackoff
}

// errMissing marks the errors of attaching after which a follower waits.
var errMissing = errors.New("the queue is missing")

// attachIfDeclared is Work.attach for a follower. If the queue is missing, or was replaced meanwhile, the error is errMissing.
func (f *follower) attachIfDeclared(ctx context.Context) (*share, error) {
	w := f.w
	names, err := w.Source.Resolve(ctx, f.queue.Name)
	var s *share
	if err != nil {
		err = errtext.Errorf("subscribe to %.255q: %w", f.queue.Name, err)
	} else {
		s, err = w.attach(ctx, f.queue, names)
	}
	if errors.Is(err, engine.ErrNotFound) || errors.Is(err, engine.ErrQueueGone) {
		return nil, errMissing
	}
	return s, err
}

// run follows the queue until intake ends.
func (f *follower) run() {
	w, name := f.w, f.queue.Name
	if f.share.Load() == nil {
		w.Log.Warn("a Work waits for a queue that is not declared", "queue", name)
	}
	for {
		if s := f.share.Load(); s != nil {
			if _, gone := chans.Await(w.intake, s.gone); !gone {
				return
			}
			w.awaited.Add(name)
			f.share.Store(nil)
			w.Log.Warn("a queue was deleted; its handlers are cancelled, and the Work waits for it to be declared again", "queue", name)
			w.leave(s)
			_ = closeAll(s.subs) // their queue is gone
		}
		err := f.rejoin()
		w.awaited.Remove(name)
		if err != nil {
			if w.intake.Err() == nil && !chans.IsClosed(w.Draining) {
				w.fail(err)
			}
			return
		}
		w.Log.Info("a queue is declared, and the Work that has waited for it begins", "queue", name)
	}
}

// rejoin waits for the queue, and adds it to the Work.
func (f *follower) rejoin() error {
	w := f.w
	for {
		id, err := w.Source.AwaitQueue(w.intake, f.queue.Name, 0)
		var s *share
		if err == nil {
			s, err = f.attachIfDeclared(w.intake)
		}
		switch {
		case err == nil && w.join(s):
			f.share.Store(s)
			return nil
		case err == nil:
			_ = closeAll(s.subs) // nothing has been taken from them
			return w.intake.Err()
		case w.intake.Err() != nil || !errors.Is(err, errMissing) && !w.isTransient(err):
			return err
		}
		f.backOff(id)
	}
}

// backOff waits for attachBackoff, or until another queue has replaced the one with that id. A queue can be listed although it takes no
// consumers, as while it is being deleted, and that deletion may yet be given up.
func (f *follower) backOff(id model.QueueID) {
	w := f.w
	ctx, cancel := context.WithCancel(w.intake)
	defer cancel()
	defer w.Clock.AfterFunc(attachBackoff, cancel)()
	f.stuck.Store(true)
	defer f.stuck.Store(false)
	if id != 0 {
		if _, err := w.Source.AwaitQueue(ctx, f.queue.Name, id); err == nil {
			return
		}
	}
	<-ctx.Done()
}

// caughtUp reports whether the follower has nothing to do until a queue is declared or deleted. A cluster or a server may keep it from
// attaching for any time, and a TestClock does not wait for those.
func (f *follower) caughtUp() bool {
	w := f.w
	if w.Source.Traits().Waits || w.intake.Err() != nil || chans.IsClosed(w.canceled) || f.stuck.Load() {
		return true
	}
	if s := f.share.Load(); s != nil {
		return !chans.IsClosed(s.gone)
	}
	_, err := w.Source.AwaitQueue(chans.Ended, f.queue.Name, 0)
	return err != nil
}

// isTransient reports whether an attempt to subscribe may succeed when it is repeated.
func (ws *Workers) isTransient(err error) bool {
	return errors.Is(err, backend.ErrSessionLost) || errors.Is(err, engine.ErrUnknownOutcome) || errors.Is(err, engine.ErrDiskFull) ||
		errors.Is(err, backend.ErrStandby) || ws.Source.Traits().Resumes && errors.Is(err, engine.ErrNotLeader)
}

// fail ends the Work with an error that no subscription has.
func (w *Work) fail(err error) {
	w.mu.Lock()
	if w.lost == nil {
		w.lost = err
		w.interrupted = len(w.running) > 0
	}
	w.mu.Unlock()
	w.cancelHandlers(err)
}

// survives reports whether the Work outlives the end of sub with err. If so, it cancels the handlers of sub's queue, and wakes the
// follower. It takes only Work.mu, so a Listener may call it.
func (w *Work) survives(sub *subscription, err error) bool {
	s := sub.share
	if !w.WaitForQueue || !errors.Is(err, engine.ErrQueueGone) && !sub.isGone() {
		return false
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	if !chans.IsClosed(s.gone) {
		close(s.gone)
		for _, h := range w.running {
			if h.unacked.sub.share == s {
				h.end(err)
			}
		}
	}
	return true
}

// isGone reports whether the queue of sub was deleted under a Work that waits for it.
func (sub *subscription) isGone() bool { return sub.w.WaitForQueue && chans.IsClosed(sub.share.gone) }

// join adds the subscriptions of s to the running Work. It returns false if intake has ended, since run may have stopped the others.
func (w *Work) join(s *share) bool {
	w.mu.Lock()
	open := w.intake.Err() == nil
	if open {
		w.subs = slices.Concat(w.subs, s.subs)
	}
	w.mu.Unlock()
	switch {
	case !open:
	case w.pool != nil:
		w.pool.join(s)
	default:
		w.turns.join(s)
	}
	return open
}

// leave takes the subscriptions of s, whose queue is gone, out of the Work. It may be called more than once.
func (w *Work) leave(s *share) {
	if w.pool != nil {
		w.pool.leave(s)
	} else {
		w.turns.leave(s)
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	w.subs = slices.DeleteFunc(slices.Clone(w.subs), s.has)
}

func (p *pool) join(s *share) {
	p.mu.Lock()
	p.shares.add(s)
	p.subs += len(s.subs)
	for _, sub := range s.subs {
		p.adoptLocked(sub.allCredits[0])
	}
	p.refreshLocked()
	p.mu.Unlock()
	p.step()
}

func (p *pool) leave(s *share) {
	p.mu.Lock()
	defer p.wake()
	defer p.mu.Unlock()
	if !p.shares.remove(s) {
		return
	}
	p.subs -= len(s.subs)
	for _, sub := range s.subs {
		for _, c := range sub.credits {
			c.dropClaimsLocked()
			if p.ahead != nil {
				p.ahead.waiting -= len(c.ahead.waiting)
				c.ahead.waiting = nil
			}
		}
	}
	p.credits = slices.DeleteFunc(p.credits, func(c *credit) bool { return s.has(c.sub) })
	p.refreshLocked()
}

// refreshLocked lets the credits adapt to the number of subscriptions.
func (p *pool) refreshLocked() {
	for _, c := range p.credits {
		c.refreshLocked()
	}
}

func (t *turns) join(s *share) {
	t.mu.Lock()
	defer t.signal.Wake()
	defer t.mu.Unlock()
	t.shares.add(s)
	t.starting = append(t.starting, s.subs...)
	slices.SortFunc(t.starting, byQueueID)
}

func (t *turns) leave(s *share) {
	t.mu.Lock()
	defer t.signal.Wake()
	defer t.mu.Unlock()
	t.shares.remove(s)
	t.starting = slices.DeleteFunc(t.starting, s.has)
}
