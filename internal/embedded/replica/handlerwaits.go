package replica

import (
	"context"

	"github.com/boursemq/bourse/internal/admit"
)

// waitsReport is what a node tells the leader of the metadata group.
type waitsReport struct {
	Session uint32
	Waits   []admit.HandlerWait
}

var callHandlerWaits = newHostCall("handlerWaits", backpressureOf, (*Backpressure).takeReport)

func (b *Backpressure) takeReport(_ context.Context, r waitsReport) ([]admit.HandlerWait, error) {
	return b.env.HandlerWaits.Report(r.Session, r.Waits), nil
}

// ExchangeHandlerWaits sends the waits of this node to the leader of the replica, if that is another node, and records those that the
// leader knows. After an error it does nothing.
func (b *Backpressure) ExchangeHandlerWaits(ctx context.Context) {
	const fromLeader = 0 // no node has this session
	own := waitsReport{Session: b.env.Mode.NodeSession(), Waits: b.env.HandlerWaits.Own()}
	hosts := b.log.Hosts
	if hosts == nil || own.Session == 0 || len(own.Waits) == 0 {
		return
	}
	leader := hosts.Leader()
	if leader == nil {
		return
	}
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	defer b.env.Clock.AfterFunc(hostCallTimeout, cancel)()
	if others, err := callHandlerWaits.send(ctx, b.env, leader, own); err == nil {
		b.env.HandlerWaits.Report(fromLeader, others)
	}
}

// Exceed lets the waiting publishes that needsNoRoom selects exceed the limits of their queues. It calls needsNoRoom under the replica
// lock.
func (b *Backpressure) Exceed(needsNoRoom func(BlockedPublish) bool) {
	b.state.Lock()
	defer b.state.Unlock()
	for _, full := range b.full {
		for e := full.waiters.Front(); e != nil; e = e.Next() {
			w, _ := e.Value.(*Waiter) // the list holds nothing else
			if !w.exceeds && !w.proposed && needsNoRoom(w.publish) {
				w.exceeds = true
				w.exceedingElement = full.exceeding.PushBack(w)
			}
		}
		b.admitLocked(full)
	}
}
