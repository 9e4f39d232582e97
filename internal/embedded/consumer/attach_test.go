package consumer

// Goal: a state without its queue ends a consumer only if the queue was deleted. Method: a log that lets the test answer the attach, and
// such a state between the attach and its answer.

import (
	"fmt"
	"testing"
	"testing/synctest"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/logapi"
	"github.com/boursemq/bourse/internal/machine"
)

// askedLog hands its proposals to the test.
type askedLog struct {
	logapi.Log
	asked chan logapi.Proposal
}

func (l askedLog) Propose(p logapi.Proposal) error {
	p.AppendTo(nil)
	l.asked <- p
	return nil
}

func TestAStateFromBeforeTheQueue(t *testing.T) {
	states := map[string]func(*Set){
		"snapshot": (*Set).ResyncLocked,
		"host":     func(s *Set) { s.resyncFromHostLocked(&feedBatch{}) },
	}
	for name, replace := range states {
		for _, deleted := range []bool{false, true} {
			t.Run(fmt.Sprint(name, " deleted=", deleted), func(t *testing.T) {
				synctest.Test(t, func(t *testing.T) { attachAcross(t, replace, deleted) })
			})
		}
	}
}

func attachAcross(t *testing.T, replace func(*Set), deleted bool) {
	r, log := newTestReplica(), askedLog{asked: make(chan logapi.Proposal)}
	r.log.Open(log)
	loseQueue := func() {
		r.state.Look(func(m *machine.Machine) {
			delete(m.Queues, testQueue.ID)
			replace(r.set)
		})
	}
	go func() { // ends with the answer
		attach := <-log.asked
		loseQueue()
		if !deleted {
			r.state.Look(func(m *machine.Machine) { m.Queues[testQueue.ID] = &machine.Queue{} })
		}
		attach.Done(logapi.Answer{Code: machine.AnswerOK}, nil)
	}()
	c := r.attach(t, 1)
	synctest.Wait()
	if !deleted {
		require.NoError(t, c.Err())
		loseQueue()
	}
	require.ErrorIs(t, c.Err(), engine.ErrQueueGone)
}
