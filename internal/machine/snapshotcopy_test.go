package machine

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse/internal/model"
	"github.com/boursemq/bourse/internal/wire"
)

// A copy has the state of its source, and the memory of its packed blocks, also after a shift in time.
func TestACopySharesTheBacklog(t *testing.T) {
	w, q := newStepWorld(t, model.Settings{Priorities: 3})
	for i := range 600 {
		m := model.Message{Priority: uint8(i % 2 * 2)}
		w.now++
		if i%97 == 0 {
			m.TTL = time.Hour // such a message is not in the blocks
		}
		w.enqueue(q[0], &m, nil)
	}
	source := w.groups[0].m
	state := source.AppendTo(nil)
	copied, err := source.View().ReadCopy(wire.NewReader(state))
	require.NoError(t, err)
	copied.Check()
	require.Equal(t, state, copied.AppendTo(nil))

	copied.shift(model.Instant(time.Minute))
	for _, level := range []int{0, 2} {
		all, shared := source.Queues[q[0]].ready.SharedBlocks(level, &copied.Queues[q[0]].ready)
		require.Positive(t, all)
		require.Equal(t, all, shared)
	}
	require.Equal(t, state, source.AppendTo(nil))
}
