package admin

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"sync"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/internal/backend"
)

// On a broker from package remote every call is a round trip. Without a server, Check blocks, and the calls that have no error, such as
// Stats, return empty results. This file keeps the handlers from presenting those as the state of the broker.

// connectionOf returns the connection of b to its server, or nil if the queues of b are in this process.
func connectionOf(b *bourse.Broker) backend.Connection {
	c, _ := backend.PartsOf(b).Backend.(backend.Connection)
	return c
}

// isClosed never waits for a server: a client is live until it is closed.
func isClosed(b *bourse.Broker) bool { return !b.Health().Live && b.Check() != nil }

// unavailable returns why b can answer no request now, or nil. It does not block.
func unavailable(b *bourse.Broker) error {
	if isClosed(b) {
		return refusal("closed", "the broker is closed")
	}
	return disconnected(b)
}

// notConnected begins Health.WhyNotReady of a client without a connection. The rest names the addresses of its servers.
const notConnected = "not connected to a server"

// disconnected returns an error if b is a client that has no connection now. It does not block.
func disconnected(b *bourse.Broker) error {
	c := connectionOf(b)
	if c == nil {
		return nil
	}
	ended, cancel := context.WithCancel(context.Background())
	cancel()
	err := c.Await(ended, false)
	if errors.Is(err, backend.ErrDisconnected) {
		return refusal("disconnected", "the broker is unreachable: %s", cmp.Or(b.Health().WhyNotReady, notConnected))
	}
	return err
}

// noAnswer is the error for an empty result of Stats or Activity. The connection may seem intact, as when the server is paused.
func noAnswer(b *bourse.Broker) error {
	return cmp.Or(unavailable(b), refusal("disconnected", "the broker is unreachable: its server does not respond"))
}

// readStats is Broker.Stats with an error.
func readStats(b *bourse.Broker) (bourse.Stats, error) {
	if err := disconnected(b); err != nil {
		return bourse.Stats{}, err
	}
	stats := b.Stats()
	if len(stats.Queues) == 0 && stats.Memory.Limit == 0 && connectionOf(b) != nil {
		return stats, noAnswer(b)
	}
	return stats, nil
}

// maxRemoteLookups bounds the calls of Broker.Consumers that one request makes through a connection.
const maxRemoteLookups = 16

// findAtPrefetch returns the names of the queues and shards that have a backlog, and only consumers at their prefetch limit. Through a
// connection it examines only the largest backlogs, concurrently, so that it takes one round trip however many queues there are.
func findAtPrefetch(b *bourse.Broker, queues []bourse.QueueStats) map[string]bool {
	var suspects []*bourse.QueueStats
	var collect func([]bourse.QueueStats)
	collect = func(all []bourse.QueueStats) {
		for i := range all {
			q := &all[i]
			if q.Ready > 0 && !q.Paused && q.Consumers > 0 && q.Unacked > 0 {
				suspects = append(suspects, q)
			}
			collect(q.Shards)
		}
	}
	collect(queues)

	var lookups sync.WaitGroup
	run := func(lookup func()) { lookup() }
	if connectionOf(b) != nil {
		slices.SortStableFunc(suspects, func(x, y *bourse.QueueStats) int { return cmp.Compare(y.Ready, x.Ready) })
		suspects = suspects[:min(len(suspects), maxRemoteLookups)]
		run = lookups.Go
	}
	hasRoom := make([]bool, len(suspects))
	for i, q := range suspects {
		run(func() {
			hasRoom[i] = slices.ContainsFunc(b.Consumers(q.Name), func(c bourse.ConsumerStats) bool { return !c.Standby && !atPrefetch(c) })
		})
	}
	lookups.Wait()
	found := map[string]bool{}
	for i, q := range suspects {
		found[q.Name] = !hasRoom[i]
	}
	return found
}
