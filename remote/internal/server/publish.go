package server

import (
	"context"
	"crypto/sha256"
	"encoding/binary"
	"errors"
	"sync/atomic"
	"time"

	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/backend"
	"github.com/boursemq/bourse/internal/chans"
	"github.com/boursemq/bourse/internal/codec"
	"github.com/boursemq/bourse/internal/errtext"
	"github.com/boursemq/bourse/internal/model"
	"github.com/boursemq/bourse/internal/wire"
	"github.com/boursemq/bourse/remote/internal/link"
	"github.com/boursemq/bourse/remote/internal/protocol"
)

// publisher is the state of the goroutine that submits the publishes of a session. The first publish starts it.
type publisher struct {
	wake chan struct{} // capacity 1; nil until the goroutine runs

	// queue, unstarted, started and marks are guarded by session.mu.
	queue     []queuedPublish
	unstarted int // publishes that are queued, or that the backend has not taken yet
	started   uint64
	marks     []publishMark

	stuckAt atomic.Uint64 // started + 1 at the time when a wait for the publisher last timed out

	// blocked holds, by lane, the publishes that would block at the memory limit, or at a full queue where too many are waiting already.
	// Each lane has a goroutine of its own, so that handlers can still publish and thus drain the backlog. It is guarded by session.mu.
	blocked map[protocol.Lane][]decodedPublish
}

// submitter is the state of a goroutine that submits publishes. They share one context, which is replaced when it has been cancelled.
type submitter struct {
	ctx             *requestContext
	cancel          func(error)
	claimed, sender uint64      // the last argument and result of senderOf
	stamp           model.Stamp // a local variable would escape through the backend's interface
}

type decodedPublish struct {
	*request
	m     model.Message
	id    model.MessageID
	stamp model.Stamp
	pool  backend.Pool
}

type queuedPublish struct {
	*request
	frame []byte // nil for a transaction
	call  func() // starts the transaction
	pool  backend.Pool
}

// publishMark has a channel that is closed when that many publishes have been started.
type publishMark struct {
	started uint64
	reached chan struct{}
}

func (c *session) queuePublish(id uint64, frame []byte, pool backend.Pool) error {
	c.mu.Lock()
	defer c.mu.Unlock()
	r, err := c.admitLocked(id, publishing, len(frame)+len(pool))
	if r != nil {
		c.queueLocked(queuedPublish{request: r, frame: frame, pool: pool})
	}
	return err
}

func (c *session) queueLocked(q queuedPublish) {
	p := &c.publisher
	if p.wake == nil {
		p.wake = make(chan struct{}, 1)
		c.workers.Go(c.publishAll) // ends with c.calling
	}
	p.queue = append(p.queue, q)
	p.unstarted = p.unstarted + 1
	if len(p.queue) == 1 {
		chans.Notify(p.wake)
	}
}

// keptQueue is the largest capacity of a publisher's queue that is reused. That memory stays allocated while the client is idle.
const keptQueue = 512

func (c *session) publishAll() {
	p, with := &c.publisher, new(submitter)
	for batch := []queuedPublish(nil); ; clear(batch) {
		select {
		case <-p.wake:
		case <-c.calling.Done():
			return
		}
		c.mu.Lock()
		if cap(batch) > keptQueue {
			batch = nil
		}
		batch, p.queue = p.queue, batch
		p.queue = p.queue[:0]
		c.mu.Unlock()
		for _, q := range batch {
			if q.call != nil {
				q.call()
			} else if err := c.publish(with, q); err != nil {
				c.endForViolation(err)
				return
			}
			c.started()
		}
	}
}

func (c *session) publish(with *submitter, q queuedPublish) error {
	d, in := decodedPublish{request: q.request, pool: c.permittedPool(q.pool)}, wire.NewReader(q.frame)
	d.id, d.stamp = protocol.DecodePublish(&in, &d.m)
	if in.Err() != nil {
		return link.Violation("malformed publish")
	}
	err := c.mayPublish(&d.m)
	if err == nil && d.m.HasWithheldBody() {
		err = c.restoreRun(&d.m)
	}
	if err != nil {
		d.Published(model.Acceptance{}, backend.PublishError(&d.m, err))
	} else if !c.queueBlocked(&d, false) && !c.submit(with, &d, false) {
		c.queueBlocked(&d, true)
	}
	return nil
}

// submit hands d to the backend. Unless mayBlock is set, it returns false instead of blocking at a full queue or at the memory limit.
func (c *session) submit(with *submitter, d *decodedPublish, mayBlock bool) bool {
	if with.ctx == nil || with.ctx.Err() != nil {
		with.ctx, with.cancel = newRequestContext(c.calling)
	}
	c.mu.Lock()
	why := d.cancelled
	d.cancel = with.cancel
	c.mu.Unlock()
	if why != nil {
		d.Published(model.Acceptance{}, backend.PublishError(&d.m, why))
		return true
	}
	with.stamp = d.stamp
	if !d.stamp.IsOfRow() { // any client may resend a row; the backend keeps such senders apart from the others
		if with.claimed != d.stamp.Sender || with.sender == 0 {
			with.sender = c.senderOf(d.stamp.Sender)
			with.claimed = d.stamp.Sender
		}
		with.stamp.Sender = with.sender
	}
	id := model.MessageID{Instance: d.id.Instance, Number: d.id.Number, Stamp: &with.stamp}
	pending := c.backend.Relay(with.ctx.of(d.pool), d.m, id, mayBlock, d.request)
	c.mu.Lock()
	d.cancel = nil
	d.pending = pending
	why = d.cancelled
	c.mu.Unlock()
	if why != nil && pending != nil {
		pending.Abandon(why)
	}
	return pending != nil
}

// queueBlocked queues d behind the blocked publishes of its lane. If there are none it returns false, unless first is set, which
// starts a new queue.
func (c *session) queueBlocked(d *decodedPublish, first bool) bool {
	p, to := &c.publisher, protocol.LaneOf(&d.m, d.pool)
	c.mu.Lock()
	defer c.mu.Unlock()
	behind, open := p.blocked[to]
	if !open && !first {
		return false
	}
	if p.blocked == nil {
		p.blocked = map[protocol.Lane][]decodedPublish{}
	}
	p.blocked[to] = append(behind, *d)
	if !open {
		c.workers.Go(func() { c.submitBlocked(to) }) // ends when none is left, with c.calling at the latest
	}
	return true
}

func (c *session) submitBlocked(to protocol.Lane) {
	for with, blocked := new(submitter), c.publisher.blocked; ; {
		c.mu.Lock()
		batch := blocked[to]
		blocked[to] = nil
		if len(batch) == 0 {
			delete(blocked, to)
			c.mu.Unlock()
			return
		}
		c.mu.Unlock()
		for i := range batch {
			c.submit(with, &batch[i], true)
		}
	}
}

// senderOf derives the sender of a stamp from the client's name and the sender that it claims. A client that used another client's sender
// could make the queues drop that client's publishes as duplicates. Message IDs in old data reveal senders.
//
// A client on a Unix socket with all permissions keeps its sender. It may be a relaying server that has derived the sender already, and
// whose own client later resends to this process directly.
func (c *session) senderOf(claimed uint64) uint64 {
	if c.local && c.Authorize == nil {
		return claimed
	}
	sum := sha256.Sum256(append(wire.AppendUint64(nil, claimed), c.who.Name...))
	return binary.LittleEndian.Uint64(sum[:])
}

// started records that the publisher is done with one more publish.
func (c *session) started() {
	p := &c.publisher
	c.mu.Lock()
	defer c.mu.Unlock()
	p.unstarted = p.unstarted - 1
	p.started = p.started + 1
	for len(p.marks) > 0 && p.marks[0].started <= p.started {
		close(p.marks[0].reached)
		p.marks = p.marks[1:]
	}
}

// Published implements backend.Outcome.
func (r *request) Published(accepted model.Acceptance, err error) {
	if errors.Is(err, engine.ErrStorage) && r.s.sendsAway(r.s.local) { // Without an answer the client sends it to the next server.
		r.s.endCutOff()
		return
	}
	if err != nil {
		r.s.mu.Lock()
		why := r.cancelled
		r.s.mu.Unlock()
		if why != nil && errors.Is(err, backend.ErrQueueFull) && !errors.Is(err, why) { // it was abandoned before it began to wait
			err = errtext.Errorf("%w: %w", err, why)
		}
		r.finish(codec.Append(nil, err))
		return
	}
	r.s.published.Add(1)
	if accepted.Duplicate || len(accepted.AddedTo) > 0 {
		r.finish(accepted.AppendTo(codec.Append[error](nil, nil)))
		return
	}
	r.finish(nil)
}

// markLocked returns a channel that is closed when the backend has taken all publishes received so far. If the publisher is stuck, the
// channel is already closed.
func (p *publisher) markLocked() <-chan struct{} {
	if p.unstarted == 0 || p.stuckAt.Load() == p.started+1 {
		return chans.Closed
	}
	m := publishMark{p.started + uint64(p.unstarted), make(chan struct{})}
	if n := len(p.marks); n > 0 && p.marks[n-1].started == m.started {
		return p.marks[n-1].reached
	}
	p.marks = append(p.marks, m)
	return m.reached
}

// await waits until the backend has taken all publishes received so far, or has taken none for the length of the timeout.
func (p *publisher) await(c *session, timeout time.Duration) {
	c.mu.Lock()
	p.stuckAt.Store(0)
	mark := p.markLocked()
	c.mu.Unlock()
	p.awaitMark(c, mark, timeout)
}

func (c *session) confirmsEarly() bool {
	early, ok := c.backend.(backend.EarlyConfirmer)
	return ok && early.ConfirmsEarly()
}

// awaitConfirmed waits briefly for the messages that the backend confirms before it stores them, and reports whether none is left.
func (c *session) awaitConfirmed() bool {
	early, ok := c.backend.(backend.EarlyConfirmer)
	if !ok || !early.ConfirmsEarly() {
		return true
	}
	c.publisher.await(c, finishTimeout)
	c.mu.Lock()
	started := c.publisher.unstarted == 0
	c.mu.Unlock()
	return early.AwaitConfirmed() && started
}

func (p *publisher) awaitMark(c *session, mark <-chan struct{}, timeout time.Duration) {
	for before := ^uint64(0); mark != chans.Closed; {
		c.mu.Lock()
		now := p.started
		c.mu.Unlock()
		if now == before {
			p.stuckAt.Store(now + 1)
			return
		}
		before = now
		if await(mark, timeout) {
			return
		}
	}
}

// requestContext ends with the same error as the client's context, so that the backend returns the errors that it would in the client's
// process.
type requestContext struct{ context.Context }

func newRequestContext(parent context.Context) (*requestContext, func(why error)) {
	ctx, cancel := context.WithCancelCause(parent)
	return &requestContext{ctx}, cancel
}

// of returns the context for the request of a handler or of another caller.
func (c *requestContext) of(pool backend.Pool) context.Context {
	if pool != "" {
		return backend.ForHandler(c, pool)
	}
	return c
}

// Value hides the inner context. Otherwise package context would find it, and cancel derived contexts through it, always with
// context.Canceled.
func (*requestContext) Value(any) any { return nil }

// AfterFunc lets package context watch this context without starting a goroutine for each derived one.
func (c *requestContext) AfterFunc(f func()) (stop func() bool) {
	return context.AfterFunc(c.Context, f)
}

func (c *requestContext) Err() error {
	if c.Context.Err() == nil {
		return nil
	}
	return context.Cause(c.Context)
}
