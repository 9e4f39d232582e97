package consumer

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
	"github.com/boursemq/bourse/internal/logapi"
	"github.com/boursemq/bourse/internal/machine"
	"github.com/boursemq/bourse/internal/model"
)

func (c *Consumer) Check(t backend.Ticket) error {
	from := c.side(t.Overlay)
	if !c.mustCheck.Load() && !from.mustCheck.Load() {
		return nil
	}
	c.mu.Lock()
	ended := c.ended // the consumer in the overlay may end later than c
	c.mu.Unlock()
	from.mu.Lock()
	defer from.mu.Unlock()
	ended = cmp.Or(ended, from.ended)
	switch {
	case errors.Is(ended, engine.ErrClosed):
		return backend.ErrUnknownDelivery
	case errors.Is(ended, backend.ErrSessionLost) && !errors.Is(ended, backend.ErrStandby):
		return backend.ErrStaleDelivery
	case ended != nil:
		return ended
	case t.Tag <= from.ackedTo:
		return backend.ErrUnknownDelivery
	case from.withdrawn[t.Tag] == backend.ByAbort:
		return errAbortedDelivery
	case from.withdrawn[t.Tag] != backend.NotWithdrawn:
		return backend.ErrStaleDelivery
	}
	return nil
}

// Settle proposes an ack, nack, reject or release. The machine decides what follows when it applies the command. After a nack, it requeues
// the message with a backoff, or asks the forwarder of package embedded to dead-letter it if it is over its retry limit.
func (c *Consumer) Settle(ctx context.Context, s backend.Settlement) (accepted bool, err error) {
	var awaited *syncSettleProposal
	if s.Sync {
		awaited = &syncSettleProposal{ctx: ctx, outcome: make(chan error, 1)}
	}
	if err := c.proposeSettlement(&s, awaited); err != nil || awaited == nil {
		return err == nil, err
	}
	err, known := chans.Await(ctx, awaited.outcome)
	if !known {
		err = errtext.Errorf("%w: %w", engine.ErrUnknownOutcome, ctx.Err())
	}
	return true, err
}

// proposeSettlement proposes s as a model.Settle command. awaited is the proposal to use if the caller waits for the outcome, and otherwise
// nil. If there is no error, the command will be in the log before the consumer's detach.
func (c *Consumer) proposeSettlement(s *backend.Settlement, awaited *syncSettleProposal) error {
	c.settlements.enter()
	defer c.settlements.leave()
	if err := c.Check(s.Ticket); err != nil {
		return c.refuse(s, err)
	}
	if s.Spacing != 0 {
		s.Pause = c.spacedPause(s.Pause, s.Spacing)
	}
	from := c.side(s.Overlay)
	if s.Result != nil && from.dropsResult() {
		s.Result = nil
	}
	if s.Note != "" && from.dropsErrorText(s) {
		s.Note = ""
	}
	if (s.Ran != 0 || s.Failure != "") && !from.recordsAttempts() {
		s.Ran = 0
		s.Failure = ""
	}
	if awaited == nil {
		return c.settled(from.send(s))
	}
	awaited.set(from, s)
	return c.settled(from.log.Engine().Propose(awaited))
}

// settled takes the result of proposing a settlement for the application, and returns it. It records a success with noteSettled.
func (c *Consumer) settled(err error) error {
	if err == nil {
		c.noteSettled()
	}
	return err
}

func (c *Consumer) Ack(t backend.Ticket) error {
	c.settlements.enter()
	defer c.settlements.leave()
	if err := c.Check(t); err != nil {
		return c.refuse(&backend.Settlement{Ticket: t, Verdict: model.SettleAck}, err)
	}
	return c.settled(c.side(t.Overlay).send(&backend.Settlement{Ticket: t, Verdict: model.SettleAck}))
}

// refuse returns err, an error of Check. A consumer that tries to settle a withdrawn delivery is done with it, so the delivery's message
// group and its flow need not wait any longer.
func (c *Consumer) refuse(s *backend.Settlement, err error) error {
	switch {
	case !errors.Is(err, backend.ErrStaleDelivery):
	case s.Succeeds():
		c.AckRemoved(s.Ticket, s.Result)
	default:
		c.Abandon(s.Ticket)
	}
	return err
}

// spacedPause lengthens pause so that the message is due at least spacing after the previous message that was released with a spacing.
func (c *Consumer) spacedPause(pause, spacing time.Duration) time.Duration {
	for now := int64(c.env.Now()); ; {
		last := c.spacedTo.Load()
		if next := min(max(last, now)+int64(spacing), now+int64(model.MaxDelay)); c.spacedTo.CompareAndSwap(last, next) {
			return min(max(pause, time.Duration(next-now)), model.MaxDelay)
		}
	}
}

// recordsAttempts reports whether a settlement should carry the details of its attempt.
func (c *Consumer) recordsAttempts() bool {
	queue := c.Settings()
	return queue.KeepsHistory() && !c.log.LowOnSpace()
}

// dropsResult reports whether the result of a job must be dropped because the disk is full. A result can be larger than the message that
// its ack frees. The steps of a flow keep their results, since later steps need them.
func (c *Consumer) dropsResult() bool {
	if !c.log.LowOnSpace() || c.state.IsProxy() || c.queueHasSteps() {
		return false
	}
	if minute := 1 + int64(c.env.Now()/model.Instant(time.Minute)); c.set.resultsDropped.Swap(minute) != minute {
		c.env.Log.Warn("jobs are acked without their results, since the disk is full", "queue", c.queue.DeclaredName())
	}
	return true
}

// dropsErrorText reports whether a failure must be stored without its text because the disk is full. The steps of a flow keep theirs, since
// the text tells the flow whether the attempt was interrupted.
func (c *Consumer) dropsErrorText(s *backend.Settlement) bool {
	failed := s.Verdict == model.SettleNack || s.Verdict == model.SettleReject
	return failed && !c.log.AdmitErrorText(s.Note) && !c.queueHasSteps()
}

func (c *Consumer) queueHasSteps() (has bool) {
	c.state.InQueue(c.queue.ID, func(q *machine.Queue) { has = q.HasSteps() })
	return has
}

// send proposes a settlement whose caller does not wait.
func (c *Consumer) send(s *backend.Settlement) error {
	if log := c.log.Local(); log != nil && s.Verdict == model.SettleAck && s.Result == nil && s.Ran == 0 {
		return c.ackAsync(log, s.Tag, s.Slot)
	}
	p, _ := settleProposals.Get().(*settleProposal) // the pool holds nothing else
	p.set(c, s)
	return c.log.Engine().Propose(p)
}

// settleProposals saves an allocation for each settlement.
var settleProposals = sync.Pool{New: func() any { return new(settleProposal) }}

// settleProposal is the proposal of a settlement whose caller does not wait.
type settleProposal struct {
	freesSpace
	consumer *Consumer
	command  model.Settle
	at       model.Instant // read before Propose, which may call AppendTo under a lock
}

func (p *settleProposal) set(c *Consumer, s *backend.Settlement) {
	p.at = c.env.Now()
	p.consumer = c
	p.command = model.Settle{
		Queue: c.queue.ID, Consumer: c.id, Tag: s.Tag, Slot: s.Slot, Kind: s.Verdict, Pause: s.Pause, Note: s.Note,
		Ran: s.Ran, Failure: s.Failure,
	}
	if s.Verdict == model.SettleDone {
		p.command.Key = model.KeyOf([]byte(s.Note))
	}
	if s.Result != nil {
		p.command.Result = *s.Result
	}
}

func (p *settleProposal) AppendTo(dst []byte) []byte { return p.command.AppendTo(dst, p.at) }

// CanWait lets the log of a cluster collect acks, see logapi.Proposal.
func (p *settleProposal) CanWait() bool {
	return p.command.Kind == model.SettleAck && p.consumer.ackCanWait(p.at)
}

func (p *settleProposal) Done(_ logapi.Answer, err error) {
	p.report(err)
	*p = settleProposal{}
	settleProposals.Put(p)
}

func (p *settleProposal) report(err error) {
	c := p.consumer
	c.deliveryEnded(p.command.Tag)
	if err != nil {
		c.listener.Notify(backend.NotSettled, c.ticket(p.command.Tag, p.command.Slot))
	}
	c.notify(backend.Answered)
}

// syncSettleProposal is the proposal of a settlement whose caller waits until it is durable.
type syncSettleProposal struct {
	settleProposal
	ctx     context.Context
	outcome chan error // capacity 1, sent by Done
}

func (*syncSettleProposal) Durable() bool { return true }

func (*syncSettleProposal) CanWait() bool { return false }

// Patience implements storage.Impatient.
func (p *syncSettleProposal) Patience() context.Context { return p.consumer.env.Guard.Shield(p.ctx) }

func (p *syncSettleProposal) Done(a logapi.Answer, err error) {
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
	from := c.side(t.Overlay)
	from.noteAbandoned(t.Tag)
	p := &requeueProposal{done: make(chan struct{})}
	p.set(from, &backend.Settlement{Ticket: t, Verdict: model.SettleRelease, Pause: model.NotStarted})
	if err := from.log.Engine().Propose(p); err != nil {
		p.Done(logapi.Answer{}, err)
	}
	return p.done
}

// requeueProposal is the proposal of a Requeue.
type requeueProposal struct {
	settleProposal
	done chan struct{}
}

func (p *requeueProposal) Done(_ logapi.Answer, err error) {
	c := p.consumer
	c.leaveGate(p.command.Tag, p.command.Tag)
	if err != nil {
		c.listener.Notify(backend.NotSettled, c.ticket(p.command.Tag, p.command.Slot))
	}
	close(p.done)
}

// AckAtomically calls publish, which must commit the ack of a delivery together with some messages. from is the consumer that has the
// delivery: c, or its consumer in the overlay.
func (c *Consumer) AckAtomically(ack *backend.AtomicAck, publish func(from *Consumer, ack model.Settle) error) error {
	from := c.side(ack.Overlay)
	err := publish(from, model.Settle{Queue: c.queue.ID, Consumer: from.id, Tag: ack.Tag, Slot: ack.Slot, Result: ack.Result})
	if err == nil {
		from.deliveryEnded(ack.Tag)
	}
	return c.settled(err)
}

// freesSpace is embedded in the proposals of settlements and prefetches. They wait for no fsync. A full disk takes them, because consumers
// free space.
type freesSpace struct{}

func (freesSpace) Durable() bool { return false }

// Early implements localengine.Early.
func (freesSpace) Early() bool { return true }

// Frees implements storage.Freer.
func (freesSpace) Frees() bool { return true }
