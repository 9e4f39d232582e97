package route

import (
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
