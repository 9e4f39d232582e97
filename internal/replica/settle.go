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
)

// Check implements backend.Settler.
func (s *Consumer) Check(t backend.Ticket) error {
	from := s.of(t.Overlay)
	if !s.marked.Load() && !from.marked.Load() {
		return nil
	}
	s.mu.Lock()
	ended := s.ended // the overlay may learn of it later
	s.mu.Unlock()
	from.mu.Lock()
	defer from.mu.Unlock()
	switch ended = cmp.Or(ended, from.ended); {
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

// Settle implements backend.Settler.
func (s *Consumer) Settle(ctx context.Context, v backend.Settlement) (accepted bool, err error) {
	var awaited *awaitedSettling
	if v.Sync {
		awaited = &awaitedSettling{ctx: ctx, outcome: make(chan error, 1)}
	}
	if err := s.accept(&v, awaited); err != nil || awaited == nil {
		return err == nil, err
	}
	err, known := chans.Await(ctx, awaited.outcome)
	if !known {
		err = errtext.Errorf("%w: %w", engine.ErrUnknownOutcome, ctx.Err())
	}
	return true, err
}

// accept proposes a verdict, with awaited unless that is nil. If it returns nil, the verdict will be in the log before the end of the
// consumer.
func (s *Consumer) accept(v *backend.Settlement, awaited *awaitedSettling) error {
	s.verdicts.enter()
	defer s.verdicts.leave()
	if err := s.Check(v.Ticket); err != nil {
		if errors.Is(err, backend.ErrStaleDelivery) {
			s.Abandon(v.Ticket)
		}
		return err
	}
	if v.Spacing != 0 {
		v.Pause = s.space(v.Pause, v.Spacing)
	}
	from := s.of(v.Overlay)
	if v.Result != nil && from.sparesDisk() {
		v.Result = nil
	}
	if awaited == nil {
		return from.send(v)
	}
	awaited.set(from, v)
	return from.Replica.Log.Propose(awaited)
}

// space lengthens pause so that the message returns at least spacing after the previous one.
func (s *Consumer) space(pause, spacing time.Duration) time.Duration {
	for now := int64(s.env.Now()); ; {
		last := s.spaced.Load()
		if next := min(max(last, now)+int64(spacing), now+int64(machine.MaxDelay)); s.spaced.CompareAndSwap(last, next) {
			return min(max(pause, time.Duration(next-now)), machine.MaxDelay)
		}
	}
}

// sparesDisk reports whether the result of a job must be dropped because the disk is full. Results can be larger than the messages
// that their acks free.
func (s *Consumer) sparesDisk() bool {
	if !s.Replica.Scarce() {
		return false
	}
	if minute := 1 + int64(s.env.Now()/machine.Instant(time.Minute)); s.Replica.resultsDropped.Swap(minute) != minute {
		s.env.Log.Warn("jobs are acked without their results, since the disk is full", "queue", s.queue.WholeName())
	}
	return true
}

// send proposes a verdict whose caller does not wait.
func (s *Consumer) send(v *backend.Settlement) error {
	if log := s.Replica.Local; log != nil && v.Verdict == machine.VerdictAck && v.Result == nil {
		return s.ackLate(log, v.Tag, v.Slot)
	}
	p, _ := settlings.Get().(*settling) // the pool holds nothing else
	p.set(s, v)
	return s.Replica.Log.Propose(p)
}

// settlings keeps a verdict from costing an allocation.
var settlings = sync.Pool{New: func() any { return new(settling) }}

// settling is the proposal of a verdict whose caller does not wait.
type settling struct {
	consuming
	sub     *Consumer
	command machine.Settle
	at      machine.Instant // read before Propose, which may call AppendTo under a lock
}

func (p *settling) set(s *Consumer, v *backend.Settlement) {
	p.sub, p.at = s, s.env.Now()
	p.command = machine.Settle{
		Queue: s.queue.ID, Consumer: s.id, Tag: v.Tag, Slot: v.Slot, Verdict: v.Verdict, Pause: v.Pause, Note: v.Note,
	}
	if v.Verdict == machine.VerdictDone {
		p.command.Key = machine.KeyOf([]byte(v.Note))
	}
	if v.Result != nil {
		p.command.Result = *v.Result
	}
}

// AppendTo implements Proposal.
func (p *settling) AppendTo(dst []byte) []byte { return p.command.AppendTo(dst, p.at) }

// Done implements Proposal.
func (p *settling) Done(_ engine.Answer, err error) {
	p.report(err)
	*p = settling{}
	settlings.Put(p)
}

func (p *settling) report(err error) {
	s := p.sub
	s.returned(p.command.Tag)
	if err != nil {
		s.listener.Notify(backend.NotSettled, s.ticket(p.command.Tag, p.command.Slot))
	}
	s.notify(backend.Answered)
}

// awaitedSettling is the proposal of a verdict whose caller waits until it is durable.
type awaitedSettling struct {
	settling
	ctx     context.Context
	outcome chan error // capacity 1, sent by Done
}

// Durable implements Proposal.
func (*awaitedSettling) Durable() bool { return true }

// Patience implements storage.Impatient.
func (p *awaitedSettling) Patience() context.Context { return p.sub.env.Guard.Shield(p.ctx) }

// Done implements Proposal.
func (p *awaitedSettling) Done(a engine.Answer, err error) {
	switch p.report(err); {
	case err != nil:
	case a.Code == machine.AnswerStale:
		err = backend.ErrStaleDelivery
	case a.Code == machine.AnswerGone:
		err = engine.ErrQueueGone
	}
	p.outcome <- err
}

// Requeue implements backend.Settler.
func (s *Consumer) Requeue(t backend.Ticket) <-chan struct{} {
	from := s.of(t.Overlay)
	p := &requeuing{done: make(chan struct{})}
	p.set(from, &backend.Settlement{Ticket: t, Verdict: machine.VerdictRelease, Pause: machine.NotStarted})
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

// Done implements Proposal.
func (p *requeuing) Done(_ engine.Answer, err error) {
	if s := p.sub; err != nil {
		s.listener.Notify(backend.NotSettled, s.ticket(p.command.Tag, p.command.Slot))
	}
	close(p.done)
}

// Extend implements backend.Settler.
func (s *Consumer) Extend(t backend.Ticket, by time.Duration) (machine.Instant, error) {
	return (&extending{sub: s.of(t.Overlay), ticket: t, by: by, taken: true}).propose()
}

// extending is the proposal of an Extend.
type extending struct {
	sub    *Consumer
	ticket backend.Ticket
	by     time.Duration
	taken  bool            // the delivery has left the buffer, so the listener hears of a failure
	until  machine.Instant // set by AppendTo
}

func (e *extending) propose() (until machine.Instant, err error) {
	if err := e.sub.Replica.Log.Propose(e); err != nil {
		return 0, err
	}
	return e.until, nil
}

// AppendTo implements Proposal.
func (e *extending) AppendTo(dst []byte) []byte {
	s, now := e.sub, e.sub.env.Now()
	e.until = now + machine.Instant(e.by)
	return machine.Settle{
		Queue: s.queue.ID, Consumer: s.id, Tag: e.ticket.Tag, Slot: e.ticket.Slot, Verdict: machine.VerdictExtend, Pause: e.by,
	}.AppendTo(dst, now)
}

// Durable implements Proposal.
func (e *extending) Durable() bool { return false }

// Done implements Proposal. A message that was cancelled is no reason to report a failure, because its handler may finish.
func (e *extending) Done(a engine.Answer, err error) {
	if e.taken && (err != nil || a.Code != machine.AnswerOK && !e.sub.Withdrawn(e.ticket).Removed()) {
		e.sub.listener.Notify(backend.NotExtended, e.ticket)
	}
}

// AckUpTo implements backend.Settler.
func (s *Consumer) AckUpTo(tag uint64) error {
	s.verdicts.enter()
	defer s.verdicts.leave()
	s.mu.Lock()
	err, beside, long := s.ended, (*acking)(nil), false
	if err == nil && tag > 0 {
		if j := s.merged.Load(); j != nil {
			tag, beside = s.upToMerged(j, tag)
		}
		long = tag > s.ackedTo+machine.AckStep
		s.ackedTo = max(s.ackedTo, tag)
		s.marked.Store(true)
	}
	s.mu.Unlock()
	if errors.Is(err, engine.ErrClosed) {
		err = backend.ErrUnknownDelivery
	}
	if err == nil && tag > 0 {
		err = (&acking{sub: s, tag: tag}).propose(long)
	}
	if err == nil && beside != nil {
		err = beside.propose(s.prefetch > machine.AckStep)
	}
	return err
}

// acking is the proposal of an AckUpTo.
type acking struct {
	consuming
	sub *Consumer
	tag uint64
}

// propose passes a to the log. If it may be long, steps come before it. One that fails leaves the rest to a.
func (a *acking) propose(long bool) error {
	s := a.sub
	for long && s.Err() == nil {
		s.Replica.mu.Lock()
		step := machine.AckUpTo{Queue: s.queue.ID, Consumer: s.id, Tag: s.Replica.m.StepUpTo(s.queue.ID, s.id, a.tag)}
		s.Replica.mu.Unlock()
		if long = step.Tag < a.tag; long {
			_, err := s.Replica.Call(s.env.Mode.Lifetime(s.id), Passing, step.AppendTo)
			long = err == nil
		}
	}
	return s.Replica.Log.Propose(a)
}

// AppendTo implements Proposal.
func (a *acking) AppendTo(dst []byte) []byte {
	return machine.AckUpTo{Queue: a.sub.queue.ID, Consumer: a.sub.id, Tag: a.tag}.AppendTo(dst, a.sub.env.Now())
}

// Done implements Proposal.
func (a *acking) Done(engine.Answer, error) { a.sub.returnedUpTo(a.tag) }

// AckAtomically has publish commit the ack of a delivery together with messages.
func (s *Consumer) AckAtomically(ack *backend.AtomicAck, publish func(in *Replica, ack machine.Settle) error) error {
	from := s.of(ack.Overlay)
	err := publish(from.Replica, machine.Settle{Queue: s.queue.ID, Consumer: from.id, Tag: ack.Tag, Slot: ack.Slot, Result: ack.Result})
	if err == nil {
		from.returned(ack.Tag)
	}
	return err
}
