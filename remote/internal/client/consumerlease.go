package client

import (
	"context"
	"errors"
	"time"

	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/backend"
	"github.com/boursemq/bourse/internal/errtext"
	"github.com/boursemq/bourse/internal/model"
	"github.com/boursemq/bourse/remote/internal/protocol"
)

// lease is the state of a consumer that can outlive its session. consumer.mu guards it.
//
//	attached --its session ends--> carried --a session begins--> claiming --the answer--> attached
//	                                  ^------------------that session ends too---'
//
// The client gives a consumer up when until has passed. It still claims it, but only to deliver its last settlements and to close it.
type lease struct {
	secret  string        // of the session in which the consumer was attached
	queue   string        // the queue or shard
	queueID model.QueueID // 0 until the attach has its answer
	options backend.AttachOptions
	relayed model.ClientLease // set if it belongs to a client of a server in this process

	phase      phase
	until      time.Duration // unless attached: the time of leaseClock up to which no queue requeues its deliveries
	end        time.Duration // unless attached: the end of the whole lease, of which until leaves a quarter unused
	orderly    bool          // its server stopped in order, so giving it up counts no failure
	givenUp    error
	changed    chan struct{} // closed when it is attached or given up; nil if nothing waits for that
	generation uint64        // of the last claim, if it is relayed

	ledgers [2]ledger // of the queue and of its overlay; the second has no settlements, since its messages end with their server
	syncing bool
	lastTag uint64 // the highest so far, including public tags
	// claimedTag is lastTag when its last session ended. The deliveries of the overlay up to it have ended, and so have their public tags.
	claimedTag uint64

	// The rest is what a new server has to be told.
	prefetch       [2]protocol.Command // the last ones; Op is 0 if there was none
	aside          bool
	overlayUnknown bool // this server has not said yet that it has an overlay
}

type phase byte

const (
	attached phase = iota
	carried
	claiming
)

// liveLocked reports whether commands can be sent for d.
func (d *consumer) liveLocked() bool { return d.lease == nil || d.lease.phase == attached }

// expiredLocked reports whether the queue may have given the deliveries of d to others. While a claim is under way it is unknown whose
// lease counts, and the new server's may be the shorter one.
func (d *consumer) expiredLocked() bool { return d.expiredAtLocked(d.c.leaseClock.now()) }

func (d *consumer) expiredAtLocked(now time.Duration) bool {
	sessionExpired := int64(now) >= d.s.validFor.Load()
	if d.liveLocked() {
		return sessionExpired
	}
	return now >= d.lease.until || d.lease.phase == claiming && sessionExpired
}

// countsFailureLocked reports whether the unsettled deliveries of d count a failure, now that d was given up and has been claimed. As on a
// node, they do not if the client is back within its lease.
func (d *consumer) countsFailureLocked() bool {
	l := d.lease
	return !l.orderly && d.attached && !errors.Is(d.why, engine.ErrClosed) && d.c.leaseClock.now() >= l.end
}

func (l *lease) announce() {
	if l.changed != nil {
		close(l.changed)
		l.changed = nil
	}
}

// arrived records a delivery with that public tag. l may be nil.
func (l *lease) arrived(t backend.Ticket, public uint64) {
	if l != nil {
		l.ledgers[side(t.Overlay)].add(t)
		l.lastTag = max(l.lastTag, t.Tag, public)
	}
}

// entryOf returns the entry of a delivery, or nil. l may be nil.
func (l *lease) entryOf(t backend.Ticket) *entry {
	if l == nil {
		return nil
	}
	return l.ledgers[side(t.Overlay)].find(t.Tag)
}

// extended records the new deadline of a delivery. l may be nil.
func (l *lease) extended(t backend.Ticket, deadline model.Instant) {
	if e := l.entryOf(t); e != nil {
		e.slot = t.Slot
		l.ledgers[side(t.Overlay)].details(e).deadline = deadline
	}
}

// forget records that a delivery has ended for good. l may be nil.
func (l *lease) forget(t backend.Ticket) {
	if l != nil {
		l.ledgers[side(t.Overlay)].remove(t.Tag)
	}
}

// withdrew records that the queue has ended a delivery. l may be nil.
func (l *lease) withdrew(t backend.Ticket, why backend.Withdrawal) {
	switch e := l.entryOf(t); {
	case e == nil || e.state != held:
	case why.Removed() && !t.Overlay:
		l.ledgers[0].set(e, withdrawn)
	default:
		l.forget(t)
	}
}

// notSettled keeps a settlement that has failed at the server from counting as durable. The next claim repeats it. l may be nil.
func (l *lease) notSettled(t backend.Ticket) {
	const retainedRounds = 64 // the queue ends the delivery at its deadline, and the entry must not stay for ever
	if e := l.entryOf(t); e != nil && e.isSettled() {
		e.round = l.ledgers[0].round + retainedRounds
	}
}

func (l *lease) settle(s *backend.Settlement) {
	if s.Overlay {
		l.forget(s.Ticket)
	} else {
		l.ledgers[0].settle(s)
	}
}

// note records what the next server must learn of a command, and reports whether the present one can take it.
func (l *lease) note(cmd *protocol.Command, now func() model.Instant) (send bool) {
	switch cmd.Op {
	case protocol.OpAck, protocol.OpSettle:
		l.settle(&cmd.Settlement)
	case protocol.OpRequeue, protocol.OpAbandon:
		if e := l.entryOf(cmd.Ticket); e != nil && (cmd.Op == protocol.OpRequeue || e.state == withdrawn) {
			l.settle(new(releaseOf(cmd.Ticket)))
		}
	case protocol.OpExtend:
		l.extended(cmd.Ticket, now()+model.Instant(cmd.Pause))
	case protocol.OpSetPrefetch, protocol.OpSetWindow:
		l.prefetch[side(cmd.Overlay)] = *cmd
		return l.phase == attached && !(cmd.Overlay && l.overlayUnknown)
	case protocol.OpAckUpTo, protocol.OpExtendWaiting, protocol.OpGiveBack, protocol.OpTaken:
	}
	if cmd.Overlay { // Nothing would repeat it after a claim, and a new delivery shows that the server has the consumer already.
		return l.phase != carried && cmd.Tag > l.claimedTag
	}
	return l.phase == attached
}

// awaitSession returns the session in which d is attached. If that is lost, which the caller may have seen first, it waits for the claim.
func (d *consumer) awaitSession(ctx context.Context, lost *session) (*session, error) {
	for {
		d.mu.Lock()
		s, l := d.s, d.lease
		var err error
		var changed <-chan struct{}
		switch {
		case l == nil && s == lost:
			err = lostError{errEnded}
		case l == nil || l.phase == attached && s != lost:
		case l.givenUp != nil:
			err = l.givenUp
		default:
			if l.changed == nil {
				l.changed = make(chan struct{})
			}
			changed = l.changed
		}
		d.mu.Unlock()
		if changed == nil {
			return s, err
		}
		select {
		case <-changed:
		case <-d.c.closing:
			return nil, engine.ErrClosed
		case <-ctx.Done():
			return nil, d.c.Explain(ctx.Err())
		}
	}
}

// repeatable is a call of a consumer that is made again after each claim, until it has an answer.
type repeatable struct {
	request func(*session) *request
	// decided, unless it is nil, is asked before each attempt. doubt says that an earlier attempt may have been carried out.
	decided func(doubt bool) (bool, error)
}

func repeat[R any](ctx context.Context, d *consumer, call repeatable) (result R, err error) {
	ctx = d.c.guard.Shield(ctx)
	var s *session
	for doubt := false; ; doubt = doubt || errors.Is(err, engine.ErrUnknownOutcome) {
		lost := err
		s, err = d.awaitSession(ctx, s)
		switch {
		case err != nil && lost != nil && !d.isLeased():
			return result, lost
		case err != nil && doubt:
			return result, backend.UnknownOutcome(err)
		case err != nil:
			return result, err
		}
		if call.decided != nil {
			if decided, err := call.decided(doubt); decided {
				return result, err
			}
		}
		r := call.request(s)
		r.bound = s
		result, err = exchange[R](ctx, d.c, r, nil)
		if !isLost(err) {
			return result, err
		}
	}
}

func isLost(err error) bool {
	_, lost := errors.AsType[lostError](err)
	return lost
}

func (d *consumer) isLeased() bool {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.lease != nil
}

// consumerCall makes a call of d that changes nothing, or whose effects end with d.
func consumerCall[A, R any](ctx context.Context, d *consumer, call protocol.Call[A, R], args A) (R, error) {
	return repeat[R](ctx, d, repeatable{request: queryOf(call, args)})
}

func queryOf[A, R any](call protocol.Call[A, R], args A) func(*session) *request {
	return func(s *session) *request {
		r := newCall(call, args)
		r.bind(s)
		r.query = true
		return r
	}
}

// deliveryQuery is consumerCall for a call that concerns the delivery t.
func deliveryQuery[A, R any](ctx context.Context, d *consumer, t backend.Ticket, call protocol.Call[A, R], args A) (R, error) {
	decided := func(bool) (bool, error) {
		d.mu.Lock()
		defer d.mu.Unlock()
		err := d.claimedErrLocked(t)
		return err != nil, err
	}
	result, err := repeat[R](ctx, d, repeatable{decided: decided, request: queryOf(call, args)})
	return result, staleIfLost(err)
}

// deliveryCall makes a call that concerns the delivery t. ends says that it may end t. If a claim finds that it has, found is true.
// With ends, the caller must then settle, forget or reopen the entry of t.
func deliveryCall[A, R any](
	ctx context.Context, d *consumer, t backend.Ticket, ends bool, call protocol.Call[A, R], args A,
) (result R, found bool, err error) {
	if ends {
		d.mu.Lock()
		d.moveLocked(t, held, settling)
		d.mu.Unlock()
	}
	decided := func(doubt bool) (bool, error) {
		d.mu.Lock()
		defer d.mu.Unlock()
		e := d.lease.entryOf(t)
		found = doubt && e != nil && e.state == applied
		switch err := d.claimedErrLocked(t); {
		case found || err == nil:
			return found, nil
		case doubt && (!ends || e == nil || e.state == inDoubt):
			return true, errtext.Errorf("%w: %w", engine.ErrUnknownOutcome, err)
		default:
			return true, err
		}
	}
	result, err = repeat[R](ctx, d, repeatable{decided: decided, request: func(s *session) *request {
		r := newCall(call, args)
		r.bind(s)
		return r
	}})
	return result, found, staleIfLost(err)
}

// claimedErrLocked returns an error if t has not outlived the last session of d. The server is not asked about such a delivery, since a
// ticket of an earlier overlay would mean something else there.
func (d *consumer) claimedErrLocked(t backend.Ticket) error {
	l := d.lease
	if l == nil || t.Tag > l.claimedTag {
		return nil
	}
	if e := l.entryOf(t); t.Overlay || e != nil && (e.state == applied || e.state == inDoubt) {
		return backend.ErrStaleDelivery
	}
	return nil
}

// reopenLocked is called after a deliveryCall that has not ended t.
func (d *consumer) reopenLocked(t backend.Ticket) {
	d.moveLocked(t, settling, held)
	if why := d.over[keyOf(t)]; why != backend.NotWithdrawn {
		d.lease.withdrew(t, why)
	}
}

func (d *consumer) moveLocked(t backend.Ticket, from, to entryState) {
	if e := d.lease.entryOf(t); e != nil && e.state == from {
		d.lease.ledgers[side(t.Overlay)].set(e, to)
	}
}
