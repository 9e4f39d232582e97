package replica

import (
	"context"
	"slices"
	"time"

	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/chans"
	"github.com/boursemq/bourse/internal/machine"
	"github.com/boursemq/bourse/internal/model"
)

// Every command of the metadata group goes to every node. If each node renewed its lease with a command of its own, that traffic would grow
// with the square of the nodes. So in a large cluster they ask the leader, which renews all their leases with one command.

// gatherFor is how long the leader waits for the other nodes, which all ask at the same moment.
const gatherFor = 100 * time.Millisecond

// renewal is one such command.
type renewal struct {
	asked []uint32      // sessions; guarded by Replica.mu
	done  chan struct{} // closed when index and err are set
	index uint64        // of a command that is no earlier
	err   error
}

type renewalRequest struct {
	Session uint32
	Lease   time.Duration
}

var askRenewal = newQuestion("renew", func(r *Replica, ctx context.Context, q renewalRequest) (index uint64, _ error) {
	r.mu.Lock()
	next := r.renewal
	if next == nil {
		next = &renewal{done: make(chan struct{})}
		r.renewal = next
		r.env.Clock.AfterFunc(gatherFor, func() { r.renew(next, q.Lease) })
	}
	next.asked = append(next.asked, q.Session)
	r.mu.Unlock()
	if _, done := chans.Await(ctx, next.done); !done {
		return 0, ctx.Err()
	}
	return next.index, next.err
})

func (r *Replica) renew(next *renewal, lease time.Duration) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.renewal = nil
	if r.closing {
		next.err = engine.ErrClosed
		close(next.done)
		return
	}
	silent := slices.DeleteFunc(r.m.AllSessions(), func(session uint32) bool { return slices.Contains(next.asked, session) })
	r.goroutines.Go(func() { // ends with the answer, or with the broker
		defer close(next.done)
		_, next.err = r.Call(r.env.Over, Lazily, func(dst []byte, _ model.Instant) []byte {
			return machine.AppendRenewAll(dst, lease, silent)
		})
		r.Look(func(*machine.Machine) { next.index = r.index })
	})
}

// RenewAtLeader has the leader of the metadata group r renew the lease of a session. It returns true when this replica has applied that,
// and the session has not ended. After false the caller must propose the renewal itself, and learns the cause from that.
func (r *Replica) RenewAtLeader(ctx context.Context, session uint32, lease time.Duration) bool {
	log, ok := r.Log.(engine.Asker)
	if !ok {
		return false
	}
	index, err := uint64(0), error(engine.ErrMoved)
	if request := (renewalRequest{session, lease}); r.IsLeader() {
		index, err = askRenewal.run(r, ctx, request)
	} else if leader := log.Leader(); leader != nil {
		index, err = askRenewal.askHost(ctx, r, leader, request)
	}
	renewed := false
	return err == nil && index != 0 && r.await(ctx, func(m *machine.Machine) bool {
		renewed = r.index >= index && !m.SessionEnded(session)
		return r.index >= index
	}) == nil && renewed
}
