package flowgraph_test

// Goal: NumberOf finds exactly the linked steps, however their messages are interleaved with those of other flows and queues.

import (
	"fmt"
	"math/rand/v2"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse/internal/machine/flowgraph"
	"github.com/boursemq/bourse/internal/model"
)

// A queue has such a state after a restart if all its steps have ended, and flow.Steps may then ask for one that is on its way.
func TestNumberOfBeforeTheFirstLink(t *testing.T) {
	_, ok := new(flowgraph.State).NumberOf(model.IDKey{Low: 1}, 1)
	require.False(t, ok)
}

func TestNumberOf(t *testing.T) {
	type stepOfFlow struct {
		flow model.IDKey
		step model.StepKey
	}
	// The two flows have the same hashes.
	flows, random := []model.IDKey{{High: 1, Low: 1<<64 - 1}, {High: 2, Low: 1<<64 - 1}}, rand.New(rand.NewPCG(1, 2))
	var s flowgraph.State
	numbers, last := map[stepOfFlow]uint64{}, uint64(0) // 0: not linked
	for from := 1; from < 2000; from += 100 {
		for _, flow := range flows {
			for i := from; i < from+100; i++ {
				step := stepOfFlow{flow, model.StepKey(i)}
				numbers[step] = 0
				switch {
				case from > 1500:
					step.step = model.StepKeyOf(fmt.Sprint("step-", i))
				case from > 700 && random.IntN(2) == 0: // it is in another shard
					continue
				}
				last++
				s.Link(last, flow, step.step, false)
				numbers[step] = last
				if random.IntN(3) == 0 {
					s.End(last, &flowgraph.Event{Kind: flowgraph.EventDone}, false)
					numbers[step] = 0
				}
			}
		}
	}
	s.Check(func(uint64) bool { return true })
	for step, want := range numbers {
		number, ok := s.NumberOf(step.flow, step.step)
		require.Equal(t, want != 0, ok, step)
		require.True(t, !ok || number == want, step)
	}
}
