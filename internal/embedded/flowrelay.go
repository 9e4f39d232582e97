package embedded

import (
	"context"
	"errors"
	"sync"
	"time"

	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/embedded/commandlog"
	"github.com/boursemq/bourse/internal/embedded/replica"
	"github.com/boursemq/bourse/internal/invariant"
	"github.com/boursemq/bourse/internal/machine"
	"github.com/boursemq/bourse/internal/model"
)

// courier carries the parcels of flows between the Raft groups that this node leads and the others. A single process has none. Routes are
// served concurrently, so that a group without a leader holds up only its own steps.
type courier struct {
	node *Node
	ctx  context.Context // ends with stop
	quit context.CancelFunc

	workers sync.WaitGroup
	mu      invariant.Mutex // guards below; taken under Replica.mu
	started bool
	running int
	line    []parcelRoute        // that wait for a worker
	routes  map[parcelRoute]bool // in line or being served; true: ordered since its worker last looked
}

// parcelRoute is an outbox. The zero value stands for a look at which destinations still exist.
type parcelRoute struct{ from, to model.QueueID }

const (
	mostCouriers     = 64
	minParcelBackoff = 50 * time.Millisecond
)

func newCourier(n *Node) *courier {
	c := &courier{node: n, routes: map[parcelRoute]bool{}}
	c.ctx, c.quit = context.WithCancel(context.Background())
	return c
}

func (c *courier) start() {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.started = c.node.Placement.Separate
	c.hireLocked()
}

func (c *courier) stop() {
	c.mu.Lock()
	c.started = false
	c.mu.Unlock()
	c.quit()
	c.workers.Wait()
}

func (c *courier) rerouted() { c.order(0, 0) }

// order does not block.
func (c *courier) order(from, to model.QueueID) {
	c.mu.Lock()
	defer c.mu.Unlock()
	route := parcelRoute{from, to}
	if _, known := c.routes[route]; !known {
		c.line = append(c.line, route)
	}
	c.routes[route] = true
	c.hireLocked()
}

func (c *courier) hireLocked() {
	for c.started && len(c.line) > 0 && c.running < mostCouriers {
		route := c.line[0]
		c.line = c.line[1:]
		c.routes[route] = false
		c.running++
		c.workers.Go(func() { // ends with one parcel or with c.ctx; stop waits for it
			c.serve(route)
			c.mu.Lock()
			defer c.mu.Unlock()
			c.running--
			if c.routes[route] {
				c.line = append(c.line, route)
			} else {
				delete(c.routes, route)
			}
			c.hireLocked()
		})
	}
}

// serve repeats a parcel until it has arrived, or another node has to send it.
func (c *courier) serve(route parcelRoute) {
	for tries := 0; ; tries++ {
		err := c.try(route)
		if err == nil || c.ctx.Err() != nil {
			return
		}
		if tries == 5 {
			c.node.Log.Warn("the steps of flows are held up between two Raft groups", "from", c.node.QueueName(route.from),
				"to", c.node.QueueName(route.to), "err", err)
		}
		due := make(chan struct{})
		stop := c.node.Clock.AfterFunc(min(minParcelBackoff<<min(tries, 10), maxMoveBackoff), func() { close(due) })
		select {
		case <-due:
		case <-c.ctx.Done():
			stop()
			return
		}
	}
}

func (c *courier) try(route parcelRoute) error {
	p := c.node.Placement
	if route == (parcelRoute{}) {
		c.findDeleted()
		return nil
	}
	source, err := c.replicaOf(route.from)
	if err != nil || source == nil || source.Leader.Elsewhere() {
		return err
	}
	target, err := c.replicaOf(route.to)
	if err != nil {
		return err
	}
	if target == nil {
		_, err := source.Log.Call(c.ctx, commandlog.DurablyEvenIfFull, func(dst []byte, at model.Instant) []byte {
			return machine.AppendFlowLose(dst, at, route.to)
		})
		return err
	}
	parcel, ok := source.Transfers.EventBatch(route.from, route.to)
	if !ok {
		return nil
	}
	err = source.Transfers.SendEventBatch(c.ctx, &parcel, target)
	if errors.Is(err, engine.ErrQueueGone) {
		return errors.Join(err, p.Current(c.ctx)) // the next try finds it deleted
	}
	return err
}

// replicaOf returns nil if the queue was deleted.
func (c *courier) replicaOf(id model.QueueID) (*replica.Replica, error) {
	for current := false; ; current = true {
		if c.node.Routes.Load().Deleted(id) {
			return nil, nil
		}
		if r := c.node.Placement.Of(id); r != nil {
			return r, nil
		}
		if current {
			return nil, engine.ErrQueueGone
		}
		if err := c.node.Placement.Current(c.ctx); err != nil {
			return nil, err
		}
	}
}

// findDeleted orders the routes to deleted queues, whose steps will never be heard of.
func (c *courier) findDeleted() {
	home, t := c.node.Placement.Of(model.ParkingID), c.node.Routes.Load()
	if home == nil || home.Leader.Elsewhere() {
		return
	}
	for _, id := range home.Flows.Destinations() {
		if t.Deleted(id) {
			c.order(model.ParkingID, id)
		}
	}
}
