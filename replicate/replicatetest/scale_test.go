package replicatetest

// Goal: the queues outlive all nodes and volumes with which they began. Method: real clusters, in parallel.

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/internal/test/testenv"
)

func newWithMessage(t *testing.T) *Cluster {
	c := New(t, 3, bourse.Options{})
	require.NoError(t, c.Broker(0).Declare(t.Context(), bourse.Queue{Name: "mail"}))
	require.NoError(t, c.Broker(0).Publish(t.Context(), bourse.Message{RoutingKey: "mail", Body: []byte("kept")}))
	return c
}

func requireMessage(t *testing.T, b *bourse.Broker) {
	d, err := b.Get(t.Context(), "mail")
	require.NoError(t, err)
	require.Equal(t, "kept", string(d.Body))
}

func TestAddedNodesTakeThePlaceOfRemovedOnes(t *testing.T) {
	testenv.NotQuick(t)
	t.Parallel()
	c := newWithMessage(t)
	require.Equal(t, []int{3, 4}, []int{c.Add(), c.Add()})
	require.True(t, c.Broker(4).Health().Ready)
	c.Remove(0)
	c.Kill(1)
	c.Remove(1)
	require.Len(t, c.nodes[4].latest.Load().engine.Report().Members, 3)

	c.Kill(2)
	requireMessage(t, c.Broker(4))
}

func TestWipedNodeGetsTheQueuesBack(t *testing.T) {
	testenv.NotQuick(t)
	t.Parallel()
	c := newWithMessage(t)
	before := c.nodes[0].latest.Load().engine.Node()
	c.Wipe(0)
	c.Restart(0)
	require.NotEqual(t, before, c.nodes[0].latest.Load().engine.Node())

	c.Kill(1)
	requireMessage(t, c.Broker(0))

	c.Wipe(1)
	c.Kill(2)
	c.Restart(1) // it does not wait, since two nodes run but only one of them votes
	require.False(t, c.Broker(1).Health().Ready)
}
