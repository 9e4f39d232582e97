package system

import (
	"context"
	"sync/atomic"

	"github.com/boursemq/bourse/bench"
	"github.com/boursemq/bourse/bench/peers/internal/workload"
)

// logBytes is the size of the floor's file, and of the log that bourse preallocates beside it: 1 GiB for each second of a round. Both reuse
// their space, so the size has a limit that keeps the start short. It is lower on a slow disk, where a round writes less.
func (e Env) logBytes() int64 {
	most := int64(1 << 30)
	if e.Delays.Fsync > 0 {
		most = 256 << 20
	}
	return min(max(int64(e.Round.Seconds()*(1<<30)), 32<<20), most)
}

type floorClient struct {
	*bench.FloorLog
	queues [workload.W3Queues]*bench.FloorQueue
	stored [workload.W3Queues]atomic.Int64 // confirmed since the last Purge; the floor itself keeps no backlog
}

func startFloor(_ context.Context, r *Running) (client, error) {
	log, err := bench.OpenFloorLog(r.group.Dir, r.env.logBytes(), workload.BodyBytes)
	if err != nil {
		return nil, err
	}
	c := &floorClient{FloorLog: log}
	for i := range c.queues {
		c.queues[i] = log.NewQueue()
	}
	return c, nil
}

func (c *floorClient) Declare(context.Context, int) error { return nil }

func (c *floorClient) Publish(_ context.Context, queue int, body []byte) error {
	c.stored[queue].Add(1)
	return <-c.queues[queue].Publish(body)
}

func (c *floorClient) Stream(_ context.Context, queue int, next func([]byte) []byte) error {
	q, n := c.queues[queue], int64(0)
	defer func() { c.stored[queue].Add(n) }()
	return stream(next,
		func(body []byte) (<-chan error, error) { return q.Publish(body), nil },
		func(done <-chan error) error { n++; return <-done })
}

func (c *floorClient) Consume(_ context.Context, use workload.Consumers, handle func([]byte)) (func() error, error) {
	return startEach(use.Queues, func(queue int) (func() error, error) {
		stop := c.queues[queue].Consume(workload.InFlight, handle)
		return func() error { stop(); return nil }, nil
	})
}

func (c *floorClient) Purge(_ context.Context, queue int) (int, error) {
	return int(c.stored[queue].Swap(0)), nil
}
