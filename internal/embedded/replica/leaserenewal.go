package replica

import (
	"context"
	"slices"
	"time"

	"github.com/boursemq/bourse/internal/chans"
	"github.com/boursemq/bourse/internal/embedded/commandlog"
	"github.com/boursemq/bourse/internal/logapi"
	"github.com/boursemq/bourse/internal/machine"
	"github.com/boursemq/bourse/internal/model"
)

// LeaseRenewer renews the leases of all nodes with one command of the metadata group.
//
// Every command of that group goes to every node. If each node renewed its lease with a command of its own, the traffic would grow with the
// square of the number of nodes. So the nodes of a large cluster ask the leader, which collects their requests.
type LeaseRenewer struct {
	core
	leader *Leadership

	collecting *renewal // the command for which requests are being collected, or nil; guarded by the replica lock
}

// RenewalWindow is how long the leader collects requests. All nodes send theirs at the same moment.
const RenewalWindow = 100 * time.Millisecond

// renewal is one command that renews leases.
type renewal struct {
	sessions []uint32      // those that have asked; guarded by the replica lock
	done     chan struct{} // closed when index and err are set
	index    uint64        // the log index of the command, or a later one
	err      error
}

type renewalRequest struct {
	Session uint32
	Lease   time.Duration
}

func leasesOf(r *Replica) *LeaseRenewer { return &r.Leases }

var callRenew = newHostCall("renew", leasesOf, (*LeaseRenewer).request)

// RenewAtLeader asks the leader to renew the lease of a session. It returns true when this replica has applied the renewal and the session
// has not ended. After false the caller must propose the renewal itself, and learns the cause from the answer.
func (lr *LeaseRenewer) RenewAtLeader(ctx context.Context, session uint32, lease time.Duration) bool {
	hosts := lr.log.Hosts
	if hosts == nil {
		return false
	}
	index, err := uint64(0), error(logapi.ErrMoved)
	request := renewalRequest{session, lease}
	if lr.leader.Elected() {
		index, err = lr.request(ctx, request)
	} else if leader := hosts.Leader(); leader != nil {
		index, err = callRenew.send(ctx, lr.env, leader, request)
	}
	if err != nil || index == 0 {
		return false
	}
	renewed := false
	err = lr.state.Await(ctx, func(m *machine.Machine) bool {
		applied := lr.state.IndexLocked() >= index
		renewed = applied && !m.SessionEnded(session)
		return applied
	})
	return err == nil && renewed
}

// request adds a session to the next command, and waits for that command. It runs on the leader.
func (lr *LeaseRenewer) request(ctx context.Context, q renewalRequest) (index uint64, _ error) {
	lr.state.Lock()
	next := lr.collecting
	if next == nil {
		next = &renewal{done: make(chan struct{})}
		lr.collecting = next
		lr.env.Clock.AfterFunc(RenewalWindow, func() { lr.propose(next, q.Lease) })
	}
	next.sessions = append(next.sessions, q.Session)
	lr.state.Unlock()
	if _, done := chans.Await(ctx, next.done); !done {
		return 0, ctx.Err()
	}
	return next.index, next.err
}

// propose proposes the command. It lists the sessions that have not asked, which are usually none.
func (lr *LeaseRenewer) propose(next *renewal, lease time.Duration) {
	lr.state.Lock()
	defer lr.state.Unlock()
	lr.collecting = nil
	if lr.state.ClosingLocked() {
		next.err = lr.env.Closed()
		close(next.done)
		return
	}
	hasAsked := func(session uint32) bool { return slices.Contains(next.sessions, session) }
	silent := slices.DeleteFunc(lr.state.MachineLocked().AllSessions(), hasAsked)
	lr.state.Go(func() { // ends with the answer, or with the broker
		defer close(next.done)
		_, next.err = lr.log.Call(lr.env.Running, commandlog.Lazily, func(dst []byte, _ model.Instant) []byte {
			return machine.AppendRenewAll(dst, lease, silent)
		})
		lr.state.Look(func(*machine.Machine) { next.index = lr.state.IndexLocked() })
	})
}
