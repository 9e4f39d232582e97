package embedded

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/admit"
	"github.com/boursemq/bourse/internal/backend"
	"github.com/boursemq/bourse/internal/chans"
	"github.com/boursemq/bourse/internal/embedded/replica"
	"github.com/boursemq/bourse/internal/errtext"
	"github.com/boursemq/bourse/internal/jobs/identity"
	"github.com/boursemq/bourse/internal/logapi"
	"github.com/boursemq/bourse/internal/machine"
	"github.com/boursemq/bourse/internal/model"
	"github.com/boursemq/bourse/internal/payload"
)

// publisher gets the outcome of a publication.
type publisher interface {
	published(p *publication, err error) // called once; must not block
}

// publication is one message on its way into the log, and the logapi.Proposal for it. It takes these steps:
//
//  1. start validates the message and applies backpressure.
//  2. submit routes it, and proposes it to the log of its queues. If they are in several logs, fanout.go takes over. For a
//     transient message in a cluster, earlyconfirm.go may do so.
//  3. The log encodes it as a CmdEnqueue with AppendTo, and passes that command to replica.Replica.Apply.
//  4. The log calls Done with the machine's answer, and finish reports the outcome to the publisher.
type publication struct {
	broker  *Broker
	owner   publisher
	message model.Message
	id      model.MessageID // the ID that the message gets if it has none, and the stamp of a client; set by the owner
	at      model.Instant   // the command's time; read outside the log's lock, so it may precede that of an earlier command
	began   model.Instant   // start of the confirm latency: when it first waited or was routed; 0 until then
	targets []model.QueueID
	few     [2]model.QueueID  // backs targets in the common case, to avoid an allocation
	body    *model.Compressed // the compressed body while p is proposed; nil: message.Body is used
	ctx     context.Context   // the caller's; nil: the caller is no longer waiting for p to be proposed

	tally        atomic.Pointer[tally] // nil if one command decides the outcome
	addedTo      *[]model.QueueID      // Acceptance.AddedTo; a pointer, since few publishes have it
	index        int32                 // its position in a batch
	waitsForRoom bool                  // it waits at a full queue, and has left the in-flight limit; guarded by tally.mu
	duplicate    bool                  // Acceptance.Duplicate
	failFast     bool                  // it is a TryPublish
	fromAMQP     bool                  // see backend.ForAMQP
	borrowed     bool                  // body and headers may be read only until the call returns; see borrowed.go
	reserved     bool                  // it holds a reservation for a full queue; owned by the goroutine that has p
	early        bool                  // it is the copy in an earlyPublish
	usesReserve  bool                  // it is a handler's, and a low disk has refused it once
	abandoned    atomic.Bool           // set under mu: body and headers belong to the caller again
	mu           sync.Mutex            // guards body and headers when they are read again after submit
}

// succeed finishes p without an error. a says whether the message was a duplicate, and which queues have added it.
func (p *publication) succeed(a model.Acceptance) {
	p.duplicate = a.Duplicate
	if len(a.AddedTo) > 0 {
		p.addedTo = new(a.AddedTo)
	}
	p.finish(nil)
}

// acceptance returns what succeed has recorded. It may be called once p has its outcome.
func (p *publication) acceptance() model.Acceptance {
	a := model.Acceptance{Duplicate: p.duplicate}
	if p.addedTo != nil {
		a.AddedTo = *p.addedTo
	}
	return a
}

func (p *publication) AppendTo(dst []byte) []byte {
	head, body := p.AppendHead(dst)
	return append(head, body...)
}

// AppendHead lets the log of a cluster copy the body outside its lock, see logapi.Proposal.
func (p *publication) AppendHead(dst []byte) (head, body []byte) {
	dst = model.AppendHeader(dst, model.CmdEnqueue, p.at)
	dst = model.AppendTargets(dst, p.targets)
	return model.AppendHead(dst, &p.message, p.body, p.id)
}

func (p *publication) Durable() bool { return true }

// Early implements localengine.Early.
func (p *publication) Early() bool { return true }

// UseReserve lets a low disk take p, see commandlog.Log.Propose.
func (p *publication) UseReserve() { p.usesReserve = true }

// Moves implements storage.Mover.
func (p *publication) Moves() bool { return p.usesReserve }

// Confirmed reports that the publisher gets its confirm without waiting for Done, see logapi.Proposal.
func (p *publication) Confirmed() bool { return p.early }

// Park takes p out of the in-flight limit, like a publish at a full queue, while it waits for the owner of a local queue; see direct.Link.
func (p *publication) Park() {
	if !p.waitsForRoom {
		p.waitsForRoom = true
		p.broker.Gate.ToFullQueue(p.cost())
	}
}

// Yields reports whether the publisher serves other queues too, and so gets ErrWouldBlock in place of a wait for a full one.
func (p *publication) Yields() bool {
	r, relayed := p.owner.(*relayedPublish)
	return p.failFast || relayed && !r.mayBlock
}

// Wakes implements localengine.Waker.
func (p *publication) Wakes() bool {
	_, waits := p.owner.(*syncPublish)
	return waits
}

// Patience implements storage.Impatient: the caller's context limits the wait for room in the log.
func (p *publication) Patience() context.Context { return p.broker.Guard.Shield(p.ctx) }

// Done implements logapi.Proposal. It runs on a goroutine of the log, and must not block.
func (p *publication) Done(a logapi.Answer, err error) {
	switch {
	case err != nil:
		p.finish(err)
	case a.Code == machine.AnswerOK:
		p.succeed(model.DecodeAcceptance(a.Data))
	case a.Code == machine.AnswerFull:
		t := &tally{p: p, left: 1}
		p.tally.Store(t)
		t.refusedBy(a, p.targets)
	default:
		p.targetsGone()
	}
}

// targetsGone is called if all queues of p were deleted after routing. Routing again may block, so it must not run on the log's goroutine.
func (p *publication) targetsGone() {
	if e, ok := p.owner.(*earlyPublish); ok {
		e.gone()
		return
	}
	go p.retry() // ends when p is proposed or has its outcome
}

// waitContext returns the context that ends the waits of p at full queues. It is nil if the caller does not wait for p, so that
// its context counts only until p is first proposed.
func (p *publication) waitContext() context.Context {
	switch p.owner.(type) {
	case *asyncPublish, *relayedPublish, *earlyPublish:
		return nil
	}
	return p.ctx
}

// retry routes and submits p once more. It copies body and headers, because the caller may reuse them as soon as it gives up.
func (p *publication) retry() {
	p.ctx = p.waitContext()
	p.mu.Lock()
	abandoned := p.abandoned.Load()
	if !abandoned {
		p.message.CloneContent()
	}
	p.mu.Unlock()
	if abandoned {
		p.finish(engine.ErrQueueGone) // the caller has given up
		return
	}
	if p.broker.Replicas.MayLag() { // a stale topology would route it to the same deleted queues forever
		if _, err := p.routeAgain(); err != nil {
			p.finish(err)
			return
		}
	}
	p.submit()
}

// abandon returns body and headers to a caller that no longer waits for the outcome, and ends the waits at full queues. That may decide the
// outcome before abandon returns: ErrQueueFull, joined with why.
//
// No waiter is missed: abandon sets the flag before it looks for waiters, and a waiter is listed before it reads the flag, so at least one
// of them sees the other.
func (p *publication) abandon(why error) {
	p.mu.Lock()
	p.abandoned.Store(true)
	p.mu.Unlock()
	t := p.tally.Load()
	if t == nil {
		return
	}
	t.mu.Lock()
	waiters := slices.Clone(t.waiters)
	t.mu.Unlock()
	for _, w := range waiters {
		w.Leave(errtext.Errorf("%w: %w", backend.ErrQueueFull, why))
	}
}

// finish ends p with its outcome. It frees p's share of the in-flight limit and tells the owner, who may then reuse p.
func (p *publication) finish(err error) {
	b := p.broker
	if p.waitsForRoom {
		p.waitsForRoom = false
		b.Gate.FromFullQueue(p.cost())
	} else {
		b.Gate.Release(p.cost())
	}
	p.endReservation()
	if err != nil {
		err = p.describe(err)
	} else if !p.early {
		p.countConfirm()
	}
	p.report(err)
}

func (p *publication) countConfirm() { p.broker.timeConfirm(p.broker.published.Add(1), p.began) }

// report tells the owner the outcome.
func (p *publication) report(err error) {
	p.message.DropContent()
	p.ctx = nil
	if p.tally.Load() != nil {
		p.tally.Store(nil)
	}
	p.owner.published(p, err)
}

// endReservation undoes reserve, because p now waits at a full queue or will not have to.
func (p *publication) endReservation() {
	if p.reserved {
		p.reserved = false
		p.broker.Gate.EndReservation(p.cost())
	}
}

// cost returns the bytes that p counts against the in-flight limit.
func (p *publication) cost() int64 { return int64(len(p.message.Body)) }

// describe counts p as failed, and adds its exchange and routing key to err.
func (p *publication) describe(err error) error {
	p.broker.Meters.Failed.Add(1)
	return backend.PublishError(&p.message, err)
}

// submit routes p and proposes it. Its owner gets the outcome, now or later.
func (p *publication) submit() {
	if r := p.findReplica(nil); r != nil {
		p.proposeTo(r)
	}
}

// proposeTo proposes p to the replica that has all its targets.
func (p *publication) proposeTo(r *replica.Replica) {
	p.ownUnlessShown(r)
	c := r.Log.Compress(p.message.Body)
	p.body = c
	err := r.Log.Propose(p)
	payload.Release(c) // not p.body: p may already have been reused
	if err != nil {
		p.proposalFailed(err)
	}
}

// findReplica routes p and returns the replica to propose it to. It returns nil if p already has its outcome, or was proposed as a fan-out
// or for an early confirm. before has the earlier messages of the same PublishBatch, and may be nil. To keep their order, findReplica
// submits them before it waits or proposes.
func (p *publication) findReplica(before *memoryRun) *replica.Replica {
	var targets []model.QueueID
	var err error
	behind := p.broker.Replicas.BehindFor(&p.message) // with a stale topology, a queue could miss the message
	if !behind {
		targets, err = p.broker.route(&p.message, p.id, p.few[:0])
	}
	refusal := p.broker.checkUnique(&p.message, targets)
	if behind || (len(targets) == 0 || p.message.NamesQueues() || refusal != nil) && p.broker.Replicas.MayLag() {
		before.submit()
		targets, err = p.routeAgain()
		refusal = p.broker.checkUnique(&p.message, targets)
	}
	if err == nil {
		err = refusal
	}
	if err == nil && len(targets) == 0 {
		err = unroutableError(&p.message, p.fromAMQP)
		if err == nil {
			p.broker.countUnroutable(&p.message)
			p.began = 0
			p.finish(nil)
			return nil
		}
	}
	if err == nil && p.broker.FastTransient {
		if earlier := p.broker.early.predecessors(targets); earlier != nil {
			before.submit()
			err = p.broker.early.awaitCohorts(p.routingContext(), earlier)
		}
	}
	if err != nil {
		p.finish(err)
		return nil
	}
	p.at = p.broker.Now()
	p.targets = targets
	p.began = cmp.Or(p.began, p.at)
	if p.message.Transient && p.broker.Replicas.ConfirmsEarly(&p.message, targets) {
		before.submit()
		p.submitEarly()
		return nil
	}
	return p.replicaOfTargets(before)
}

// replicaOfTargets is the part of findReplica that follows routing.
func (p *publication) replicaOfTargets(before *memoryRun) *replica.Replica {
	r, err := p.broker.Replicas.Target(&p.message, p.targets[0])
	for _, id := range p.targets[1:] {
		if other, _ := p.broker.Replicas.Target(&p.message, id); other != r {
			before.submit()
			p.own() // one log may refuse its command while the next is being encoded
			p.submitBranches()
			return nil
		}
	}
	if err != nil {
		p.proposalFailed(err)
		return nil
	}
	return r
}

// routeAgain routes p after this node's topology has caught up with the cluster's.
func (p *publication) routeAgain() ([]model.QueueID, error) {
	return p.broker.routeCurrent(p.routingContext(), &p.message, p.id, p.few[:0])
}

func (p *publication) routingContext() context.Context {
	if p.ctx == nil {
		return context.Background() // nobody waits for p, so it may block until the node closes
	}
	return p.ctx
}

// proposalFailed handles the error with which the log has refused p.
func (p *publication) proposalFailed(err error) {
	switch {
	case errors.Is(err, engine.ErrQueueGone):
		p.own()
		p.Done(logapi.Answer{Code: machine.AnswerGone}, nil)
	case err != nil:
		p.finish(err)
	}
}

// start validates p and waits at the in-flight limit. After an error p must not be submitted. before has the earlier messages of the same
// PublishBatch, and may be nil. start submits them ahead of any wait, because they may be what fills the limit.
func (p *publication) start(ctx context.Context, before *memoryRun) error {
	if err := p.broker.checkMessage(&p.message); err != nil {
		return p.describe(err)
	}
	if err := ctx.Err(); err != nil {
		return p.describe(err)
	}
	if err := p.broker.awaitTime(ctx, &p.message); err != nil {
		return p.describe(err)
	}
	p.message.Headers = identity.AsCopy(&p.message)
	p.began = 0
	p.usesReserve = false
	p.fromAMQP = isFromAMQP(ctx, &p.message)
	if p.Yields() && p.broker.Replicas.MayHaveFullOwner() && p.waitsForOwner() {
		return backend.ErrWouldBlock
	}
	if p.broker.Gate.TooManyBlocked() {
		p.began = p.broker.Now()
		before.submit()
		pool := backend.PoolOf(p.broker.Guard.Shield(ctx))
		if p.Yields() {
			if p.reserve(chans.Ended, pool) != nil {
				return backend.ErrWouldBlock
			}
		} else if err := p.reserve(p.broker.Guard.Shield(ctx), pool); err != nil {
			return p.describe(err)
		}
	}
	if !p.broker.Gate.TryAcquire(p.cost(), false) {
		p.began = cmp.Or(p.began, p.broker.Now())
		before.submit()
		// Without Shield, a panic in ctx would leave the waiter queued at the gate.
		if err := p.acquire(p.broker.Guard.Shield(ctx)); err != nil {
			p.endReservation()
			if errors.Is(err, backend.ErrWouldBlock) {
				return err
			}
			return p.describe(err)
		}
	}
	p.broker.startDelay(&p.message)
	p.ctx = ctx
	return nil
}

// waitsForOwner reports whether p goes to a local queue of a node for which this one holds too much.
func (p *publication) waitsForOwner() bool {
	replicas := p.broker.Replicas
	targets, _ := p.broker.route(&p.message, p.id, p.few[:0]) // findReplica reports the error
	if p.message.Transient && replicas.ConfirmsEarly(&p.message, targets) {
		return false
	}
	return slices.ContainsFunc(targets, func(id model.QueueID) bool {
		r := replicas.Of(id)
		return r != nil && r.Log.AwaitOwner(chans.Ended) != nil
	})
}

// acquire waits until the in-flight limit has room for p.
func (p *publication) acquire(ctx context.Context) error {
	targets, _ := p.broker.route(&p.message, p.id, p.few[:0]) // findReplica reports the error
	return p.broker.awaitGate(ctx, admit.Request{Bytes: p.cost(), Targets: targets, FailFast: p.Yields()})
}

// awaitGate waits until the gate admits a publish. The gate knows only the queues that this node stores, so in an outage the hosts of the
// others are asked. Otherwise full nodes would go on filling each other's shards of a failing queue.
func (b *Broker) awaitGate(ctx context.Context, request admit.Request) error {
	request.NoAllowance = b.Gate.InOutage() && slices.ContainsFunc(request.Targets, func(id model.QueueID) bool {
		r := b.Replicas.Of(id)
		if r == nil || !r.State.IsProxy() {
			return false
		}
		return r.Stats.FailsAtHost(ctx, id) || ctx.Err() != nil // a short deadline must not let a publish into a failing queue
	})
	request.ToLocal = b.Replicas.HasLocalQueues() && slices.ContainsFunc(request.Targets, b.Routes.Load().IsLocal)
	return b.Gate.Await(ctx, request)
}

// reserve applies backpressure: it waits if p goes to a full queue while too many publishes already wait at full queues.
func (p *publication) reserve(ctx context.Context, pool backend.Pool) error {
	// A routing error is ignored here, since findReplica reports it.
	targets, _ := p.broker.route(&p.message, p.id, nil)
	for _, id := range targets {
		r, target := p.broker.Replicas.Of(id), newHandlerTarget(p.broker, pool, id)
		if r == nil || !target.beginWait() {
			continue
		}
		reserved, err := r.Backpressure.Reserve(ctx, id, p.message.GroupID, p.cost())
		target.endWait()
		p.reserved = reserved
		if reserved || err != nil {
			return err
		}
	}
	return nil
}

// startDelay sets DeliverAt from Delay. Delay stays set, so that a correction of the wall clock does not move that time.
func (b *Broker) startDelay(m *model.Message) {
	if m.Delay > 0 {
		m.DeliverAt = time.Unix(0, int64(b.Now())).Add(m.Delay)
	}
}

// timeConfirm samples the latency of a publish. number is its position among all confirmed publishes.
func (b *Broker) timeConfirm(number uint64, began model.Instant) {
	if weight := b.Meters.Confirms.Weight(number, began); weight != 0 && began != 0 {
		b.Meters.Confirms.Add(began, b.Now(), began, weight)
	}
}
