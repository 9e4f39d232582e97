package replica

import (
	"context"
	"errors"
	"time"

	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/backend"
	"github.com/boursemq/bourse/internal/errtext"
	"github.com/boursemq/bourse/internal/machine"
)

// A Raft group is stopped if it has lost its majority while the cluster goes on. Whatever serves other groups too must not wait for it:
// the scheduler, the forwarder, a Work on several queues or shards, and a shutdown.

// stopCheck is how often a call that waits looks whether its group has stopped.
const stopCheck = 250 * time.Millisecond

var errStopped = errtext.Errorf("%w: too few replicas of the queue are up", engine.ErrNoQuorum)

// stopped reports whether the group is stopped, and whether it ever can be.
func (r *Replica) stopped() (is, may bool) {
	if r.env.On.Stopped == nil {
		return false, false
	}
	return r.env.On.Stopped(r)
}

// callUnlessStopped is Call, but returns errStopped instead of waiting for a stopped group. The command may then still be applied, and
// pending gets its answer.
func (r *Replica) callUnlessStopped(ctx context.Context, how Durability, encode Encoder) (_ engine.Answer, pending *PendingCall, _ error) {
	if _, may := r.stopped(); !may || ctx.Err() != nil {
		a, err := r.Call(ctx, how, encode)
		return a, nil, err
	}
	p, err := r.Begin(ctx, how, encode)
	if err != nil {
		return engine.Answer{}, nil, err
	}
	for {
		if is, _ := r.stopped(); is {
			return engine.Answer{}, p, errStopped
		}
		again := make(chan struct{})
		stop := r.env.Clock.AfterFunc(stopCheck, func() { close(again) })
		select {
		case <-again:
			continue
		case <-p.done:
		case <-ctx.Done():
		}
		stop()
		a, err := p.Wait()
		return a, nil, err
	}
}

// attachLater takes a consumer of a stopped group for attached. If the group refuses it when it is back, the consumer ends as one that was
// cut off, and its next attach gets the reason.
func (c *Consumer) attachLater(pending *PendingCall) {
	c.announce()
	go func() { // ends with the answer, which comes at the latest when the log is closed
		<-pending.done
		refused := pending.err == nil && pending.answer.Code != machine.AnswerOK
		if refused || pending.err != nil && !errors.Is(pending.err, engine.ErrUnknownOutcome) {
			c.end(backend.ErrCutOff)
			return
		}
		c.arrive()
	}()
}
