package machine

import (
	"slices"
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
		theirs, own := source.Queues[q[0]].ready.levels[level].packed.blocks, copied.Queues[q[0]].ready.levels[level].packed.blocks
		theirs = slices.DeleteFunc(slices.Clone(theirs), func(p *packedBlock) bool { return p.n == 1 })
		require.NotEmpty(t, theirs)
		for _, p := range theirs {
			require.True(t, slices.ContainsFunc(own, func(o *packedBlock) bool { return o.n > 1 && &o.deltas[0] == &p.deltas[0] }))
		}
	}
	require.Equal(t, state, source.AppendTo(nil))
}
