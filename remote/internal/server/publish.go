package server

import (
	"context"
	"crypto/sha256"
	"encoding/binary"
	"sync/atomic"
	"time"

	"github.com/boursemq/bourse/internal/backend"
	"github.com/boursemq/bourse/internal/chans"
	"github.com/boursemq/bourse/internal/machine"
	"github.com/boursemq/bourse/internal/wire"
	"github.com/boursemq/bourse/remote/internal/link"
	"github.com/boursemq/bourse/remote/internal/protocol"
)

// publisher is the state of the goroutine that submits the publishes of a session. The first publish starts it.
type publisher struct {
	wake chan struct{} // capacity 1; nil until the goroutine runs

	queue     []queuedPublish // guarded by session.mu, like the next three
	unstarted int             // publishes that are queued, or that the backend has not taken yet
	started   uint64
	marks     []publishMark

	stuckAt atomic.Uint64 // started plus 1, when a wait for the publisher last timed out

	// Owned by the goroutine. All publishes share one context, which is replaced when it has been cancelled.
	ctx             *requestContext
	cancel          func(error)
	claimed, sender uint64 // the last result of senderOf
}

type queuedPublish struct {
	*request
	frame []byte // nil for a transaction
	call  func() // starts the transaction
}

// publishMark is closed when that many publishes have been started.
type publishMark struct {
	started uint64
	reached chan struct{}
}

func (c *session) queuePublish(id uint64, frame []byte) error {
	c.mu.Lock()
	defer c.mu.Unlock()
	r, err := c.admitLocked(id, publishing, len(frame))
	if r != nil {
		c.queueLocked(queuedPublish{request: r, frame: frame})
	}
	return err
}

func (c *session) queueLocked(q queuedPublish) {
	p := &c.publisher
	if p.wake == nil {
		p.wake = make(chan struct{}, 1)
		c.workers.Go(c.publishAll) // ends with c.calling
	}
	if p.queue, p.unstarted = append(p.queue, q), p.unstarted+1; len(p.queue) == 1 {
		chans.Notify(p.wake)
	}
}

func (c *session) publishAll() {
	p := &c.publisher
	for {
		select {
		case <-p.wake:
		case <-c.calling.Done():
			return
		}
		c.mu.Lock()
		batch := p.queue
		p.queue = nil
		c.mu.Unlock()
		for _, q := range batch {
			if q.call != nil {
				q.call()
				c.started(q.request, nil)
			} else if err := c.publish(q.request, q.frame); err != nil {
				c.violated(err)
				return
			}
		}
	}
}

func (c *session) publish(r *request, frame []byte) error {
	var m machine.Message
	in := wire.NewReader(frame)
	id, stamp := protocol.DecodePublish(&in, &m)
	if in.Err() != nil {
		return link.Violation("malformed publish")
	}
	p := &c.publisher
	if p.ctx == nil || p.ctx.Err() != nil {
		p.ctx, p.cancel = newRequestContext(c.calling)
	}
	c.mu.Lock()
	err := r.cancelled
	r.cancel = p.cancel
	c.mu.Unlock()
	if err == nil {
		err = c.mayPublish(&m)
	}
	if err != nil {
		r.Published(backend.PublishError(&m, err))
		c.started(r, nil)
		return nil
	}
	if p.claimed != stamp.Sender || p.sender == 0 {
		p.claimed, p.sender = stamp.Sender, c.senderOf(stamp.Sender)
	}
	stamp.Sender, id.Stamp = p.sender, &stamp
	c.started(r, c.backend.Relay(p.ctx, m, id, r))
	return nil
}

// senderOf binds a sender to the client's name. Generated message ids reveal senders, and a client that used another's could make the
// queues drop that one's publishes as duplicates.
func (c *session) senderOf(claimed uint64) uint64 {
	sum := sha256.Sum256(append(wire.AppendUint64(nil, claimed), c.who.Name...))
	return binary.LittleEndian.Uint64(sum[:])
}

// started records that the publisher is done with r. pending is nil unless the backend has it.
func (c *session) started(r *request, pending backend.Abandoner) {
	p := &c.publisher
	c.mu.Lock()
	if pending != nil {
		r.cancel, r.pending = nil, pending
	}
	p.unstarted, p.started = p.unstarted-1, p.started+1
	for len(p.marks) > 0 && p.marks[0].started <= p.started {
		close(p.marks[0].reached)
		p.marks = p.marks[1:]
	}
	why := r.cancelled
	c.mu.Unlock()
	if why != nil && pending != nil {
		pending.Abandon(why)
	}
}

// Published implements backend.Outcome.
func (r *request) Published(err error) {
	if err != nil {
		r.finish(protocol.Append(nil, err))
		return
	}
	r.s.published.Add(1)
	r.finish(nil)
}

// markLocked returns a channel that is closed when the backend has all publishes so far. It is closed at once if the publisher is stuck.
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

// await returns when the backend has all publishes so far, or has not taken one for the time of patience.
func (p *publisher) await(c *session, patience time.Duration) {
	c.mu.Lock()
	p.stuckAt.Store(0)
	mark := p.markLocked()
	c.mu.Unlock()
	p.awaitMark(c, mark, patience)
}

func (p *publisher) awaitMark(c *session, mark <-chan struct{}, patience time.Duration) {
	for before := ^uint64(0); mark != chans.Closed; {
		c.mu.Lock()
		now := p.started
		c.mu.Unlock()
		if now == before {
			p.stuckAt.Store(now + 1)
			return
		}
		if before = now; await(mark, patience) {
			return
		}
	}
}

// requestContext ends with the error of the client's context, so that the errors of the backend match what they would in that process.
type requestContext struct{ context.Context }

func newRequestContext(parent context.Context) (*requestContext, func(why error)) {
	ctx, cancel := context.WithCancelCause(parent)
	return &requestContext{ctx}, cancel
}

func (c *requestContext) Err() error {
	if c.Context.Err() == nil {
		return nil
	}
	return context.Cause(c.Context)
}
