package amqp

import (
	"context"
	"sync/atomic"
	"time"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/internal/backend"
)

// overtakeAfter is how long the confirmer waits for a batch of publishes before it goes on without those that are late.
const overtakeAfter = 100 * time.Millisecond

// lateConfirms lets confirms overtake each other, as RabbitMQ's do. A publish to an exclusive queue in the memory of a dead node waits
// until that node's lease ends, and must not hold up the channel's publishes to other queues. A broker that knows no such queue confirms in
// order.
type lateConfirms struct {
	waiting atomic.Int32 // publishes that were overtaken and are not reported yet; no ack may cover several meanwhile

	// replies counts those of them that have named an exclusive queue in the memory of a node. No method of this channel depends on them,
	// and waiting would hold up the whole connection. connection.mu guards it.
	replies int

	// The confirmer owns these.
	overdue <-chan struct{} // closed when the present batch has taken overtakeAfter; nil if no timer is set
	stop    func() bool
}

// localQueues is the backend of a node. It knows the exclusive queues that live in the memory of their nodes.
type localQueues interface {
	HasLocalQueues() bool
	IsLocalQueue(name string) bool
}

// deadline returns a channel that is closed when the present batch is overdue, or nil if the batch has to wait in any case.
func (l *lateConfirms) deadline(b *bourse.Broker) <-chan struct{} {
	if l.overdue != nil {
		return l.overdue
	}
	parts := backend.PartsOf(b)
	if node, ok := parts.Backend.(localQueues); ok && node.HasLocalQueues() {
		ctx, cancel := context.WithCancel(context.Background())
		l.overdue = ctx.Done()
		l.stop = parts.Clock.AfterFunc(overtakeAfter, cancel)
	}
	return l.overdue
}

func (l *lateConfirms) endBatch() {
	if l.overdue != nil {
		l.stop()
		l.overdue = nil
	}
}

// confirmLater reports the outcome of p whenever it comes.
func (ch *channel) confirmLater(p publish) {
	ch.late.waiting.Add(1)
	node, ok := backend.PartsOf(ch.conn.broker).Backend.(localQueues)
	if ok && node.IsLocalQueue(p.queue) {
		p.isLateReply = true
		ch.conn.mu.Lock()
		ch.late.replies++
		ch.conn.changed.Broadcast()
		ch.conn.mu.Unlock()
	}
	ch.conn.goroutines.Go(func() { // ends with the outcome or with the connection; connection.serve waits
		defer ch.late.waiting.Add(-1)
		select {
		case <-p.confirm.Done():
			ch.report([]publish{p})
		case <-ch.conn.ctx.Done():
		}
	})
}
