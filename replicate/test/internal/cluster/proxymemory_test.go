package cluster

import (
	"bytes"
	"context"
	"errors"
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/internal/outbound"
	"github.com/boursemq/bourse/internal/test/brokertest"
	"github.com/boursemq/bourse/internal/test/inspect"
	"github.com/boursemq/bourse/internal/test/testenv"
	"github.com/boursemq/bourse/replicate/internal/test/testkit"
)

// It does not run in parallel with other tests, since they share the heap.
func TestProxiesBoundWhatTheyReadAhead(t *testing.T) {
	testkit.InBubble(t, testProxiesBoundWhatTheyReadAhead)
}

func testProxiesBoundWhatTheyReadAhead(t *testing.T) {
	const consumers, size = 16, 1 << 20
	c := newJoinCluster(t, 3, 3)
	c.base.Replicas = 1
	c.base.Groups = 1
	c.memoryLimit = 8 << 20
	all, queues, ctx := c.launch(), queueNames(consumers), ctxOf(t)
	declarations := []bourse.Declaration{bourse.Exchange{Name: "all", Kind: bourse.Fanout}}
	for _, name := range queues {
		declarations = append(declarations, bourse.Queue{Name: name, AtomicSet: "all"}, bourse.Binding{Exchange: "all", Queue: name})
	}
	c.ok(all[0].broker.Declare(ctx, declarations...))
	c.ok(all[0].broker.PauseMoves(ctx, true))
	c.settle(all...)
	_, proxies := hostsAndProxies(all, c.nodesOf(all[0], queues[0]))
	proxying, body := proxies[0].broker, brokertest.Noise(0, size)
	c.ok(proxying.Publish(ctx, bourse.Message{Exchange: "all", Body: body}))

	growth := brokertest.HeapGrowth()
	var subs []*bourse.Subscription
	for _, name := range queues {
		subs = append(subs, brokertest.Consume(t, proxying, name, 1))
	}
	require.Less(t, growth(), int64(consumers*size/2))

	// As a server does: each body is dropped for the later ones, and comes from the host again.
	var kept []*outbound.Body
	for _, sub := range subs[:4] {
		var account outbound.Account
		d, err := sub.Next(outbound.WithAccount(ctx, &account))
		c.ok(err)
		kept = append(kept, account.Claim(d.Body))
		account.Release()
	}
	var account outbound.Account
	for m, err := range proxying.Browse(outbound.WithAccount(ctx, &account), queues[0], bourse.BrowseOptions{}) {
		c.ok(err)
		kept = append(kept, account.Claim(m.Body))
	}
	account.Release()
	require.Len(t, kept, 5)
	for _, k := range kept {
		got := make([]byte, size)
		_, err := k.ReadAt(got, 0)
		c.ok(err)
		require.True(t, bytes.Equal(body, got))
	}
}

// Goal: the memory limit of a node holds, whichever node publishes. Method: a node that stores no queue fills one.
func TestFullHostBlocksThePublishersOfOtherNodes(t *testing.T) {
	testenv.NotQuick(t)
	simulate(t, func(t *testing.T) {
		c := newJoinCluster(t, 3, 3)
		c.base.Replicas = 1
		c.base.Groups = 1
		c.memoryLimit = 8 << 20
		all, ctx := c.launch(), ctxOf(t)
		c.ok(all[0].broker.Declare(ctx, bourse.Queue{Name: "long", AtomicSet: "both"}, bourse.Queue{Name: "short", AtomicSet: "both"}))
		c.ok(all[0].broker.PauseMoves(ctx, true))
		c.settle(all...)
		hosts, proxies := hostsAndProxies(all, c.nodesOf(all[0], "long"))
		host, proxying := hosts[0].broker, proxies[0].broker
		message := bourse.Message{RoutingKey: "long"}
		batch := slices.Repeat([]bourse.Message{message}, 500)
		for full := false; !full; {
			soon, cancel := context.WithTimeout(ctx, 5*time.Second)
			err := proxying.PublishBatch(soon, batch)
			cancel()
			full = errors.Is(err, bourse.ErrMemoryFull)
			require.True(t, full || err == nil, err)
			memory := inspect.Stats(t, host).Memory
			require.LessOrEqual(t, memory.Used, memory.Limit)
		}
		require.True(t, inspect.Stats(t, host).Memory.Full)
		_, err := proxying.TryPublish(ctx, message)
		require.ErrorIs(t, err, bourse.ErrMemoryFull)
		c.ok(proxying.Publish(ctx, bourse.Message{RoutingKey: "short"}))

		blocked := make(chan error, 1)
		go func() { blocked <- proxying.Publish(ctx, message) }() // ends with the purge
		passes(time.Second)
		require.Empty(t, blocked)
		_, err = proxying.Purge(ctx, "long")
		c.ok(err)
		c.ok(<-blocked)
	})
}
