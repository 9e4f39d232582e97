package amqp

import (
	"context"
	"errors"
	"maps"
	"slices"
	"sync"
	"sync/atomic"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/internal/backend"
	"github.com/boursemq/bourse/internal/chans"
)

// temporarySet is the Queue.AtomicSet of a cluster's transient, auto-delete and expiring queues. It puts them into one Raft group, so that
// each is created in milliseconds.
const temporarySet = "amqp.temporary"

// vhost is a virtual host: a broker, and the connections that own its exclusive queues. The broker knows nothing of connections, and sees
// itself as the owner of all these queues.
type vhost struct {
	// These fields do not change.
	server *Server
	name   string
	broker *bourse.Broker
	remote *remoteBroker // nil unless it is a client of package remote

	node     atomic.Pointer[uint64]     // 0 unless the broker is in a cluster; nil until learnNode has succeeded
	defined  atomic.Pointer[definition] // nil without a definitions file
	upgrades upgradeState
	starting atomic.Bool // the topology of that file may not exist yet

	safeDefaults atomic.Bool // hasSafeDefaults has been true
	badHeaders   closeCounts

	// names are locks, chosen by the hash of a queue's name. They serialize the creation and deletion of a queue, so that owners stays in
	// step with the broker. They are held during calls of the broker. A goroutine holds at most one, and takes it before mu.
	names chans.NameLocks

	mu      sync.Mutex // guards the fields below; only checkSession takes another lock under it, inside the broker
	owners  map[string]*connection
	session uint64 // the currentSession to which owners and abandoned belong
	// abandoned has the exclusive queues whose connections have ended, until they are deleted.
	abandoned map[string]bool
}

func newVHost(s *Server, name string, b *bourse.Broker) *vhost {
	v := &vhost{server: s, name: name, broker: b, remote: remoteOf(b), owners: map[string]*connection{}, abandoned: map[string]bool{}}
	v.names = chans.NewNameLocks()
	ctx, cancel := v.briefly()
	defer cancel()
	_ = v.learnNode(ctx) // unavailable tries again, and admits no client until it succeeds
	return v
}

// learnNode finds out whether the broker is in a cluster, which decides how queues are declared.
func (v *vhost) learnNode(ctx context.Context) error {
	if v.node.Load() != nil {
		return nil
	}
	stats, err := v.broker.StatsContext(ctx)
	if err == nil {
		v.node.Store(new(stats.Cluster.Node))
	}
	return err
}

// hasSafeDefaults reports whether every replica of the broker follows machine.RulesSafeDefaults.
func (v *vhost) hasSafeDefaults(ctx context.Context) (bool, error) {
	if v.safeDefaults.Load() {
		return true, nil
	}
	has, err := backend.HasSafeDefaults(ctx, backend.PartsOf(v.broker).Backend)
	if has {
		v.safeDefaults.Store(true)
	}
	return has, err
}

func (v *vhost) clustered() bool {
	node := v.node.Load()
	return node != nil && *node != 0
}

// briefly returns the context for a query that is repeated later if it fails. Such a query must not wait for a quorum.
func (v *vhost) briefly() (context.Context, context.CancelFunc) {
	return backend.PartsOf(v.broker).Backend.Briefly(backend.LocalView(context.Background()))
}

// lookupContext returns the context for reading a declaration as this node knows it; the caller confirms a miss with Check. Only a remote
// broker waits, so the others need no timer.
func (v *vhost) lookupContext() (context.Context, context.CancelFunc) {
	if v.remote == nil {
		return backend.LocalView(context.Background()), func() {}
	}
	return v.server.timers.within(backend.LocalView(v.server.running), callTimeout)
}

func (v *vhost) readQueue(name string) (bourse.Queue, error) {
	ctx, cancel := v.lookupContext()
	defer cancel()
	return v.broker.QueueContext(ctx, name)
}

// isGone reports whether the broker says that a queue does not exist. It is false if the broker does not answer.
func (v *vhost) isGone(ctx context.Context, queue string) bool {
	ctx, cancel := backend.PartsOf(v.broker).Backend.Briefly(backend.LocalView(ctx))
	defer cancel()
	_, err := v.broker.QueueContext(ctx, queue)
	return errors.Is(err, bourse.ErrNotFound)
}

// unavailable returns the reason why the clients of v should connect to another node, or nil. A node that has lost its lease has also lost
// its consumers and exclusive queues. A node that only waits for a leader still has them, and keeps its clients.
func (v *vhost) unavailable() error {
	ctx, cancel := v.briefly()
	defer cancel()
	switch health := backend.HealthOf(v.broker); {
	case !health.Live:
		return bourse.ErrClosed
	case health.Ready:
		return asUnavailable(v.learnNode(ctx))
	case !v.clustered(): // the broker is shutting down, or is a client of package remote that has lost its server
		return asUnavailable(errors.New(health.WhyNotReady))
	}
	stats, err := v.broker.StatsContext(ctx)
	if err != nil {
		return asUnavailable(err)
	}
	leased := func(n bourse.NodeStats) bool { return n.Node == *v.node.Load() && n.Lease > 0 }
	if !slices.ContainsFunc(stats.Cluster.Nodes, leased) {
		return bourse.ErrNoQuorum
	}
	return nil
}

// asUnavailable returns the exception for a broker that does not answer, or nil if cause is nil.
func asUnavailable(cause error) error {
	if cause == nil || errors.Is(cause, bourse.ErrClosed) {
		return cause
	}
	return &exception{code: connectionForced, reason: unavailableReason, cause: cause}
}

func (v *vhost) queue(name string) resource    { return resource{"queue", name, v.name} }
func (v *vhost) exchange(name string) resource { return resource{"exchange", name, v.name} }

// lockName locks a name. A goroutine must not call it again before it has unlocked that name.
func (v *vhost) lockName(name string) (unlock func()) {
	unlock, _ = v.names.Lock(context.Background(), name) // only the end of the context fails it
	return unlock
}

// cleanUp makes a call that no client waits for, and that must outlive the connection which caused it. It returns false if the
// call has failed and left something behind.
func (v *vhost) cleanUp(r resource, call func(context.Context) error) bool {
	ctx, cancel := v.server.timers.within(context.Background(), closeTimeout)
	defer cancel()
	if err := call(ctx); err != nil && !isAny(err, bourse.ErrQueueGone, bourse.ErrClosed) {
		v.server.opts.Logger.Warn("cannot delete what an AMQP client has left", r.kind, r.name, "vhost", v.name, "err", err)
		return false
	}
	return true
}

// check is a passive declaration. A node of a cluster trusts a match in its own view, and confirms a mismatch with the other nodes.
func (v *vhost) check(d bourse.Declaration) error {
	return v.broker.CheckContext(backend.LocalView(context.Background()), d)
}

// findQueue returns a queue that c may use. The errors match bourse.ErrNotFound and bourse.ErrLocked.
func (v *vhost) findQueue(c *connection, name string) (bourse.Queue, error) {
	q, err := v.readQueue(name)
	locked := err == nil && q.Exclusive && v.ownerOf(name) == nil        // another node may just have deleted it
	if (locked || errors.Is(err, bourse.ErrNotFound)) && v.clustered() { // check asks the other nodes
		if err := v.check(bourse.Queue{Name: name}); err != nil && !isAny(err, bourse.ErrPrecondition, bourse.ErrInvalid) {
			return q, err
		}
		q, err = v.readQueue(name)
	}
	switch {
	case err != nil:
		return q, err
	case q.Exclusive && v.ownerOf(name) != c:
		return q, bourse.ErrLocked
	}
	return q, nil
}

func (v *vhost) ownerOf(queue string) *connection {
	v.mu.Lock()
	defer v.mu.Unlock()
	return v.owners[queue]
}

// placed returns a new queue with its AtomicSet.
func (v *vhost) placed(q bourse.Queue) bourse.Queue {
	if v.clustered() && (q.Transient || q.DeleteOnCancel || q.Expires != 0) {
		q.AtomicSet = temporarySet
	}
	return q
}

// createQueue declares a queue that does not exist. Unless its name is random, the caller holds lockName.
func (v *vhost) createQueue(c *connection, q bourse.Queue) error {
	ctx, cancel := c.call()
	defer cancel()
	session := v.checkSession()
	q = v.placed(q)
	err := v.broker.Declare(ctx, q)
	// Unless the declaration was clearly refused, the queue may exist, and must then be deleted with its connection.
	if q.Exclusive && !isAny(err, bourse.ErrInvalid, bourse.ErrPrecondition, bourse.ErrLocked, bourse.ErrTooMany) {
		v.mu.Lock()
		v.owners[q.Name] = c
		delete(v.abandoned, q.Name)
		v.mu.Unlock()
		if v.checkSession() != session {
			c.closeForLostQueues()
		}
	}
	return v.queue(q.Name).explain(err)
}

// deleteQueuesOf deletes the exclusive queues of a connection that has ended.
func (v *vhost) deleteQueuesOf(c *connection) {
	var names []string
	v.mu.Lock()
	for name, owner := range v.owners {
		if owner == c {
			names = append(names, name)
			delete(v.owners, name)
			v.abandoned[name] = true
		}
	}
	v.mu.Unlock()
	v.deleteAbandoned(names)
}

// queuesPerDeletion is the number of abandoned queues that share a call. In a cluster each call takes two commits.
const queuesPerDeletion = 256

// deleteAbandoned deletes those of the queues that are still abandoned. It stops at a failure, since each may take closeTimeout, and sweep
// tries again.
func (v *vhost) deleteAbandoned(names []string) {
	for some := range slices.Chunk(names, queuesPerDeletion) {
		if !v.cleanUp(v.queue(some[0]), func(ctx context.Context) error { return v.deleteSomeAbandoned(ctx, some) }) {
			return
		}
	}
}

// deleteSomeAbandoned takes the context of cleanUp, which must limit the wait for the locks too. Without a quorum their holders wait in
// vain, so the connections that end together would each add a timeout.
func (v *vhost) deleteSomeAbandoned(ctx context.Context, names []string) error {
	unlock, err := v.names.Lock(ctx, names...)
	if err != nil {
		return err
	}
	defer unlock()
	v.mu.Lock()
	names = slices.DeleteFunc(names, func(name string) bool { return !v.abandoned[name] })
	sessionEnded := v.currentSession() != v.session // and the queues with it
	v.mu.Unlock()
	if sessionEnded {
		return nil
	}
	if err := v.deleteExclusive(ctx, names); err != nil {
		return err
	}
	v.mu.Lock()
	defer v.mu.Unlock()
	for _, name := range names {
		delete(v.abandoned, name)
	}
	return nil
}

// deleteExclusive deletes those of the queues that are exclusive, and belong to the session of the broker.
func (v *vhost) deleteExclusive(ctx context.Context, names []string) error {
	var queues []bourse.Declaration
	lookUp := ctx
	for _, name := range names {
		q, err := v.broker.QueueContext(lookUp, name)
		if unlessGone(err) != nil {
			return err
		}
		if err == nil && q.Exclusive {
			queues = append(queues, q)
		}
		lookUp = backend.LocalView(ctx) // the first call has brought it up to date
	}
	if len(queues) == 0 {
		return nil
	}
	err := v.broker.Delete(ctx, queues...)
	switch {
	case !errors.Is(err, bourse.ErrLocked):
		return unlessGone(err)
	case len(names) == 1: // Another session has declared a queue of that name.
		return nil
	}
	half := len(names) / 2
	return errors.Join(v.deleteExclusive(ctx, names[:half]), v.deleteExclusive(ctx, names[half:]))
}

// forgetIfGone drops the owner of a queue that does not exist any more. If ctx ends first, that is left to sweep or deleteQueuesOf.
func (v *vhost) forgetIfGone(ctx context.Context, queue string) {
	if v.ownerOf(queue) == nil {
		return
	}
	unlock, err := v.names.Lock(ctx, queue)
	if err != nil {
		return
	}
	defer unlock()
	if v.isGone(ctx, queue) {
		v.checkSession()
		v.mu.Lock()
		defer v.mu.Unlock()
		delete(v.owners, queue)
	}
}

// sweep forgets the owners of exclusive queues that were deleted without the server's knowledge, for example by Queue.Expires. It also
// deletes the abandoned queues.
func (v *vhost) sweep() {
	running := v.server.running
	v.mu.Lock()
	names := slices.Collect(maps.Keys(v.owners))
	abandoned := slices.Collect(maps.Keys(v.abandoned))
	v.mu.Unlock()
	for _, name := range names {
		if v.isGone(running, name) {
			v.forgetIfGone(running, name)
		}
	}
	if running.Err() == nil { // Shutdown would wait for each virtual host in turn
		v.deleteAbandoned(abandoned)
	}
}

// findExchange returns the exchange with that name. If there is none, the error matches bourse.ErrNoExchange.
func (v *vhost) findExchange(name string) (bourse.Exchange, error) {
	ctx, cancel := v.lookupContext()
	defer cancel()
	x, err := v.broker.ExchangeContext(ctx, name)
	if errors.Is(err, bourse.ErrNoExchange) && v.clustered() {
		if err := v.check(bourse.Exchange{Name: name}); err != nil && !isAny(err, bourse.ErrPrecondition, bourse.ErrInvalid) {
			return x, err
		}
		return v.broker.ExchangeContext(ctx, name)
	}
	return x, err
}
