package consumer

import (
	"errors"

	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/backend"
	"github.com/boursemq/bourse/internal/embedded/commandlog"
	"github.com/boursemq/bourse/internal/logapi"
	"github.com/boursemq/bourse/internal/machine"
	"github.com/boursemq/bourse/internal/model"
)

func (c *Consumer) AckUpTo(tag uint64) error {
	c.settlements.enter()
	defer c.settlements.leave()
	c.mu.Lock()
	err, transient, long := c.ended, (*ackUpToProposal)(nil), false
	if err == nil && tag > 0 {
		if m := c.merged.Load(); m != nil {
			tag, transient = c.upToMerged(m, tag)
		}
		long = tag > c.ackedTo+machine.AckStep
		c.ackedTo = max(c.ackedTo, tag)
		c.mustCheck.Store(true)
	}
	c.mu.Unlock()
	if errors.Is(err, engine.ErrClosed) {
		err = backend.ErrUnknownDelivery
	}
	if err == nil && tag > 0 {
		err = (&ackUpToProposal{consumer: c, tag: tag}).propose(long)
		c.noteAckedUpTo(tag)
	}
	if err == nil && transient != nil {
		err = transient.propose(c.prefetch.Load() > machine.AckStep)
	}
	return err
}

// ackUpToProposal is the proposal of an AckUpTo.
type ackUpToProposal struct {
	freesSpace
	consumer *Consumer
	tag      uint64
	at       model.Instant // read before Propose, like settleProposal.at
}

// propose passes a to the log. A long range is acked in steps first; if a step fails, the final command does the rest.
func (a *ackUpToProposal) propose(long bool) error {
	c := a.consumer
	for long && c.Err() == nil {
		c.state.Lock()
		step := machine.AckUpTo{Queue: c.queue.ID, Consumer: c.id, Tag: c.state.MachineLocked().StepUpTo(c.queue.ID, c.id, a.tag)}
		c.state.Unlock()
		long = step.Tag < a.tag
		if long {
			_, err := c.log.Call(c.session(), commandlog.LazilyEvenIfFull, step.AppendTo)
			long = err == nil
		}
	}
	a.at = c.env.Now()
	return c.log.Engine().Propose(a)
}

func (a *ackUpToProposal) AppendTo(dst []byte) []byte {
	return machine.AckUpTo{Queue: a.consumer.queue.ID, Consumer: a.consumer.id, Tag: a.tag}.AppendTo(dst, a.consumer.env.Now())
}

func (a *ackUpToProposal) CanWait() bool { return a.consumer.ackCanWait(a.at) }

func (a *ackUpToProposal) Done(logapi.Answer, error) { a.consumer.deliveriesEndedUpTo(a.tag) }
