package amqp

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse"
)

func TestUnackedListReusesItsMemory(t *testing.T) {
	var l unackedList
	d := new(bourse.Delivery)
	deliver := func() {
		l.lastTag++
		l.add(unacked{tag: l.lastTag, delivery: d})
	}
	const burst, prefetch = 10_000, 100
	for range burst {
		deliver()
	}
	for tag := range uint64(burst - prefetch) {
		l.take(tag + 1)
	}
	flow := func() {
		for range 3 * burst {
			l.take(l.lastTag - prefetch + 1)
			deliver()
		}
	}
	flow()
	arrayEnd := func() *unacked { return &l.entries[:cap(l.entries)][cap(l.entries)-1] }
	before := arrayEnd()
	flow()
	require.Same(t, before, arrayEnd(), "the entries stay in one array")
	require.LessOrEqual(t, len(l.memory), 8*prefetch, "the memory of the burst is freed")
	tags := l.upTo(nil, 0)
	require.Len(t, tags, prefetch)
	require.Equal(t, l.lastTag-prefetch+1, tags[0])
}
