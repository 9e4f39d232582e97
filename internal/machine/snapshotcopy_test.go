package machine

import (
	"runtime"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse/internal/logapi"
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

func TestACopySharesTheDelayedMessages(t *testing.T) {
	const messages = 3000
	w, q := newStepWorld(t, model.Settings{})
	source := w.groups[0].m
	queue := source.Queues[q[0]]
	due := source.Now + model.Instant(time.Hour)
	for range messages { // the world would check the whole machine after each command
		e := Entry{Seq: queue.NextSeq, Ref: logapi.Ref(queue.NextSeq), Failures: 1, HasOptional: true}
		queue.NextSeq++
		queue.setOptional(optional{seq: e.Seq, start: due})
		queue.lastErrors.Put(e.Seq, "x")
		queue.delay(e, due)
	}
	state := source.AppendTo(nil)
	allocated := func(read func(wire.Reader) (*Machine, error)) (*Machine, uint64) {
		var before, after runtime.MemStats
		runtime.GC()
		runtime.ReadMemStats(&before)
		m, err := read(wire.NewReader(state))
		runtime.ReadMemStats(&after)
		require.NoError(t, err)
		return m, after.TotalAlloc - before.TotalAlloc
	}
	_, whole := allocated(func(r wire.Reader) (*Machine, error) { return ReadMachine(r, func(logapi.Ref) {}) })
	copied, shared := allocated(source.View().ReadCopy)
	require.Less(t, shared, whole/10)
	require.Equal(t, state, copied.AppendTo(nil))

	copied.shift(model.Instant(time.Minute))
	require.Equal(t, state, source.AppendTo(nil), "a change of the copy leaves the source alone")
}
