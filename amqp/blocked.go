package amqp

import (
	"errors"
	"time"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/amqp/internal/frame"
)

// A connection that publishes while the broker is full is blocked: its reader sends connection.blocked with the reason, and waits.
// Connections that only consume are not affected, and their acks free the space.

// diskRetry is how long a blocked publish waits for disk space before it is tried again. A message may be too large for what is left, and a
// cluster may have room in some of its Raft groups only.
const diskRetry = 250 * time.Millisecond

// errBudget is the reason when a connection is blocked by the server's memory budget, and not by the broker.
var errBudget = errors.New("the budget for unfinished messages is used up")

// publish passes m to the broker once there is room for it.
func (c *connection) publish(m *bourse.Message) *bourse.Confirm {
	if c.vhost.remote != nil {
		c.awaitRemoteRoom()
	}
	confirm, err := c.broker.TryPublish(c.ctx, *m)
	if err == nil {
		err = confirm.Err()
		if !refusedForSpace(err) {
			return confirm
		}
	}
	defer c.block(err)()
	for {
		confirm = c.broker.PublishAsync(c.ctx, *m)
		if !refusedForSpace(confirm.Err()) || !c.timers.pause(c.ctx, diskRetry) {
			return confirm
		}
	}
}

// refusedForSpace reports whether a full disk has kept a message out of all its queues. It is false if the node is too full to follow its
// cluster, because the clients of such a node should move to another node instead of waiting.
func refusedForSpace(err error) bool {
	return err != nil && errors.Is(err, bourse.ErrDiskFull) && !isAny(err, bourse.ErrUnknownOutcome, bourse.ErrNoQuorum)
}

// awaitRoom blocks the connection while the broker has no room. Other errors are left to the publish that follows.
func (c *connection) awaitRoom() {
	if err := c.broker.AwaitRoom(ended); isAny(err, bourse.ErrMemoryFull, bourse.ErrDiskFull) {
		defer c.block(err)()
		_ = c.broker.AwaitRoom(c.ctx)
	}
}

// block is called before the reader waits, and returns the function to call afterwards.
func (c *connection) block(why error) (unblock func()) {
	c.brokerFull.Store(isAny(why, bourse.ErrMemoryFull, bourse.ErrDiskFull))
	announceEnd := c.announceBlocked(why)
	return func() {
		c.brokerFull.Store(false)
		announceEnd()
	}
}

// announceBlocked sends connection.blocked, and returns the function that sends connection.unblocked. If calls overlap, the client gets
// each method once.
func (c *connection) announceBlocked(why error) (unblock func()) {
	reason := "a queue is full"
	switch {
	case isAny(why, bourse.ErrMemoryFull, errBudget):
		reason = "low on memory"
	case errors.Is(why, bourse.ErrDiskFull):
		reason = "low on disk"
	}
	count := func(change int8, m *frame.Method) {
		c.mu.Lock()
		defer c.mu.Unlock()
		c.blockers += change
		changed := c.blocked != (c.blockers > 0)
		c.blocked = c.blockers > 0
		if changed && c.client.blockedNotify && !c.closing {
			c.out.appendMethodLocked(0, m)
		}
	}
	count(1, &frame.Method{ID: frame.ConnectionBlocked, Text: reason})
	return func() { count(-1, &frame.Method{ID: frame.ConnectionUnblocked}) }
}
