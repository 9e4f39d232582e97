package bourse

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/backend"
	"github.com/boursemq/bourse/internal/chans"
	"github.com/boursemq/bourse/internal/invariant"
	"github.com/boursemq/bourse/internal/local"
	"github.com/boursemq/bourse/internal/machine"
	"github.com/boursemq/bourse/internal/payload"
)

// publisher gets the outcome of a publication.
type publisher interface {
	published(p *publication, err error) // called once; must not block
}

// publication is one message on its way into the log.
type publication struct {
	b       *node
	owner   publisher
	message machine.Message
	made    uint64  // second half of the message id that the broker generates for it
	at      instant // time of the command. It is read before the log's lock is taken, so it may be before that of an earlier command
	began   instant // when it first waited, or else its first at; 0: neither has come yet
	targets []queueID
	few     [2]queueID          // memory for targets, if there are no more
	body    *machine.Compressed // the compressed body while p is proposed; nil: message.Body is used
	ctx     context.Context     // the caller's, while it proposes p; nil: the caller does not wait for that

	parts        atomic.Pointer[parts] // nil if one command decides the outcome
	index        int32                 // its place in a batch
	waitsForRoom bool                  // it waits at a full queue, and has left the in-flight limit; guarded by parts.mu
	near         bool                  // it counts in inFlight.coming, until came; see shard.approach. Owned by the goroutine that has p
	abandoned    atomic.Bool           // set under mu: body and headers belong to the caller again
	mu           sync.Mutex            // guards body and headers when they are read again after submit
}

// parts collects the outcomes of the parts of a publication: of its commands to several shards, and of its waits for
// room.
type parts struct {
	mu      sync.Mutex // guards below; leaf lock
	left    int        // parts without an outcome
	taken   int        // queues that stored it
	failed  error
	refused []Refusal
	waiters []*waiter // all that there were, finished ones too
}

// id is the id that the broker generates for a message without one.
func (p *publication) id() machine.MessageID { return p.b.messageID(p.made) }

// messageID is the generated message id with that number.
func (b *node) messageID(number uint64) machine.MessageID {
	return machine.MessageID{Instance: b.instance, Number: number}
}

// startDelay sets the time at which the Delay of m ends. Delay stays set, so that no correction of the clock moves that time.
func (b *node) startDelay(m *machine.Message) {
	if m.Delay > 0 {
		m.DeliverAt = time.Unix(0, int64(b.now())).Add(m.Delay)
	}
}

// AppendTo implements Proposal.
func (p *publication) AppendTo(dst []byte) []byte {
	dst = machine.AppendHeader(dst, machine.CmdEnqueue, p.at)
	dst = machine.AppendTargets(dst, p.targets)
	return machine.AppendCompressed(dst, &p.message, p.body, p.id(), nil)
}

// Durable implements Proposal.
func (p *publication) Durable() bool { return true }

// Wakes implements local.Waker.
func (p *publication) Wakes() bool {
	_, waits := p.owner.(*waiting)
	return waits
}

// Patience implements storage.Impatient.
func (p *publication) Patience() context.Context { return p.b.guard.Shield(p.ctx) }

// Done implements Proposal.
func (p *publication) Done(a Answer, err error) {
	switch {
	case err != nil || a.Code == machine.AnswerOK:
		p.finish(err)
	case a.Code == machine.AnswerFull:
		of := &parts{left: 1}
		p.parts.Store(of)
		p.refusedBy(of, a)
	default:
		// The queues were deleted after the message was routed. Route it again, but not here, on the log's goroutine.
		// The new goroutine ends when the publication is proposed or has its outcome.
		go p.again()
	}
}

// refusedBy records that some queues did not take a part, and waits at those that block publishers.
func (p *publication) refusedBy(of *parts, a Answer) {
	kept, refused, err := machine.DecodeRefused(a.Data)
	invariant.Check(err == nil, "decode the refusals of a publish: %v", err)
	var waiters []*waiter
	patience := p.waitsWith()
	of.mu.Lock()
	of.taken += kept
	for _, no := range refused {
		shard := p.b.placement.of(no.Queue)
		switch {
		case no.Why != machine.RefusedWaits:
			of.refused = append(of.refused, p.b.refusal(no))
		case shard != nil: // otherwise the queue is gone
			size := uint32(len(p.message.Body)) // too little; the first attempt brings the right size
			w := &waiter{p: p, of: of, shard: shard, queue: no.Queue, turn: no.Turn, size: size, patience: patience}
			waiters = append(waiters, w)
		}
	}
	of.waiters = append(of.waiters, waiters...)
	of.left += len(waiters)
	leaves := len(waiters) > 0 && !p.waitsForRoom
	p.waitsForRoom = p.waitsForRoom || leaves
	of.mu.Unlock()
	if leaves {
		p.b.inFlight.ToFullQueue(p.cost())
		p.came()
	}
	for _, w := range waiters {
		w.shard.wait(w)
	}
	p.partDone(of, func() {})
}

// waitsWith returns the context of a caller that waits for the outcome, which ends its waits for room too. It is nil
// for a caller with a Confirm: after p was proposed nothing makes that caller wait.
func (p *publication) waitsWith() context.Context {
	if _, async := p.owner.(*Confirm); async {
		return nil
	}
	return p.ctx
}

// refusal converts a queue's refusal for the caller.
func (b *node) refusal(no machine.Refusal) backend.Refusal {
	r := backend.Refusal{Queue: b.queueName(no.Queue), Err: ErrQueueFull}
	if no.Why == machine.RefusedLarge {
		r.Err = engine.Invalid("Message.Body", "takes %d bytes with headers and names, more than Queue.MaxBytes", no.Size)
	}
	return r
}

// partDone records the outcome of a part. The last part decides that of the publication: nil if at least one target
// took the message and all others are gone. If some took it and others failed the error matches ErrUnknownOutcome,
// because "not stored" would be false.
func (p *publication) partDone(of *parts, note func()) {
	of.mu.Lock()
	note()
	of.left--
	left := of.left
	of.mu.Unlock()
	switch {
	case left > 0:
	case of.failed != nil && of.taken > 0:
		p.finish(errorf("%w: stored in %d of %d queues: %w", ErrUnknownOutcome, of.taken, len(p.targets), of.failed))
	case of.failed != nil:
		p.finish(of.failed)
	case len(of.refused) > 0:
		slices.SortFunc(of.refused, func(a, b Refusal) int { return strings.Compare(a.Queue, b.Queue) })
		p.finish(&RejectedError{Refusals: of.refused, Stored: of.taken})
	case of.taken > 0:
		p.finish(nil)
	default:
		go p.again() // ends as in Done
	}
}

// again submits p once more. It copies body and headers, because they belong to the caller again as soon as that gives
// up.
func (p *publication) again() {
	p.ctx = p.waitsWith()
	p.mu.Lock()
	abandoned := p.abandoned.Load()
	if !abandoned {
		p.message.Body = bytes.Clone(p.message.Body)
		p.message.Headers = machine.CloneHeaders(p.message.Headers)
	}
	p.mu.Unlock()
	if abandoned {
		p.finish(ErrQueueGone) // the caller has given up
		return
	}
	if p.b.placement.lags() { // or it would go to the same queues, again and again
		if _, err := p.routeAgain(); err != nil {
			p.finish(err)
			return
		}
	}
	p.submit()
}

// abandon gives body and headers back to the caller, which no longer waits for the outcome. Waits for room in full
// queues are ended. That may decide the outcome before abandon returns: ErrQueueFull, joined with why.
//
// No waiter is missed. abandon sets the flag before it looks for waiters, and a waiter can be found before it reads the
// flag, so one of them sees the other.
func (p *publication) abandon(why error) {
	p.mu.Lock()
	p.abandoned.Store(true)
	p.mu.Unlock()
	of := p.parts.Load()
	if of == nil {
		return
	}
	of.mu.Lock()
	waiters := slices.Clone(of.waiters)
	of.mu.Unlock()
	for _, w := range waiters {
		w.shard.leave(w, errorf("%w: %w", ErrQueueFull, why))
	}
}

func (p *publication) finish(err error) {
	b := p.b
	if p.waitsForRoom {
		p.waitsForRoom = false
		b.inFlight.FromFullQueue(p.cost())
	} else {
		b.inFlight.Release(p.cost())
	}
	p.came()
	if err == nil {
		b.timeConfirm(b.published.Add(1), p.began)
	} else {
		err = p.describe(err)
	}
	p.message.Body, p.message.Headers, p.ctx = nil, nil, nil // they belong to the caller again
	if p.parts.Load() != nil {
		p.parts.Store(nil)
	}
	p.owner.published(p, err)
}

// came ends the counting of p in inFlight.coming: it now waits at a full queue, or will not have to.
func (p *publication) came() {
	if p.near {
		p.near = false
		p.b.inFlight.Came(p.cost())
	}
}

// cost is the number of bytes that a publication counts at the in-flight limit.
func (p *publication) cost() int64 { return int64(len(p.message.Body)) }

// describe counts that p has failed, and returns its error.
func (p *publication) describe(err error) error {
	p.b.meters.failed.Add(1)
	return publishError(&p.message, err)
}

func publishError(m *machine.Message, err error) error {
	return errorf("publish to %.255q with key %.255q: %w", m.Exchange, m.RoutingKey, err)
}

// submit routes p and proposes it. Its owner gets the outcome, now or later.
func (p *publication) submit() {
	if shard := p.aim(nil); shard != nil {
		p.proposeTo(shard)
	}
}

// proposeTo proposes p to the shard that has all its targets.
func (p *publication) proposeTo(s *shard) {
	c := s.compress(p.message.Body)
	p.body = c
	err := s.propose(p)
	payload.Release(c) // p must not be used for this: it may have been reused
	if err != nil {
		p.proposed(err)
	}
}

// aim routes p and returns the shard that p must be proposed to. If it returns nil then p has its outcome already, or
// was proposed in parts, after what had been collected in before.
func (p *publication) aim(before *publishGroup) *shard {
	var targets []queueID
	var err error
	behind := p.b.placement.behind() // then even a binding that is not known here would cost a copy
	if !behind {
		targets, err = p.route(p.few[:0])
	}
	if behind || len(targets) == 0 && p.b.placement.lags() {
		before.submit()
		targets, err = p.routeAgain()
	}
	if err == nil && len(targets) == 0 {
		if err = unrouted(&p.message); err == nil {
			p.b.nowhere(&p.message)
			p.began = 0
			p.finish(nil)
			return nil
		}
	}
	if err == nil {
		p.targets, p.at = targets, p.b.now()
		p.began = cmp.Or(p.began, p.at)
		var shard, other *shard
		shard, err = p.b.placement.toward(&p.message, targets[0])
		for _, id := range targets[1:] {
			if other, _ = p.b.placement.toward(&p.message, id); other != shard {
				before.submit()
				p.submitParts()
				return nil
			}
		}
		if err == nil {
			return shard
		}
		p.proposed(err)
		return nil
	}
	p.finish(err)
	return nil
}

// routeAgain routes p by a current catalogue: another node may have declared its queues.
func (p *publication) routeAgain() ([]queueID, error) {
	ctx := context.Background() // nobody waits for p, which may wait until the broker is closed
	if p.ctx != nil {
		ctx = p.ctx
	}
	return p.b.routeCurrent(ctx, &p.message, p.id(), p.few[:0])
}

// proposed handles the error of a proposal. After nil, Done has been or will be called.
func (p *publication) proposed(err error) {
	switch {
	case errors.Is(err, ErrQueueGone):
		p.Done(Answer{Code: machine.AnswerGone}, nil)
	case err != nil:
		p.finish(err)
	}
}

// part is the share of one target, or of those in one Raft group, in a publication whose targets are in more than one shard.
type part struct {
	p       *publication
	of      *parts
	targets []queueID
	shard   *shard              // of the targets; nil: they are gone
	body    *machine.Compressed // as in publication
}

// split returns the parts of p.
func (p *publication) split(of *parts) []part {
	all, groups := make([]part, 0, len(p.targets)), map[*shard]int{}
	for i, id := range p.targets {
		s := p.b.placement.of(id)
		if at, ok := groups[s]; ok {
			all[at].targets = append(all[at].targets, id)
			continue
		}
		if s != nil && s.group {
			groups[s] = len(all)
		}
		all = append(all, part{p: p, of: of, shard: s, targets: p.targets[i : i+1 : i+1]})
	}
	return all
}

// submitParts proposes one command for each part. They succeed or fail independently.
func (p *publication) submitParts() {
	of := new(parts)
	all := p.split(of)
	of.left = len(all)
	p.parts.Store(of)
	c := p.b.compress(p.message.Body)
	defer payload.Release(c)
	for i := range all {
		t := &all[i]
		shard, err := p.b.placement.within(t.shard, &p.message, t.targets[0])
		if err == nil {
			if !shard.inMemory {
				t.body = c
			}
			err = shard.propose(t)
		}
		switch {
		case errors.Is(err, ErrQueueGone):
			t.Done(Answer{Code: machine.AnswerGone}, nil)
		case err != nil:
			t.Done(Answer{}, err)
		}
	}
}

// AppendTo implements Proposal.
func (t *part) AppendTo(dst []byte) []byte {
	dst = machine.AppendHeader(dst, machine.CmdEnqueue, t.p.at)
	dst = machine.AppendTargets(dst, t.targets)
	return machine.AppendCompressed(dst, &t.p.message, t.body, t.p.id(), nil)
}

// Durable implements Proposal.
func (t *part) Durable() bool { return true }

// Patience implements storage.Impatient.
func (t *part) Patience() context.Context { return t.p.b.guard.Shield(t.p.ctx) }

// Done implements Proposal.
func (t *part) Done(a Answer, err error) {
	p, of := t.p, t.of
	switch {
	case err != nil:
		p.partDone(of, func() {
			of.failed = errors.Join(of.failed, errorf("queue %q: %w", p.b.queueName(t.targets[0]), err))
		})
	case a.Code == machine.AnswerFull:
		p.refusedBy(of, a)
	case a.Code == machine.AnswerOK:
		p.partDone(of, func() { of.taken += len(t.targets) })
	default: // the queue is gone
		p.partDone(of, func() {})
	}
}

// start validates p and waits at the in-flight limit. After an error p must not be submitted. Before it waits it
// submits the publications in before, because those may be what fills the limit.
func (p *publication) start(ctx context.Context, before *publishGroup) error {
	if err := p.b.checkMessage(&p.message); err != nil {
		return p.describe(err)
	}
	if err := ctx.Err(); err != nil {
		return p.describe(err)
	}
	if p.message.ID == "" {
		p.made = p.b.made.Add(1)
	}
	if p.began = 0; p.b.inFlight.Crowded() {
		p.began = p.b.now()
		before.submit()
		if err := p.approach(p.b.guard.Shield(ctx)); err != nil {
			return p.describe(err)
		}
	}
	if !p.b.inFlight.Enter(p.cost(), false) {
		p.began = cmp.Or(p.began, p.b.now())
		before.submit()
		// Without the shield a panic in ctx would leave the waiter in the line.
		if err := p.b.inFlight.Acquire(p.b.guard.Shield(ctx), p.cost(), false); err != nil {
			p.came()
			return p.describe(err)
		}
	}
	p.b.startDelay(&p.message)
	p.ctx = ctx
	return nil
}

// approach waits if p goes to a full queue while too many publishes wait at full queues.
func (p *publication) approach(ctx context.Context) error {
	// A routing error is ignored here. It is returned when p is routed for good.
	targets, _ := p.route(nil)
	for _, id := range targets {
		if shard := p.b.placement.of(id); shard != nil {
			near, err := shard.approach(ctx, id, p.cost())
			if p.near = near; near || err != nil {
				return err
			}
		}
	}
	return nil
}

// Publish routes m, and returns when every queue that it was routed to has stored it durably. As in AMQP, a message
// that no queue gets is dropped unless it is Mandatory. If you know the name of the queue use Enqueue instead. A job of
// a Kind that is addressed to a queue is never dropped: if the queue does not exist, the error is ErrNotFound.
//
// Publish blocks while Options.MaxPending, MaxPendingBytes or MemoryLimit is reached, and while a queue is full whose
// Overflow is Block.
//
// An error that matches ErrUnknownOutcome means that m may or may not be stored, so publish it again with the same
// Message.ID. That is so if ctx ended or the log failed while m was on its way, or if only some of the queues took it
// where each queue has its own log.
//
// A *RejectedError names the queues that refused m. The other queues, if there are any, have stored it.
//
// After any other error m is not stored: ErrUnroutable, ErrNotFound, ErrNoExchange, ErrTooMany (see MaxExchangeHops), an
// *InvalidError, ErrDiskFull, ErrMemoryFull with ctx.Err(), ErrClosed, ErrStorage, ErrNotLeader, ErrQueueGone or
// ctx.Err().
func (b *Broker) Publish(ctx context.Context, m Message) error {
	_, err := b.publish(ctx, (*machine.Message)(&m))
	return err
}

// publish is Publish. made is the id that m gets if it has none.
func (b *node) publish(ctx context.Context, m *machine.Message) (made machine.MessageID, err error) {
	var t ticket
	if b.convoys.takes(b, m) {
		t = b.takeSeat(ctx, m)
	}
	if t.convoy == nil {
		return b.publishAlone(ctx, m)
	}
	made = b.messageID(t.made)
	if t.role == sleeps { // here and no deeper: each frame costs a cache miss when the caller is woken
		if t.convoy.woken.Wait(); t.convoy.allStored() {
			return made, nil
		}
	}
	return made, t.await(ctx, m)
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

func unknownOutcome(ctx context.Context, m *machine.Message) error {
	return errorf("publish to %.255q: %w: %w", m.Exchange, ErrUnknownOutcome, ctx.Err())
}

// PublishAsync is Publish without the wait for durability. The Confirm is never nil, and has the error if m is refused.
// The Confirms of one goroutine's publishes to the same queues are done in order.
//
// PublishAsync blocks only while Options.MaxPending, MaxPendingBytes or MemoryLimit is reached, until ctx ends. In a
// cluster it also blocks to ask the other nodes before it says that no queue gets m.
//
// Publishes that wait for room in a full queue, whose Overflow is Block, are counted separately: at Options.MaxPending
// of them, further publishes to full queues block, and no others. Those that wait stay until they are stored, even if
// ctx ends.
func (b *Broker) PublishAsync(ctx context.Context, m Message) *Confirm {
	c := newConfirm()
	p := &c.pub
	p.b, p.owner, p.message = b.node, c, machine.Message(m)
	if err := p.start(ctx, nil); err != nil {
		p.message = machine.Message{}
		c.published(p, err)
		return c
	}
	p.submit()
	return c
}

// batch is the publisher of PublishBatch.
type batch struct {
	pubs    []publication
	told    []atomic.Pointer[error] // the outcomes; each is written once, before left is decremented for it. Nil: still to come
	left    atomic.Int64
	failed  atomic.Bool
	outcome chan struct{} // closed when left is 0
}

// stored is the outcome of every stored message.
var stored error

func (t *batch) published(p *publication, err error) {
	if err == nil {
		t.told[p.index].Store(&stored)
	} else {
		refused := err // a copy, so that err does not escape to the heap in the usual case
		t.told[p.index].Store(&refused)
		t.failed.Store(true)
	}
	if t.left.Add(-1) == 0 {
		close(t.outcome)
	}
}

// publishGroup collects consecutive publications of a batch that go to the same transient queue. They are proposed together.
type publishGroup struct {
	shard *shard
	log   *local.MemoryLog // of shard; nil: the company is empty
	ps    []Proposal       // each a publication
}

// add routes p. It joins the company if it goes to the same queue; otherwise it is submitted by itself.
func (c *publishGroup) add(p *publication) {
	shard := p.aim(c)
	if shard == nil {
		return
	}
	log, _ := shard.log.(*local.MemoryLog)
	if log != c.log {
		c.submit()
	}
	if log == nil {
		p.proposeTo(shard)
		return
	}
	c.shard, c.log, c.ps = shard, log, append(c.ps, p)
	if len(c.ps) == local.MemoryAtOnce {
		c.submit()
	}
}

// submit proposes the collected publications. c may be nil.
func (c *publishGroup) submit() {
	if c == nil || len(c.ps) == 0 {
		return
	}
	if err := c.shard.orGone(c.log.ProposeAll(c.ps)); err != nil {
		for _, p := range c.ps {
			if p, ok := p.(*publication); ok {
				p.proposed(err)
			}
		}
	}
	c.log, c.ps = nil, c.ps[:0]
}

// outcomes returns the outcome of each message as it is now, and whether any is an error. For a message without an
// outcome the error matches ErrUnknownOutcome and why. The log may deliver outcomes meanwhile; they do not change the
// result.
func (t *batch) outcomes(why error) (errs []error, failed bool) {
	errs = make([]error, len(t.told))
	for i := range errs {
		if told := t.told[i].Load(); told != nil {
			errs[i] = *told
		} else {
			errs[i] = publishError(&t.pubs[i].message, errorf("%w: %w", ErrUnknownOutcome, why))
		}
		failed = failed || errs[i] != nil
	}
	return errs, failed
}

// PublishBatch publishes all messages of ms in order, and waits once for all of them. If any of them is not stored, or
// may not be, the error is a *BatchError with the outcome of each message as Publish would return it.
//
// If ctx ends first, messages that are confirmed by then have a nil error and refused ones their refusal. All others
// have an error that matches ErrUnknownOutcome and ctx.Err(): publish these again, with the same Message.ID.
func (b *Broker) PublishBatch(ctx context.Context, ms []Message) error {
	if len(ms) == 0 {
		return nil
	}
	t := &batch{pubs: make([]publication, len(ms)), told: make([]atomic.Pointer[error], len(ms)), outcome: make(chan struct{})}
	t.left.Store(int64(len(ms)))
	var together publishGroup
	for i := range ms {
		p := &t.pubs[i]
		p.b, p.owner, p.message, p.index = b.node, t, machine.Message(ms[i]), int32(i)
		if err := p.start(ctx, &together); err != nil {
			t.published(p, err)
			continue
		}
		together.add(p)
	}
	together.submit()
	_, known := chans.Await(ctx, t.outcome)
	if known && !t.failed.Load() {
		return nil
	}
	if !known {
		for i := range t.pubs {
			t.pubs[i].abandon(ctx.Err())
		}
	}
	errs, failed := t.outcomes(ctx.Err())
	if !failed {
		return nil // the last outcome came just as ctx ended
	}
	return errorf("publish a batch: %w", &BatchError{Errs: errs})
}

// Enqueue puts m into the queue of that name, and returns its Message.ID: that of m, or the one that the broker
// generated. It returns when the queue has stored m durably.
//
// Errors are those of Publish, with one exception. If there is no such queue Publish drops the message, as AMQP does,
// while Enqueue returns ErrNotFound with the name. If the error matches ErrUnknownOutcome the id is returned too, so
// that the call can be repeated with it (see Dedup), or Find can tell whether m is in the queue.
//
// The queue gets m whatever its Exchange and RoutingKey say, so a message that was delivered from elsewhere can be
// passed on as it is. In a delivery these fields are the default exchange and the name of the queue.
//
// For the same effect with PublishAsync, PublishBatch, PublishAtomic and Delivery.AckAndPublish, set RoutingKey to the
// name of the queue and Mandatory to true. A wrong name is then ErrUnroutable. The result of Kind.Message needs neither.
func (b *Broker) Enqueue(ctx context.Context, queue string, m Message) (id string, err error) {
	m.Exchange, m.RoutingKey, m.Mandatory = "", queue, true
	made, err := b.publish(ctx, (*machine.Message)(&m))
	var wrong *InvalidError
	switch {
	case errors.Is(err, ErrUnroutable), errors.As(err, &wrong) && wrong.Field == "Message.RoutingKey": // no queue can have such a name
		return "", errorf("enqueue: %w", backend.NoQueue(queue))
	case err != nil && !errors.Is(err, ErrUnknownOutcome):
		return "", err
	case m.ID != "":
		return m.ID, err
	}
	return made.String(), err
}
