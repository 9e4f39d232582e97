package replicaset

import (
	"context"
	"maps"
	"slices"
	"sync"
	"sync/atomic"

	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/direct"
	"github.com/boursemq/bourse/internal/embedded/commandlog"
	"github.com/boursemq/bourse/internal/embedded/replica"
	"github.com/boursemq/bourse/internal/logapi"
	"github.com/boursemq/bourse/internal/machine"
	"github.com/boursemq/bourse/internal/model"
	"github.com/boursemq/bourse/internal/topology"
	"github.com/boursemq/bourse/internal/wire"
)

// localQueues has the replicas of the local queues, which are exclusive queues in the memory of their node. All local queues of a session
// are in one replica, so a fan-out costs one command for each node. Other nodes have a proxy for that replica, and send it the ordinary
// commands. The replica ends with its session.
type localQueues struct {
	set  *Set // fixed, as are self and link
	self *clusterNode
	link direct.Link // nil outside a cluster

	used   atomic.Bool   // bySession is not empty; stored under mu
	placed atomic.Uint64 // the NextID of the last topology whose local queues this node has created

	mu        sync.Mutex // guards below; only the lock of a replica that is being opened is taken under it
	bySession map[uint32]localReplica
	stopped   bool
}

type localReplica struct {
	*replica.Replica
	node        uint64
	stopServing func() // nil for a proxy
}

// serve opens the replica for a session of this node, before the session can declare a queue.
func (l *localQueues) serve(node uint64, session uint32) {
	env := l.set.env
	l.mu.Lock()
	defer l.mu.Unlock()
	if _, open := l.bySession[session]; open || !env.FastTransient {
		return
	}
	r := replica.OpenLocal(env, session)
	stop := l.link.Serve(r.Log.Number(), direct.Served{Log: r.Log.Engine(), Machine: r, Defers: l.defers})
	l.addLocked(session, localReplica{Replica: r, node: node, stopServing: stop})
}

// defers reports whether a command of another node must wait, for memory or because that node has learned of a queue before this one. The
// machine would take such a queue for deleted.
func (l *localQueues) defers(cmd []byte) bool {
	kind := model.CommandKind(cmd[0])
	if kind == model.CmdEnqueue && slices.ContainsFunc(targetsOf(cmd), l.isUnplaced) {
		return true
	}
	return kind.HoldsMessage() && l.set.env.Gate.RefusesOtherNodes()
}

func (l *localQueues) isUnplaced(id model.QueueID) bool { return uint64(id) >= l.placed.Load() }

func (l *localQueues) addLocked(session uint32, r localReplica) {
	if l.bySession == nil {
		l.bySession = map[uint32]localReplica{}
	}
	l.bySession[session] = r
	l.used.Store(true)
}

// of returns the replica of a session, and opens a proxy if there is none. The result has no Replica once the broker closes.
func (l *localQueues) of(session uint32) localReplica {
	node := l.set.First.Metadata.NodeOf(session)
	l.mu.Lock()
	defer l.mu.Unlock()
	r, open := l.bySession[session]
	if open || l.stopped {
		return r
	}
	r.node = node
	log := l.link.Open(r.node, topology.LocalLog(session), localOwner{set: l.set, self: l.self, node: node, session: session})
	r.Replica = replica.OpenLocalProxy(l.set.env, session, log)
	l.addLocked(session, r)
	return r
}

// nodeOf returns the node that owns the local queues of r.
func (l *localQueues) nodeOf(r *replica.Replica) uint64 {
	session, _ := topology.SessionOfLog(r.Log.Number())
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.bySession[session].node
}

func (l *localQueues) all() (all []*replica.Replica) {
	if !l.used.Load() {
		return nil
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, r := range l.bySession {
		all = append(all, r.Replica)
	}
	return all
}

// follow makes this node's replicas have the local queues of t. It waits for no other node, and returns false if ctx ends first.
func (l *localQueues) follow(ctx context.Context, t *topology.Topology) bool {
	queues := t.LocalQueues()
	for session, ids := range queues {
		r := l.of(session)
		if r.Replica == nil {
			return false
		}
		for _, id := range ids {
			if l.set.queues.of(id) != r.Replica {
				l.set.queues.put(id, r.Replica)
			}
		}
	}
	for session, r := range l.snapshot() {
		plan := topology.Plan{Queues: queues[session], Topology: t}
		if n := len(plan.Queues); n > 0 {
			plan.Last = plan.Queues[n-1]
		}
		if r.stopServing != nil && !r.Placer.Place(ctx, plan) {
			return false
		}
	}
	l.placed.Store(uint64(t.NextID()))
	return true
}

func (l *localQueues) snapshot() map[uint32]localReplica {
	l.mu.Lock()
	defer l.mu.Unlock()
	return maps.Clone(l.bySession)
}

// closeEnded closes the replicas of the sessions that have ended, and have no queues in t.
func (l *localQueues) closeEnded(t *topology.Topology) {
	for session, r := range l.snapshot() {
		if !l.set.First.Metadata.SessionEnded(session) || len(t.LocalQueues()[session]) > 0 {
			continue
		}
		l.mu.Lock()
		delete(l.bySession, session)
		l.used.Store(len(l.bySession) > 0)
		l.mu.Unlock()
		if r.stopServing != nil {
			r.stopServing()
		}
		l.set.closing.Go(func() { _ = r.Close(engine.ErrQueueGone) }) // ends within a step of its log; Stop waits for it
	}
}

// stop keeps further proxies from being opened, since Close would miss them.
func (l *localQueues) stop() {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.stopped = true
}

// HasLocalQueues reports whether this node has a replica or a proxy for local queues.
func (rs *Set) HasLocalQueues() bool { return rs.locals.used.Load() }

func (rs *Set) isLocal(id model.QueueID) bool {
	r := rs.Of(id)
	return r != nil && r.Log.IsLocal()
}

// MayHaveFullOwner is a cheap test. If it is false, Log.AwaitOwner waits for no log.
func (rs *Set) MayHaveFullOwner() bool {
	return rs.locals.used.Load() && rs.env.Gate.Usage().Transient >= rs.env.Gate.Limit()/heldShare
}

// localOwner is another node's session with local queues. It implements direct.Owner.
type localOwner struct {
	set     *Set
	self    *clusterNode
	node    uint64
	session uint32
}

// heldShare is the fraction of the memory limit that may wait for one owner.
const heldShare = 32

func (o localOwner) Ended() bool { return o.set.First.Metadata.SessionEnded(o.session) }

func (o localOwner) Targets(cmd []byte) []model.QueueID {
	return slices.DeleteFunc(targetsOf(cmd), o.set.env.Routes.Load().Deleted)
}

func targetsOf(cmd []byte) []model.QueueID {
	r := wire.NewReader(cmd)
	r.Byte()   // the kind, which is CmdEnqueue
	r.Uint64() // the time
	return model.DecodeTargets(&r)
}

func (localOwner) Refusing(a logapi.Answer) (ids []model.QueueID) {
	if a.Code != machine.AnswerFull {
		return nil
	}
	_, refused, _ := machine.DecodeRefused(a.Data) // the owner's machine has encoded it
	for _, refusal := range refused {
		if refusal.Why != machine.RefusedWaits {
			ids = append(ids, refusal.Queue)
		}
	}
	return ids
}

func (localOwner) Gone() logapi.Answer { return logapi.Answer{Code: machine.AnswerGone} }

func (o localOwner) End(ctx context.Context, ids []model.QueueID) error {
	t := o.set.env.Routes.Load()
	ids = slices.DeleteFunc(slices.Clone(ids), t.Deleted)
	calls := make([]*commandlog.PendingCall, len(ids))
	for i, id := range ids {
		var err error
		calls[i], err = o.set.First.Log.Begin(ctx, commandlog.LazilyEvenIfFull, retireExclusive(id))
		if err != nil {
			return err
		}
	}
	for i, call := range calls {
		a, err := call.Wait()
		if err != nil {
			return err
		}
		if a.Code == machine.AnswerOK {
			o.set.env.Log.Warn("an exclusive queue is deleted, since its node has not taken the messages for it",
				"queue", t.NameOf(ids[i]), "node", o.self.namesOf(o.node)[0])
		}
	}
	return nil
}

// retireExclusive encodes the deletion of an exclusive queue, which any node may propose.
func retireExclusive(id model.QueueID) commandlog.Encoder {
	return func(dst []byte, _ model.Instant) []byte {
		return machine.AppendRetire(dst, 0, id, machine.DeleteNoConsumers, 0)
	}
}

// endStuck deletes an exclusive queue whose consumer is stuck. After an error its replica asks again.
func (rs *Set) endStuck(id model.QueueID) {
	_ = rs.First.Log.PostAs(commandlog.LazilyEvenIfFull, retireExclusive(id))
}

func (o localOwner) HasLease() bool { return !o.self.mayBeStale() }

func (o localOwner) Crowded() bool { return o.set.env.Gate.Crowded() }

func (o localOwner) Budget() int64 { return o.set.env.Gate.Limit() / heldShare }

func (o localOwner) AddMemory(change int64) { o.set.env.Gate.AddTransient(change) }
