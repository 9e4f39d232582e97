package protocol

import (
	"github.com/boursemq/bourse/internal/backend"
	"github.com/boursemq/bourse/internal/model"
)

// FeatureHandlers is among Welcome.Features if the server reads the following frames.
const FeatureHandlers = "handlers"

// These are FramePublish and FrameCall for the request of a handler, see backend.ForHandler. Their bodies begin with its backend.Pool, as
// a string.
const (
	FrameHandlerPublish = 20
	FrameHandlerCall    = 21
)

// MaxPoolQueues is the highest number of queues in the pool of a request. Each request carries their names, and the server checks them.
const MaxPoolQueues = 64

// PoolFor returns the pool that a request for m carries. Of a pool that is too large, that is only the queue which m names.
func PoolFor(pool backend.Pool, m *model.Message) backend.Pool {
	count := 0
	for range pool.Queues() {
		count++
	}
	switch {
	case count <= MaxPoolQueues:
		return pool
	case m.Exchange == "" && pool.Serves(m.RoutingKey):
		return backend.NewPool(m.RoutingKey)
	}
	return backend.NewPool()
}

// Lane is a set of publishes that keep their order while they are blocked, and hold up no others. Each pool of handlers has its own
// lanes, since the other publishes may be waiting for it.
type Lane struct {
	Destination
	Pool backend.Pool
}

// LaneOf returns the lane of m.
func LaneOf(m *model.Message, pool backend.Pool) Lane {
	return Lane{Destination: DestinationOf(m), Pool: pool}
}
