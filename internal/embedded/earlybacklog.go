package embedded

import (
	"cmp"
	"context"
	"errors"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/chans"
	"github.com/boursemq/bourse/internal/clock"
	"github.com/boursemq/bourse/internal/embedded/commandlog"
	"github.com/boursemq/bourse/internal/embedded/replica"
	"github.com/boursemq/bourse/internal/errtext"
	"github.com/boursemq/bourse/internal/model"
)

const (
	briefWait       = 500 * time.Millisecond // for calls that answer without a quorum; a healthy group needs one commit
	closeWait       = 4 * time.Second        // longer than the DeleteIf of a dead node can hold up a message
	leaderlessCheck = 50 * time.Millisecond  // how often those waits look whether a group has lost its leader
)

// earlyBacklog has the messages that are confirmed early and not applied yet, see earlyconfirm.go. It knows them by the names of their
// queues, so a call waits only for its own queues, and also for messages on their way to an earlier queue of that name.
type earlyBacklog struct {
	broker   *Broker
	realTime *clock.Keeper // the waits are for the network, and must end even if the broker's clock stands still
	busy     atomic.Bool   // cohorts is not empty; stored under mu
	hurried  atomic.Bool   // the context of Shutdown has ended

	mu          sync.Mutex // guards below, and all cohorts and shares; leaf lock
	cohorts     map[string][]*cohort
	stopping    bool                  // nothing is confirmed early any more
	confirmed   int                   // messages that have their confirm and no outcome
	lostAtClose int                   // confirmed messages that have failed since stopping was set
	inDoubt     map[model.QueueID]int // those that a stalled log has given up before; it may still commit them
	toResend    []*earlyPublish
	resending   chan struct{} // closed when resendAll returns; nil if it is not running
}

// cohort is the messages that went to one queue between two waits for it. No message joins a cohort that is waited for, so a stream of
// later messages prolongs no wait.
type cohort struct {
	name  string
	queue model.QueueID
	left  int
	named bool          // a message has addressed the queue by its name, and so may go to its successor
	done  chan struct{} // created by the first wait; closed when left is 0
}

// share is the part of a message that goes to one queue.
type share struct {
	queue  model.QueueID
	cohort *cohort // nil once the queue has answered
}

func (l *earlyBacklog) init(b *Broker) {
	l.broker = b
	l.realTime = clock.New(nil, nil)
	l.cohorts = map[string][]*cohort{}
	l.inDoubt = map[model.QueueID]int{}
}

// add enters a message before it is proposed. The topology may no longer know a target, so a name comes from the message where it can.
func (l *earlyBacklog) add(e *earlyPublish) {
	m, t := &e.pub.message, l.broker.Routes.Load()
	e.shares = make([]share, len(e.pub.targets))
	l.mu.Lock()
	defer l.mu.Unlock()
	for i, id := range e.pub.targets {
		name := m.RoutingKey
		if !namesOneQueue(m) {
			name = t.NameOf(id)
		}
		all := l.cohorts[name]
		if n := len(all); n == 0 || all[n-1].done != nil || all[n-1].queue != id {
			all = append(all, &cohort{name: name, queue: id})
			l.cohorts[name] = all
		}
		c := all[len(all)-1]
		c.left++
		c.named = c.named || namesOneQueue(m)
		e.shares[i] = share{queue: id, cohort: c}
	}
	l.busy.Store(true)
}

// confirm counts a message that is about to be confirmed. It returns false if the broker has begun to stop.
func (l *earlyBacklog) confirm() bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	if !l.stopping {
		l.confirmed++
	}
	return !l.stopping
}

// removeFrom ends the waits for a message at some of its queues.
func (l *earlyBacklog) removeFrom(e *earlyPublish, targets []model.QueueID) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, id := range targets {
		i, found := slices.BinarySearchFunc(e.shares, id, func(s share, id model.QueueID) int { return cmp.Compare(s.queue, id) })
		if found {
			l.leaveLocked(&e.shares[i])
		}
	}
}

// remove ends all waits for a message.
func (l *earlyBacklog) remove(e *earlyPublish) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.removeLocked(e)
}

func (l *earlyBacklog) removeLocked(e *earlyPublish) {
	for i := range e.shares {
		l.leaveLocked(&e.shares[i])
	}
}

func (l *earlyBacklog) leaveLocked(s *share) {
	c := s.cohort
	if c == nil {
		return
	}
	s.cohort = nil
	c.left--
	if c.left > 0 {
		return
	}
	if c.done != nil {
		close(c.done)
	}
	l.cohorts[c.name] = slices.DeleteFunc(l.cohorts[c.name], func(other *cohort) bool { return other == c })
	if len(l.cohorts[c.name]) == 0 {
		delete(l.cohorts, c.name)
		l.busy.Store(len(l.cohorts) > 0)
	}
}

// finish records the outcome of a confirmed message. A failure is counted in Meters.Failed already.
func (l *earlyBacklog) finish(e *earlyPublish, err error) {
	queue := cmp.Or(e.failedAt, e.pub.targets[0])
	if err != nil {
		m := &e.pub.message
		l.broker.deadLetters.failedAfterConfirm(cmp.Or(l.broker.QueueName(queue), m.RoutingKey), cmp.Or(m.ID, e.pub.id.String()), err)
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	l.confirmed--
	switch {
	case err == nil:
		for _, id := range e.pub.targets {
			delete(l.inDoubt, id) // its log has committed all that came before
		}
	case errors.Is(err, engine.ErrQueueGone):
	case l.stopping:
		l.lostAtClose++
	case errors.Is(err, engine.ErrUnknownOutcome):
		l.inDoubt[queue]++
	}
	l.removeLocked(e)
}

// resendLater queues a message whose queue may have a successor. One goroutine sends all of them, in the order of their answers.
func (l *earlyBacklog) resendLater(e *earlyPublish) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.toResend = append(l.toResend, e)
	if l.resending == nil {
		l.resending = make(chan struct{})
		go l.resendAll() // ends when none is left, which is soon after Env.Running has ended; closeErr waits for it
	}
}

func (l *earlyBacklog) resendAll() {
	for batch := l.takeResends(); len(batch) > 0; batch = l.takeResends() {
		err := l.broker.Replicas.AwaitCurrent(l.broker.Running)
		for _, e := range batch {
			if err == nil {
				e.resend()
			} else {
				e.pub.finish(cmp.Or(l.broker.CheckOpen(), err))
			}
		}
	}
}

func (l *earlyBacklog) takeResends() []*earlyPublish {
	l.mu.Lock()
	defer l.mu.Unlock()
	batch := l.toResend
	l.toResend = nil
	if len(batch) == 0 {
		close(l.resending)
		l.resending = nil
	}
	return batch
}

// seal returns the chosen cohorts of the named queues, and closes them to further messages.
func (l *earlyBacklog) seal(chosen func(*cohort) bool, names ...string) (sealed []*cohort) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, name := range names {
		for _, c := range l.cohorts[name] {
			if !chosen(c) {
				continue
			}
			if c.done == nil {
				c.done = make(chan struct{})
			}
			sealed = append(sealed, c)
		}
	}
	return sealed
}

func anyCohort(*cohort) bool { return true }

// names returns the names of the queues in the backlog.
func (l *earlyBacklog) names() []string {
	l.mu.Lock()
	defer l.mu.Unlock()
	return slices.Collect(maps.Keys(l.cohorts))
}

// replicated is names for a call that concerns all queues. It leaves out the local ones, whose owner may be absent.
func (l *earlyBacklog) replicated() []string {
	t := l.broker.Routes.Load()
	return slices.DeleteFunc(l.names(), func(name string) bool {
		def, ok := t.Queue(name)
		return ok && t.IsLocal(def.ID)
	})
}

// await returns when the named queues have answered for all messages that this node has confirmed so far.
func (l *earlyBacklog) await(ctx context.Context, names ...string) error {
	if !l.busy.Load() {
		return nil
	}
	return l.awaitCohorts(ctx, l.seal(anyCohort, names...))
}

// awaitUnlessStalled is await for a caller that serves other queues too, and deals with a stalled group by itself.
func (l *earlyBacklog) awaitUnlessStalled(ctx context.Context, r *replica.Replica, name string) error {
	if !l.busy.Load() {
		return nil
	}
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	r.Log.CancelWhenStalled(ctx, cancel)
	if err := l.await(ctx, name); !errors.Is(context.Cause(ctx), commandlog.ErrStalled) {
		return err
	}
	return nil
}

// awaitDeclared is await for the queues among ds.
func (l *earlyBacklog) awaitDeclared(ctx context.Context, ds []model.Declaration) error {
	for _, d := range ds {
		if q, ok := d.(model.Settings); ok {
			if err := l.await(ctx, q.Name); err != nil {
				return err
			}
		}
	}
	return nil
}

// predecessors returns what a publish to targets must wait for, or it would overtake messages that are still to be sent to those queues.
func (l *earlyBacklog) predecessors(targets []model.QueueID) (sealed []*cohort) {
	if !l.busy.Load() {
		return nil
	}
	t := l.broker.Routes.Load()
	for _, id := range targets {
		if def, ok := t.QueueByID(id); ok {
			sealed = append(sealed, l.seal(func(c *cohort) bool { return c.named && c.queue < id }, def.DeclaredName())...)
		}
	}
	return sealed
}

func (l *earlyBacklog) awaitCohorts(ctx context.Context, sealed []*cohort) error {
	for _, c := range sealed {
		if err := l.awaitCohort(l.broker.Guard.Shield(ctx), c); err != nil {
			return err
		}
	}
	return nil
}

func (l *earlyBacklog) awaitCohort(ctx context.Context, c *cohort) error {
	b := l.broker
	for {
		changed := b.topologyChanges.next()
		// If another node has given the queue a limit with Block, the messages may be waiting for the very Get or Purge that waits here.
		// It is then enough that the queue has seen them.
		def, _ := b.Routes.Load().QueueByID(c.queue)
		if r := b.Replicas.Of(c.queue); r != nil && def.Limited() && def.Overflow == model.Block {
			return r.Flush(ctx)
		}
		select {
		case <-c.done:
			return nil
		case <-changed:
		case <-b.Running.Done():
			return b.Closed()
		case <-ctx.Done():
			return errtext.Errorf("%w: transient messages for queue %q are not stored yet: %w", engine.ErrNoQuorum, c.name, ctx.Err())
		}
	}
}

// awaitBriefly is await for a call that must answer without a quorum. It returns the names for which it has given up.
func (l *earlyBacklog) awaitBriefly(limit time.Duration, names ...string) (late []string) {
	if !l.busy.Load() {
		return nil
	}
	end := l.realTime.Own() + model.Instant(limit)
	for _, c := range l.seal(anyCohort, names...) {
		for waiting := true; waiting; {
			r := l.broker.Replicas.Of(c.queue)
			if l.realTime.Own() >= end || l.hurried.Load() || r != nil && l.broker.Replicas.Leaderless(r) {
				late = append(late, c.name)
				break
			}
			check, cancel := context.WithCancel(context.Background())
			stop := l.realTime.AfterFunc(leaderlessCheck, cancel)
			_, done := chans.Await(check, c.done)
			stop()
			cancel()
			waiting = !done
		}
	}
	return late
}

// ConfirmsEarly implements backend.EarlyConfirmer.
func (b *Broker) ConfirmsEarly() bool { return b.FastTransient }

// AwaitConfirmed implements backend.EarlyConfirmer.
func (b *Broker) AwaitConfirmed() (all bool) {
	return len(b.early.awaitBriefly(briefWait, b.early.names()...)) == 0
}

// stop ends the early confirms.
func (l *earlyBacklog) stop() {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.stopping = true
}

// drain is called before the logs close. They would commit the messages by themselves, but not those that must be proposed once more.
func (l *earlyBacklog) drain() {
	l.stop()
	l.awaitBriefly(briefWait, l.names()...)
	l.awaitBriefly(closeWait, l.replicated()...)
}

// closeErr is called when the logs are closed. It reports the confirmed messages that they may not have stored.
func (l *earlyBacklog) closeErr() error {
	l.mu.Lock()
	resending := l.resending
	l.mu.Unlock()
	if resending != nil {
		<-resending
	}
	l.mu.Lock()
	lost, inDoubt := l.lostAtClose+l.confirmed, maps.Clone(l.inDoubt)
	l.mu.Unlock()
	for queue, count := range inDoubt {
		if l.broker.Replicas.GaveUp(queue) {
			lost += count
		}
	}
	if lost == 0 {
		return nil
	}
	return errtext.Errorf("%w: %w: transient messages are confirmed, but may not be stored (%d); publish without Transient what must "+
		"not be lost", engine.ErrUnknownOutcome, engine.ErrNoQuorum, lost)
}
