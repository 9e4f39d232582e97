package replica

import (
	"cmp"
	"context"
	"errors"
	"sync"
	"time"

	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/backend"
	"github.com/boursemq/bourse/internal/chans"
	"github.com/boursemq/bourse/internal/errtext"
	"github.com/boursemq/bourse/internal/machine"
	"github.com/boursemq/bourse/internal/model"
)

func (c *Consumer) Check(t backend.Ticket) error {
	from := c.of(t.Overlay)
	if !c.marked.Load() && !from.marked.Load() {
		return nil
	}
	c.mu.Lock()
	ended := c.ended // the overlay may learn of it later
	c.mu.Unlock()
	from.mu.Lock()
	defer from.mu.Unlock()
	ended = cmp.Or(ended, from.ended)
	switch {
	case errors.Is(ended, engine.ErrClosed):
		return backend.ErrUnknownDelivery
	case errors.Is(ended, backend.ErrCutOff):
		return backend.ErrStaleDelivery
	case ended != nil:
		return ended
	case t.Tag <= from.ackedTo:
		return backend.ErrUnknownDelivery
	case from.stale[t.Tag] == backend.ByAbort:
		return errAbortedDelivery
	case from.stale[t.Tag] != backend.NotWithdrawn:
		return backend.ErrStaleDelivery
	}
	return nil
}

func (c *Consumer) Settle(ctx context.Context, v backend.Settlement) (accepted bool, err error) {
	var awaited *awaitedSettling
	if v.Sync {
		awaited = &awaitedSettling{ctx: ctx, outcome: make(chan error, 1)}
	}
	if err := c.accept(&v, awaited); err != nil || awaited == nil {
		return err == nil, err
	}
	err, known := chans.Await(ctx, awaited.outcome)
	if !known {
		err = errtext.Errorf("%w: %w", engine.ErrUnknownOutcome, ctx.Err())
	}
	return true, err
}

// accept proposes a settlement, through awaited unless that is nil. If it returns nil, the settlement will be in the log before the
// consumer's detach.
func (c *Consumer) accept(v *backend.Settlement, awaited *awaitedSettling) error {
	c.settlements.enter()
	defer c.settlements.leave()
	if err := c.Check(v.Ticket); err != nil {
		return c.tooLate(v.Ticket, err)
	}
	if v.Spacing != 0 {
		v.Pause = c.space(v.Pause, v.Spacing)
	}
	from := c.of(v.Overlay)
	if v.Result != nil && from.dropsResult() {
		v.Result = nil
	}
	if awaited == nil {
		return from.send(v)
	}
	awaited.set(from, v)
	return from.Replica.Log.Propose(awaited)
}

func (c *Consumer) Ack(t backend.Ticket) error {
	c.settlements.enter()
	defer c.settlements.leave()
	if err := c.Check(t); err != nil {
		return c.tooLate(t, err)
	}
	return c.of(t.Overlay).send(&backend.Settlement{Ticket: t, Verdict: model.SettleAck})
}

// tooLate returns err, the result of Check. The consumer is done with a withdrawn delivery once it tries to settle it.
func (c *Consumer) tooLate(t backend.Ticket, err error) error {
	if errors.Is(err, backend.ErrStaleDelivery) {
		c.Abandon(t)
	}
	return err
}

// space lengthens pause so that the message returns at least spacing after the previous one.
func (c *Consumer) space(pause, spacing time.Duration) time.Duration {
	for now := int64(c.env.Now()); ; {
		last := c.spaced.Load()
		if next := min(max(last, now)+int64(spacing), now+int64(model.MaxDelay)); c.spaced.CompareAndSwap(last, next) {
			return min(max(pause, time.Duration(next-now)), model.MaxDelay)
		}
	}
}

// dropsResult reports whether the result of a job must be dropped because the disk is full. A result can be larger than the message that
// its ack frees. The steps of a flow keep their results, since later steps need them.
func (c *Consumer) dropsResult() bool {
	if !c.Replica.Scarce() || c.Replica.IsGuest() || c.Replica.hasSteps(c.queue.ID) {
		return false
	}
	if minute := 1 + int64(c.env.Now()/machine.Instant(time.Minute)); c.Replica.resultsDropped.Swap(minute) != minute {
		c.env.Log.Warn("jobs are acked without their results, since the disk is full", "queue", c.queue.DeclaredName())
	}
	return true
}

// send proposes a settlement whose caller does not wait.
func (c *Consumer) send(v *backend.Settlement) error {
	if log := c.Replica.Local; log != nil && v.Verdict == model.SettleAck && v.Result == nil {
		return c.ackAsync(log, v.Tag, v.Slot)
	}
	p, _ := settlings.Get().(*settling) // the pool holds nothing else
	p.set(c, v)
	return c.Replica.Log.Propose(p)
}

// settlings saves an allocation for each settlement.
var settlings = sync.Pool{New: func() any { return new(settling) }}

// settling is the proposal of a settlement whose caller does not wait.
type settling struct {
	consuming
	consumer *Consumer
	command  model.Settle
	at       model.Instant // read before Propose, which may call AppendTo under a lock
}

func (p *settling) set(c *Consumer, v *backend.Settlement) {
	p.at = c.env.Now()
	p.consumer = c
	p.command = model.Settle{
		Queue: c.queue.ID, Consumer: c.id, Tag: v.Tag, Slot: v.Slot, Kind: v.Verdict, Pause: v.Pause, Note: v.Note,
	}
	if v.Verdict == model.SettleDone {
		p.command.Key = model.KeyOf([]byte(v.Note))
	}
	if v.Result != nil {
		p.command.Result = *v.Result
	}
}

func (p *settling) AppendTo(dst []byte) []byte { return p.command.AppendTo(dst, p.at) }

// CanWait lets the log of a cluster collect acks, see engine.Proposal.
func (p *settling) CanWait() bool {
	return p.command.Kind == model.SettleAck && p.consumer.ackCanWait(p.at)
}

func (p *settling) Done(_ engine.Answer, err error) {
	p.report(err)
	*p = settling{}
	settlings.Put(p)
}

func (p *settling) report(err error) {
	c := p.consumer
	c.returned(p.command.Tag)
	if err != nil {
		c.listener.Notify(backend.NotSettled, c.ticket(p.command.Tag, p.command.Slot))
	}
	c.notify(backend.Answered)
}

// awaitedSettling is the proposal of a settlement whose caller waits until it is durable.
type awaitedSettling struct {
	settling
	ctx     context.Context
	outcome chan error // capacity 1, sent by Done
}

func (*awaitedSettling) Durable() bool { return true }

func (*awaitedSettling) CanWait() bool { return false }

// Patience implements storage.Impatient.
func (p *awaitedSettling) Patience() context.Context { return p.consumer.env.Guard.Shield(p.ctx) }

func (p *awaitedSettling) Done(a engine.Answer, err error) {
	p.report(err)
	switch {
	case err != nil:
	case a.Code == machine.AnswerStale:
		err = backend.ErrStaleDelivery
	case a.Code == machine.AnswerGone:
		err = engine.ErrQueueGone
	}
	p.outcome <- err
}

func (c *Consumer) Requeue(t backend.Ticket) <-chan struct{} {
	from := c.of(t.Overlay)
	p := &requeuing{done: make(chan struct{})}
	p.set(from, &backend.Settlement{Ticket: t, Verdict: model.SettleRelease, Pause: model.NotStarted})
	if err := from.Replica.Log.Propose(p); err != nil {
		p.Done(engine.Answer{}, err)
	}
	return p.done
}

// requeuing is the proposal of a Requeue.
type requeuing struct {
	settling
	done chan struct{}
}

func (p *requeuing) Done(_ engine.Answer, err error) {
	if c := p.consumer; err != nil {
		c.listener.Notify(backend.NotSettled, c.ticket(p.command.Tag, p.command.Slot))
	}
	close(p.done)
}

func (c *Consumer) Extend(t backend.Ticket, by time.Duration) (model.Instant, error) {
	return (&extending{consumer: c.of(t.Overlay), ticket: t, by: by, taken: true}).propose()
}

// extending is the proposal of an Extend.
type extending struct {
	consumer *Consumer
	ticket   backend.Ticket
	by       time.Duration
	taken    bool          // the delivery has left the buffer, so the listener hears of a failure
	until    model.Instant // set by AppendTo
}

func (e *extending) propose() (until model.Instant, err error) {
	e.consumer.acksDue.Store(0) // the new deadline may be earlier
	if err := e.consumer.Replica.Log.Propose(e); err != nil {
		return 0, err
	}
	return e.until, nil
}

func (e *extending) AppendTo(dst []byte) []byte {
	c, now := e.consumer, e.consumer.env.Now()
	e.until = now + model.Instant(e.by)
	return model.Settle{
		Queue: c.queue.ID, Consumer: c.id, Tag: e.ticket.Tag, Slot: e.ticket.Slot, Kind: model.SettleExtend, Pause: e.by,
	}.AppendTo(dst, now)
}

func (e *extending) Durable() bool { return false }

// Done reports no failure for a message that was cancelled, because its handler may finish.
func (e *extending) Done(a engine.Answer, err error) {
	if e.taken && (err != nil || a.Code != machine.AnswerOK && !e.consumer.Withdrawn(e.ticket).Removed()) {
		e.consumer.listener.Notify(backend.NotExtended, e.ticket)
	}
}

func (c *Consumer) AckUpTo(tag uint64) error {
	c.settlements.enter()
	defer c.settlements.leave()
	c.mu.Lock()
	err, transient, long := c.ended, (*acking)(nil), false
	if err == nil && tag > 0 {
		if j := c.merged.Load(); j != nil {
			tag, transient = c.upToMerged(j, tag)
		}
		long = tag > c.ackedTo+machine.AckStep
		c.ackedTo = max(c.ackedTo, tag)
		c.marked.Store(true)
	}
	c.mu.Unlock()
	if errors.Is(err, engine.ErrClosed) {
		err = backend.ErrUnknownDelivery
	}
	if err == nil && tag > 0 {
		err = (&acking{consumer: c, tag: tag}).propose(long)
	}
	if err == nil && transient != nil {
		err = transient.propose(c.prefetch.Load() > machine.AckStep)
	}
	return err
}

// acking is the proposal of an AckUpTo.
type acking struct {
	consuming
	consumer *Consumer
	tag      uint64
	at       model.Instant // read before Propose, like settling.at
}

// propose passes a to the log. A long range is acked in steps first; if a step fails, the final command does the rest.
func (a *acking) propose(long bool) error {
	c := a.consumer
	for long && c.Err() == nil {
		c.Replica.mu.Lock()
		step := machine.AckUpTo{Queue: c.queue.ID, Consumer: c.id, Tag: c.Replica.m.StepUpTo(c.queue.ID, c.id, a.tag)}
		c.Replica.mu.Unlock()
		long = step.Tag < a.tag
		if long {
			_, err := c.Replica.Call(c.env.Mode.Lifetime(c.id), Passing, step.AppendTo)
			long = err == nil
		}
	}
	a.at = c.env.Now()
	return c.Replica.Log.Propose(a)
}

func (a *acking) AppendTo(dst []byte) []byte {
	return machine.AckUpTo{Queue: a.consumer.queue.ID, Consumer: a.consumer.id, Tag: a.tag}.AppendTo(dst, a.consumer.env.Now())
}

func (a *acking) CanWait() bool { return a.consumer.ackCanWait(a.at) }

func (a *acking) Done(engine.Answer, error) { a.consumer.returnedUpTo(a.tag) }

// AckAtomically calls publish, which must commit the ack of a delivery together with its messages.
func (c *Consumer) AckAtomically(ack *backend.AtomicAck, publish func(in *Replica, ack model.Settle) error) error {
	from := c.of(ack.Overlay)
	err := publish(from.Replica, model.Settle{Queue: c.queue.ID, Consumer: from.id, Tag: ack.Tag, Slot: ack.Slot, Result: ack.Result})
	if err == nil {
		from.returned(ack.Tag)
	}
	return err
}
