package client

import (
	"cmp"
	"context"
	"errors"
	"maps"
	"slices"
	"time"

	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/backend"
	"github.com/boursemq/bourse/internal/chans"
	"github.com/boursemq/bourse/internal/errtext"
	"github.com/boursemq/bourse/internal/model"
	"github.com/boursemq/bourse/internal/wire"
	"github.com/boursemq/bourse/remote/internal/protocol"
)

// The values of request.class.
const (
	publishing = iota
	calling
	watching
)

// request is a publish or a call that has no answer yet. Client.mu guards it while it is in Client.requests. Each publish allocates
// one, so the fields of one byte stand together, which keeps it within the allocator's size class of 480 bytes.
type request struct {
	id    uint64
	class int
	bytes int
	done  outcome
	pool  backend.Pool // of the handler that makes it, or ""

	share       share // of a call
	reserved    bool  // it counts in Client.reserved
	nonBlocking bool  // from TryPublish: fail instead of waiting for room
	mayDrop     bool  // it was sent without its Transient, so the server does not know that its queue need not exist
	hasRows     bool  // it is a transaction with protocol.Transaction.Rows

	call    string // "" for a publish
	payload []byte // the arguments of a call, or the headers of a publish
	query   bool   // the call changes nothing
	last    bool   // later requests are held back, see session.hold
	bound   *session
	origin  uint64 // of the data that it concerns, or 0; after the answer, of the broker that has answered
	message model.Message
	made    model.MessageID // of a publish
	stamp   model.Stamp
	sender  *sender // nil unless this client has issued the stamp
	stamps  int     // the number of stamps

	declaring *declaring // nil unless the arguments depend on the server

	unknownSince time.Time // when a session ended that may have carried it out; zero if none did
	sent         bool      // in the current session
	abandoned    bool      // its caller has stopped waiting, so it is not resent
	unsendable   error
}

// outcome receives the answer to a request. It is called once, without a lock, and must not block.
type outcome interface {
	answered(r *request, result []byte, err error)
}

// submit registers r and sends it if there is a session. It blocks while too many requests are unanswered.
func (c *Client) submit(ctx context.Context, r *request) error {
	r.pool = protocol.PoolFor(backend.PoolOf(ctx), &r.message)
	r.bytes += len(r.pool)
	if r.pool != "" && r.share == submitting { // the calls of that share may be waiting for this handler
		r.share = 0
	}
	if err := c.takeSlot(ctx, r); err != nil {
		return err
	}
	err := c.register(ctx, r)
	if err != nil {
		c.shares.freeSlot(r)
	}
	return err
}

// register is the part of submit that runs once the request has its slot.
func (c *Client) register(ctx context.Context, r *request) error {
	c.mu.Lock()
	for !c.admitsLocked(r) && !c.isClosing() && (r.bound == nil || r.bound == c.session) {
		room := c.roomLocked()
		c.mu.Unlock()
		if r.nonBlocking {
			return backend.ErrWouldBlock
		}
		select {
		case <-room:
		case <-c.closing:
		case <-ctx.Done():
			return c.Explain(ctx.Err())
		}
		c.mu.Lock()
	}
	defer c.mu.Unlock()
	s := c.session
	switch {
	case c.isClosing():
		return engine.ErrClosed
	case r.bound != nil && r.bound != s:
		return lostError{errEnded}
	case c.refusal != nil:
		return c.refusal
	case s != nil:
		if err := s.accepts(r); err != nil {
			return err
		}
	}
	if r.origin == 0 && r.concernsData() {
		r.origin = c.broker.origin
	}
	if r.call == "" && r.made.Stamp == nil {
		r.made = c.stampLocked(r, 1)
	}
	if r.call == "" {
		c.busiestQueue.add(&r.message)
	}
	c.lastID++
	c.requests[c.lastID] = r
	r.id = c.lastID
	r.reserved = r.class == publishing && !below(c.budgets[publishing], 2)
	if r.reserved {
		c.reserveLocked(r, (*protocol.Budget).Add)
	}
	if r.class == calling {
		c.shares.countLocked(r, (*protocol.Budget).Add)
	}
	c.budgets[r.class].Add(r.bytes)
	if s != nil && !s.holds {
		s.sendLocked(r)
		s.holds = r.last
	}
	return nil
}

// roomLocked returns a channel that is closed when the next request is forgotten, or the session ends.
func (c *Client) roomLocked() <-chan struct{} {
	if c.room == nil {
		c.room = make(chan struct{})
	}
	return c.room
}

// admitsLocked reports whether the budgets have room for r. Half of the budget for publishes is a reserve, of which each lane may
// use only a small part. Otherwise publishes that are blocked at a full queue could take the whole budget, and the handlers that drain that
// queue could not publish.
func (c *Client) admitsLocked(r *request) bool {
	all := c.budgets[r.class]
	switch r.class {
	case calling:
		return all.Admits(protocol.MaxCalls) && c.shares.admitsLocked(r)
	case watching:
		return all.Admits(protocol.MaxWatches)
	}
	return below(all, 2) || below(all, 1) && below(c.reserved[protocol.LaneOf(&r.message, r.pool)], 256)
}

// below reports whether b is less than 1/share of the budget for publishes.
func below(b protocol.Budget, share int) bool {
	return b.Count < protocol.MaxPublishes/share && b.Bytes < protocol.MaxRequestBytes/share
}

func (c *Client) reserveLocked(r *request, change func(*protocol.Budget, int)) {
	to := protocol.LaneOf(&r.message, r.pool)
	b := c.reserved[to]
	change(&b, r.bytes)
	if b.Count == 0 {
		delete(c.reserved, to)
	} else {
		c.reserved[to] = b
	}
}

// Explain adds the reason for a missing connection to the error of a context. With a connection it returns the error unchanged.
func (c *Client) Explain(why error) error {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.connErr != nil {
		return disconnected(c.connErr, why)
	}
	return why
}

// accepts returns an error if the server cannot take r.
func (s *session) accepts(r *request) error {
	const idAndName = 64
	switch {
	case r.bytes+idAndName > s.maxFrame && r.call == "":
		return engine.Invalid("Message.Body", "%d bytes, limit %d", len(r.message.Body), s.c.maxBodyBytes.Load())
	case r.bytes+idAndName > s.maxFrame:
		return errtext.Errorf("%w bytes in one call: %d, and the server reads at most %d; split it", engine.ErrTooMany, r.bytes, s.maxFrame)
	case r.call != "" && !slices.Contains(s.features, r.call):
		return errtext.Errorf("%w: the server does not know the call %q; upgrade it", protocol.ErrUnsupported, r.call)
	case !r.unknownSince.IsZero() && r.made.Stamp != nil && time.Since(r.unknownSince) > model.SenderMemory/2:
		return errtext.Errorf("%w for too long to resend it safely", protocol.ErrDisconnected)
	}
	return s.c.broker.checkLocked(r.origin)
}

func (s *session) sendLocked(r *request) {
	r.sent = true
	if r.call != "" {
		b := wire.AppendString(wire.AppendUvarint(s.beginLocked(r, protocol.FrameCall, protocol.FrameHandlerCall), r.id), r.call)
		s.link.End(append(b, s.argumentsOf(r)...))
	} else {
		if r.message.Transient && r.sender == nil && slices.Contains(s.features, protocol.FeatureEarlyConfirms) {
			r.mayDrop = !r.message.NeedsQueue() && !r.message.Mandatory
			r.message.Transient = false // the message is relayed, and its sender does not learn when this session ends
		}
		b := s.beginLocked(r, protocol.FramePublish, protocol.FrameHandlerPublish)
		s.link.End(protocol.AppendPublish(b, r.id, r.made, &r.message, r.payload))
	}
	s.flush()
}

// beginLocked begins the frame of r, which has one of two kinds.
func (s *session) beginLocked(r *request, plain, ofHandler byte) []byte {
	class := s.classOfLocked(r)
	if r.pool == "" || !slices.Contains(s.features, protocol.FeatureHandlers) {
		return s.link.BeginAs(class, plain)
	}
	return wire.AppendString(s.link.BeginAs(class, ofHandler), string(r.pool))
}

// resendLocked sends all requests in a new session, and returns those that its server cannot take.
func (c *Client) resendLocked() (failed []*request) {
	c.keepFloorsLocked()
	for _, id := range slices.Sorted(maps.Keys(c.requests)) {
		r := c.requests[id]
		r.unsendable = c.session.accepts(r)
		if r.unsendable == nil {
			c.session.sendLocked(r)
		} else {
			c.forgetLocked(r)
			failed = append(failed, r)
		}
	}
	return failed
}

func (c *Client) forgetLocked(r *request) {
	delete(c.requests, r.id)
	r.releaseStamps()
	if r.reserved {
		c.reserveLocked(r, (*protocol.Budget).Remove)
	}
	if r.class == calling {
		c.shares.countLocked(r, (*protocol.Budget).Remove)
		c.shares.freeSlot(r)
	}
	c.budgets[r.class].Remove(r.bytes)
	c.announceRoomLocked()
}

func (c *Client) announceRoomLocked() {
	if c.room != nil {
		close(c.room)
		c.room = nil
	}
}

// removeLocked forgets the requests that match, and returns them in order.
func (c *Client) removeLocked(match func(*request) bool) (removed []*request) {
	for _, r := range c.requests {
		if match(r) {
			c.forgetLocked(r)
			removed = append(removed, r)
		}
	}
	slices.SortFunc(removed, func(a, b *request) int { return cmp.Compare(a.id, b.id) })
	return removed
}

func fail(all []*request, err error) {
	for _, r := range all {
		r.fail(err)
	}
}

// fail finishes r with an error that did not come from a server.
func (r *request) fail(err error) {
	if r.call == "" {
		err = backend.PublishError(&r.message, err)
	}
	r.finish(nil, err)
}

// finish reports the outcome of r. If an earlier session may have carried r out, an error becomes an unknown outcome, unless that session
// would have given the same error. This includes rejections, because a queue that has stored a publish does not refuse its resend.
func (r *request) finish(result []byte, err error) {
	if r.mayDrop && errors.Is(err, engine.ErrNotFound) {
		err = nil
	}
	if err != nil && !r.unknownSince.IsZero() && !r.query {
		_, rejected := errors.AsType[*backend.RejectedError](err)
		same := errors.Is(err, engine.ErrInvalid) || errors.Is(err, engine.ErrPrecondition) ||
			r.class == publishing && (rejected || errors.Is(err, backend.ErrUnroutable))
		if !same {
			err = backend.UnknownOutcome(err)
		}
	}
	r.done.answered(r, result, err)
}

// takeLocked removes a request that s has answered. It returns nil if s was dropped, since the request then belongs to the next session.
func (s *session) takeLocked(id uint64) *request {
	r := s.c.requests[id]
	if r == nil || s.c.session != s {
		return nil
	}
	s.c.forgetLocked(r)
	r.origin = s.c.broker.origin
	return r
}

func (s *session) answer(id uint64, result []byte, err error) {
	s.c.mu.Lock()
	r := s.takeLocked(id)
	if r != nil && err != nil {
		s.cancelledByByeLocked(r, err)
	}
	s.c.mu.Unlock()
	switch {
	case r == nil:
	case r.call == "" && !r.abandoned && s.saidBye.Load() && wasBlocked(err):
		r.fail(engine.ErrClosed) // as an in-process broker does, instead of the server's cancellation error
	default:
		r.finish(result, err)
	}
}

func wasBlocked(err error) bool {
	return (errors.Is(err, context.Canceled) || errors.Is(err, engine.ErrClosed)) && !errors.Is(err, engine.ErrUnknownOutcome)
}

func (s *session) confirm(ids *wire.Reader) {
	for ids.Len() > 0 {
		var room [64]*request
		stored := room[:0]
		s.c.mu.Lock()
		for ids.Len() > 0 && len(stored) < len(room) {
			if r := s.takeLocked(ids.Uvarint()); r != nil {
				stored = append(stored, r)
			}
		}
		s.c.mu.Unlock()
		for _, r := range stored {
			r.done.answered(r, nil, nil)
		}
	}
}

// abandon is called when the context of r's caller has ended. It drops r's reference to the message, and asks the server to cancel r. The
// outcome is still reported. The result says whether it can be expected soon.
func (c *Client) abandon(r *request, why error) (soon bool) {
	c.mu.Lock()
	if c.requests[r.id] != r {
		c.mu.Unlock()
		return true
	}
	r.abandoned = true
	r.message.DropContent()
	if s := c.session; r.sent {
		b := wire.AppendUvarint(s.link.Begin(protocol.FrameCancel), r.id)
		s.link.End(wire.AppendBool(b, errors.Is(why, context.DeadlineExceeded)))
		s.flush()
		defer c.mu.Unlock()
		return c.connErr == nil
	}
	c.forgetLocked(r)
	c.mu.Unlock()
	r.fail(c.Explain(why))
	return true
}

// cancelTimeout is how long a caller whose context has ended waits for the server to confirm that nothing was changed, for example at a
// full queue.
const cancelTimeout = 250 * time.Millisecond

// await returns the value from done. If ctx ends first, it abandons the requests and, unless they are queries, waits up to cancelTimeout
// for the value.
func await[T any](ctx context.Context, c *Client, done <-chan T, all ...*request) (v T, known bool) {
	v, known = chans.Await(ctx, done)
	if known {
		return v, true
	}
	soon, why := true, ctx.Err()
	for _, r := range slices.Backward(all) { // newest first, so that a later request cannot take the place of a cancelled one
		soon = c.abandon(r, why) && !r.query && soon
	}
	if !soon {
		return chans.Await(chans.Ended, done)
	}
	return awaitCancelled(done)
}

// awaitCancelled waits up to cancelTimeout for the outcome of a request that was abandoned.
func awaitCancelled[T any](done <-chan T) (v T, known bool) {
	brief, cancel := context.WithTimeout(context.Background(), cancelTimeout)
	defer cancel()
	return chans.Await(brief, done)
}
