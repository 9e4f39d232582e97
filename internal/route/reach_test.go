package route

import (
	"strconv"
	"testing"

	"github.com/stretchr/testify/require"
)

func TestReachFollowsBindingsAndAlternates(t *testing.T) {
	top := declared(t, queue{"direct"}, queue{"alternate"}, queue{"unbound"},
		Exchange{Name: "first", Alternate: "missing"}, Exchange{Name: "second", Alternate: "headers"},
		Exchange{Name: "headers", Kind: HeadersMatch},
		Binding{Exchange: "first", Queue: "direct"}, Binding{Exchange: "first", Destination: "second"},
		Binding{Exchange: "second", Destination: "first"}, Binding{Exchange: "headers", Queue: "alternate"})
	queues, byKey := top.Reach("first")
	require.Equal(t, []QueueID{top.Target("direct"), top.Target("alternate")}, queues)
	require.False(t, byKey, "a headers exchange is on the way")
}

func TestReachWithKeyAssumesAnyHeaders(t *testing.T) {
	top := declared(t, queue{"matched"}, queue{"keyed"}, queue{"other key"}, queue{"unmatched"},
		Exchange{Name: "headers", Kind: HeadersMatch, Alternate: "rest"}, Exchange{Name: "direct"}, Exchange{Name: "rest"},
		Binding{Exchange: "headers", Queue: "matched"}, Binding{Exchange: "headers", Destination: "direct"},
		Binding{Exchange: "direct", Queue: "keyed", Key: "a"}, Binding{Exchange: "direct", Queue: "other key", Key: "b"},
		Binding{Exchange: "rest", Queue: "unmatched", Key: "a"})
	require.Equal(t, []QueueID{top.Target("matched"), top.Target("keyed"), top.Target("unmatched")}, top.ReachWithKey("headers", "a"))
	require.Empty(t, top.ReachWithKey("missing", "a"))
}

func TestReachWithKeyHasNoLimitOfHops(t *testing.T) {
	ds := []any{Exchange{Name: "headers", Kind: HeadersMatch}}
	for i := range MaxExchangeHops + 1 {
		name := strconv.Itoa(i)
		ds = append(ds, queue{name}, Exchange{Name: name})
		ds = append(ds, Binding{Exchange: "headers", Destination: name}, Binding{Exchange: name, Queue: name})
	}
	require.Len(t, declared(t, ds...).ReachWithKey("headers", ""), MaxExchangeHops+1)
}
