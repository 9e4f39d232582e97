package replicaset

import (
	"bytes"
	"context"
	"slices"
	"time"

	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/chans"
	"github.com/boursemq/bourse/internal/embedded/commandlog"
	"github.com/boursemq/bourse/internal/errtext"
	"github.com/boursemq/bourse/internal/machine"
	"github.com/boursemq/bourse/internal/model"
	"github.com/boursemq/bourse/internal/wire"
)

// A node that closes without a quorum cannot commit its last acks, nor requeue its deliveries. If those commands were lost, finished jobs
// would run again after an orderly shutdown. So the node keeps them in its directory, and resends them at its next start. For example, when
// a cluster of three is stopped:
//
//  1. Nodes 1 and 2 close, which ends the quorum.
//  2. A handler on node 3 finishes a job, and the ack cannot be committed.
//  3. Node 3 closes, and keeps the ack.
//  4. All nodes start. Node 3 resends the ack before it begins a new session, and the job does not run again.
//
// If the queue has requeued the delivery by then, the ack is stale and has no effect.
//
// The kept data begins with the startID of the broker. For each command follow the number of its group, its length and its bytes. The last
// command may be that of clusterMark.

// waiverStart in place of the startID means that the data has no commands, and is the waiver of suspect.Probation for the next start.
const waiverStart = 0

// unconfirmed is what the groups of a closed broker could not commit.
type unconfirmed struct {
	decisions int   // acks, nacks and rejects
	keepErr   error // why they are not in the directory
}

// unconfirmedCommands yields the number of a group with each command that its closed log has given up.
func (m *clusterNode) unconfirmedCommands(yield func(uint64, []byte) bool) {
	for _, r := range m.set.All() {
		if r.Log.Group == nil {
			continue
		}
		for cmd := range r.Log.Group.Unconfirmed() {
			if !yield(r.Log.Number(), cmd) {
				return
			}
		}
	}
}

// GaveUp reports whether the log of a queue, which is closed, has given up commands.
func (rs *Set) GaveUp(id model.QueueID) bool {
	r := rs.Of(id)
	if r != nil && r.Log.Group != nil {
		for range r.Log.Group.Unconfirmed() {
			return true
		}
	}
	return false
}

func (m *clusterNode) keepUnconfirmed() {
	var data []byte
	for group, cmd := range m.unconfirmedCommands {
		ends, decides := machine.EndsDeliveries(cmd)
		if ends {
			data = wire.AppendBytes(wire.AppendUvarint(data, group), cmd)
		}
		if decides {
			m.unconfirmed.decisions++
		}
	}
	log := m.set.First.Log.Group
	switch {
	case data != nil:
		m.unconfirmed.keepErr = log.Keep(slices.Concat(wire.AppendUint64(nil, m.startID), data, m.clusterMark()))
	case m.set.needsWaiver():
		_ = log.Keep(wire.AppendUint64(nil, waiverStart)) // without it the suspects wait for one more run
	}
}

// clusterMark returns the record that ties kept commands to this cluster, or nil if the cluster has no ID. A command names its session only
// by a number, so in another cluster it could settle an unrelated delivery. The record is a command without an effect, so it is harmless if
// it is resent with the others.
func (m *clusterNode) clusterMark() []byte {
	cluster := m.node.ClusterID()
	if cluster == 0 {
		return nil
	}
	const noQueue = 0
	cmd := machine.Detach{Queue: noQueue, Consumer: model.ConsumerID(cluster)}.AppendTo(nil, 0)
	return wire.AppendBytes(wire.AppendUvarint(nil, m.set.First.Log.Number()), cmd)
}

func (m *clusterNode) unconfirmedErr() error {
	switch u := m.unconfirmed; {
	case u.keepErr != nil:
		return errtext.Errorf("%w: %w: the outcomes of the node's deliveries are neither committed nor kept, so they may fail: %w",
			engine.ErrUnknownOutcome, engine.ErrNoQuorum, u.keepErr)
	case u.decisions > 0:
		return errtext.Errorf("%w: %w: acks, nacks or rejects are not confirmed (%d); the node has kept them, and they hold if it is "+
			"started together with the others", engine.ErrUnknownOutcome, engine.ErrNoQuorum, u.decisions)
	}
	return nil
}

func (m *clusterNode) LimitClose(ctx context.Context) (stop func() (cutShort bool)) {
	stopWatching := context.AfterFunc(m.env.Guard.Shield(ctx), m.set.First.Log.Group.Hurry)
	return func() bool {
		if stopWatching() {
			return false
		}
		for range m.unconfirmedCommands {
			return true
		}
		return false
	}
}

// resendKept proposes the commands that the previous broker has kept. A new join would end their session as if the node had crashed, so
// resendKept must run before it.
//
// The node does not know the cluster time yet. A new leader would take any command of the metadata group but a join as a sign that some
// node has kept running, and the cluster time would then miss the downtime. So a join is the only such command that it may use.
func (m *clusterNode) resendKept() {
	log := m.set.First.Log.Group
	data, err := log.Kept()
	if err != nil {
		m.env.Log.Error("the acks that this node has kept cannot be read, so their messages may be delivered again", "err", err)
	}
	if data == nil {
		return
	}
	unmarked := bytes.TrimSuffix(data, m.clusterMark())
	r := wire.NewReader(unmarked)
	start := r.Uint64()
	if start == waiverStart {
		if log.Keep(nil) == nil { // if the file stayed, the start after a crash would get the waiver too
			m.env.Suspects.Probation.Waive()
		}
		return
	}
	var session uint32
	m.set.First.State.Look(func(state *machine.Machine) { session = state.SessionOfStart(m.node.Node(), start) })
	ctx, end := m.withTimeout(m.trustPeriod())
	defer end()
	switch {
	case session != 0:
		// After an error the commands may still come in time.
		_, _ = m.callTimed(ctx, func(dst []byte) []byte { return machine.AppendJoin(dst, m.node.Node(), start, m.node.Lease()) })
		if m.resend(ctx, &r) {
			break
		}
		if _, live := chans.Await(m.env.Running, m.live); live {
			m.postLeave(session) // so that the groups which lack the commands count no failure
		}
	case len(unmarked) < len(data): // The metadata group may have had a quorum when the node left, and the group of a queue none.
		m.resend(ctx, &r)
	}
	if m.env.Running.Err() == nil {
		_ = log.Keep(nil) // if this fails, the next start resends stale commands, which is harmless
	}
}

// resend proposes the commands in r, and reports whether all were applied before ctx ended. A group that has no quorum by then still gets
// them, unless its leader requeues the deliveries first.
func (m *clusterNode) resend(ctx context.Context, r *wire.Reader) (applied bool) {
	applied = true
	var calls []*commandlog.PendingCall
	for r.Len() > 0 && r.Err() == nil {
		group, cmd := r.Uvarint(), r.Bytes()
		call, err := m.resendTo(ctx, group, cmd)
		if err == nil {
			calls = append(calls, call)
		}
		applied = applied && err == nil
	}
	for _, call := range calls {
		_, err := call.Wait()
		applied = applied && err == nil
	}
	return applied
}

func (m *clusterNode) resendTo(ctx context.Context, group uint64, cmd []byte) (*commandlog.PendingCall, error) {
	for m.set.byNumber(group) == nil { // the group may be newer than this node's snapshot of the topology
		if err := ctx.Err(); err != nil {
			return nil, err
		}
		m.sleep(10 * time.Millisecond)
	}
	unchanged := func(dst []byte, _ model.Instant) []byte { return append(dst, cmd...) }
	return m.set.byNumber(group).Log.Begin(ctx, commandlog.LazilyEvenIfFull, unchanged)
}
