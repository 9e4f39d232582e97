package replica

// Goal: a state without its queue ends a consumer only if the queue was deleted. Method: the log of lead_test.go, and such a state between
// an attach and its answer.

import (
	"context"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/backend"
	"github.com/boursemq/bourse/internal/machine"
)

type attachingMode struct{ followerMode }

func (attachingMode) UnlessDegraded(context.Context, func(context.Context) error) error { return nil }
func (attachingMode) NewConsumer(*Replica) machine.ConsumerID                           { return 1 }
func (attachingMode) Lifetime(machine.ConsumerID) context.Context                       { return context.Background() }

func TestAStateFromBeforeTheQueue(t *testing.T) {
	states := map[string]func(*Replica){
		"snapshot": (*Replica).resyncLocked,
		"host":     func(r *Replica) { r.beginVisitLocked(&news{}) },
	}
	for name, replace := range states {
		for second, want := range map[uint64]error{machine.AnswerOK: nil, machine.AnswerGone: engine.ErrNotFound} {
			r, log := newTestReplica(), askedLog{asked: make(chan engine.Proposal)}
			r.env.Mode = attachingMode{}
			r.Opened(log)
			loseQueue := func() {
				r.mu.Lock()
				defer r.mu.Unlock()
				replace(r)
			}
			var c *Consumer
			result := make(chan error, 1)
			go func() { // ends with the answers below
				var err error
				c, err = r.Attach(t.Context(), machine.QueueDef{ID: 7}, backend.AttachOptions{Prefetch: 1}, backend.Signal(nil))
				result <- err
			}()
			first := <-log.asked
			loseQueue()
			first.Done(engine.Answer{Code: machine.AnswerOK}, nil)
			select {
			case again := <-log.asked:
				again.Done(engine.Answer{Code: second}, nil)
			case err := <-result:
				t.Fatalf("%s: Attach has returned %v without asking again", name, err)
			}
			require.ErrorIs(t, <-result, want, name)
			if want == nil {
				require.NoError(t, c.Err(), name)
				loseQueue()
				require.ErrorIs(t, c.Err(), engine.ErrQueueGone, name)
			}
		}
	}
}
