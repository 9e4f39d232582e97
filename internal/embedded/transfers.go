package embedded

import (
	"context"
	"sync"

	"github.com/boursemq/bourse/internal/embedded/replica"
	"github.com/boursemq/bourse/internal/machine"
)

// storeTransfers is the way of every message from one replica to another: see replica.Transfers.Store. Until all nodes know the command
// that keeps a window in order, a window has one transfer.
func (b *Broker) storeTransfers(ctx context.Context, to *replica.Replica, window []replica.Transfer) (done int) {
	if b.Replicas.First.State.Rules() < machine.RulesSafeDefaults {
		window = window[:1]
	}
	return to.Transfers.Store(ctx, window)
}

// transferSet is transfers to any replicas, of which one may be refused without effect on the others.
type transferSet map[*replica.Replica][]replica.Transfer

// store sends the transfers to all replicas at once, and calls each with every outcome: in order for one replica, and concurrently for
// different ones. A replica gets no further transfers after one has Failed, or once each has returned false.
func (s transferSet) store(ctx context.Context, b *Broker, each func(to *replica.Replica, i int) (goOn bool)) {
	var all sync.WaitGroup
	for to, transfers := range s {
		all.Go(func() { // ends with ctx at the latest
			for next, goOn := 0, true; next < len(transfers) && goOn; {
				for end := next + b.storeTransfers(ctx, to, transfers[next:]); next < end; next++ {
					goOn = each(to, next) && goOn && !transfers[next].Failed()
				}
			}
		})
	}
	all.Wait()
}
