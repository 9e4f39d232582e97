package replica

import (
	"context"
	"slices"

	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/codec"
	"github.com/boursemq/bourse/internal/direct"
	"github.com/boursemq/bourse/internal/embedded/replicastate"
	"github.com/boursemq/bourse/internal/errtext"
	"github.com/boursemq/bourse/internal/logapi"
	"github.com/boursemq/bourse/internal/wire"
)

var _ direct.Replica = (*Replica)(nil)

// Visit implements logapi.Sharer: the replica becomes a proxy.
func (r *Replica) Visit() {
	r.State.Lock()
	defer r.State.Unlock()
	if !r.State.IsProxy() {
		r.Stats.collectAllLocked()
		r.State.SwitchRoleLocked()
		r.Jobs.moveWatchesToHostLocked()
	}
	r.replaceMachineLocked(r.initial())
	r.Leader.forgetSharedLocked()
	r.feeds.DropAllLocked()
	r.memory.releaseLocked()
	r.State.CheckConditionsLocked()
	r.Backpressure.admitAllLocked()
}

// Host implements logapi.Sharer: the replica stops being a proxy.
func (r *Replica) Host() {
	r.State.Lock()
	defer r.State.Unlock()
	if !r.State.IsProxy() {
		return
	}
	r.State.SwitchRoleLocked()
	r.Stats.becomeHostLocked()
	r.Consumers.DropReadAheadLocked()
	r.State.CopyClockLocked()
	r.State.AnnounceLocked()
	r.Consumers.ResyncLocked()
	r.Backpressure.admitAllLocked()
}

// Session implements logapi.Sharer.
func (r *Replica) Session() uint32 { return r.env.Mode.NodeSession() }

// Feed implements logapi.Sharer, at a host.
func (r *Replica) Feed(session uint32, wake func()) logapi.Feed { return r.feeds.Open(session, wake) }

// Receive implements logapi.Sharer, at a proxy.
func (r *Replica) Receive(batch []byte) error { return r.Consumers.Receive(batch) }

// Answer implements logapi.Sharer: it serves a host call.
func (r *Replica) Answer(ctx context.Context, request []byte) ([]byte, error) {
	in, role := wire.NewReader(request), r.State.Role()
	name := in.String()
	serve, known := hostCallHandlers[name]
	if !known {
		return codec.Append(nil, reply[none]{Err: errtext.Errorf("%w: the node that stores the queue does not know the call %.64q",
			engine.ErrOldMember, name)}), nil
	}
	if !r.servesSince(role, name) {
		return nil, logapi.ErrMoved
	}
	out := serve(r, ctx, in.Rest())
	if !r.servesSince(role, name) { // the reply may come from an empty machine, or be the ErrClosed of this node
		return nil, logapi.ErrMoved
	}
	return out, nil
}

// servedWhileClosing has the host calls that a proxy needs to finish its handlers and to close its consumers. A host serves them until its
// log closes, since all hosts may be waiting for that proxy. None of them waits for anything that BeginClose ends.
var servedWhileClosing = []string{
	callMessages.name, callInbox.name, callProgress.name, callJournal.name, callValue.name, callPace.name, callFinish.name,
}

// servesSince reports whether the replica is open for a host call, and has been a host ever since it had that role.
func (r *Replica) servesSince(role replicastate.Role, call string) bool {
	r.State.Lock()
	defer r.State.Unlock()
	closed := r.State.ClosingLocked() || r.env.Closing.Load()
	if closed && slices.Contains(servedWhileClosing, call) {
		closed = r.logClosing.Load() || r.Log.QueueGone() || r.env.Disk.Failure() != nil
	}
	return r.Log.IsOpen() && !closed && !role.IsProxy() && r.State.Role() == role
}
