package replica

// Goal: a state without its queue ends a consumer only if the queue was deleted. Method: the log of lead_test.go, and such a state between
// an attach and its answer.

import (
	"context"
	"fmt"
	"testing"
	"testing/synctest"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/backend"
	"github.com/boursemq/bourse/internal/machine"
	"github.com/boursemq/bourse/internal/model"
)

type attachingMode struct{ followerMode }

func (attachingMode) UnlessDegraded(context.Context, func(context.Context) error) error { return nil }
func (attachingMode) NewConsumer(*Replica) model.ConsumerID                             { return 1 }
func (attachingMode) Lifetime(model.ConsumerID) context.Context                         { return context.Background() }

func TestAStateFromBeforeTheQueue(t *testing.T) {
	states := map[string]func(*Replica){
		"snapshot": (*Replica).resyncLocked,
		"host":     func(r *Replica) { r.beginVisitLocked(&news{}) },
	}
	for name, replace := range states {
		for _, deleted := range []bool{false, true} {
			t.Run(fmt.Sprint(name, " deleted=", deleted), func(t *testing.T) {
				synctest.Test(t, func(t *testing.T) { attachAcross(t, replace, deleted) })
			})
		}
	}
}

func attachAcross(t *testing.T, replace func(*Replica), deleted bool) {
	r, log := newTestReplica(), askedLog{asked: make(chan engine.Proposal)}
	r.env.Mode = attachingMode{}
	r.Opened(log)
	def := model.QueueDef{ID: 7}
	loseQueue := func() {
		r.mu.Lock()
		defer r.mu.Unlock()
		delete(r.m.Queues, def.ID)
		replace(r)
	}
	go func() { // ends with the answer
		attach := <-log.asked
		loseQueue()
		if !deleted {
			r.m.Queues[def.ID] = &machine.Queue{}
		}
		attach.Done(engine.Answer{Code: machine.AnswerOK}, nil)
	}()
	c, err := r.Attach(t.Context(), def, backend.AttachOptions{Prefetch: 1}, backend.Signal(nil))
	require.NoError(t, err)
	synctest.Wait()
	if !deleted {
		require.NoError(t, c.Err())
		loseQueue()
	}
	require.ErrorIs(t, c.Err(), engine.ErrQueueGone)
}
