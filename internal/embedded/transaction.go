package embedded

import (
	"context"
	"errors"
	"slices"

	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/admit"
	"github.com/boursemq/bourse/internal/backend"
	"github.com/boursemq/bourse/internal/embedded/commandlog"
	"github.com/boursemq/bourse/internal/embedded/replica"
	"github.com/boursemq/bourse/internal/embedded/replicaset"
	"github.com/boursemq/bourse/internal/invariant"
	"github.com/boursemq/bourse/internal/jobs/identity"
	"github.com/boursemq/bourse/internal/logapi"
	"github.com/boursemq/bourse/internal/machine"
	"github.com/boursemq/bourse/internal/model"
	"github.com/boursemq/bourse/internal/payload"
)

// atomicAck is the delivery that a transaction acks.
type atomicAck struct {
	replica   *replica.Replica // the replica that delivered it; nil if the transaction acks nothing
	settle    model.Settle     // Queue, Consumer, Tag, Slot and Result
	messageID string
	diedIn    []string // names of the queues where the message died before
}

// transaction is one atomic publish on its way into a log.
type transaction struct {
	broker   *Broker
	ack      atomicAck
	messages []model.Message   // owned by the caller; never modified
	ids      []model.MessageID // the generated ID and the stamp of each message
	returned *returnedJob      // may be nil
	awaited  []model.QueueID   // see awaitEarly
	bytes    int64             // what it counts against the in-flight limit
	parked   bool              // it has left that limit, see parkFor

	// Each call of try resets the fields below.
	parts       [][]byte            // the encoded messages, without the unroutable ones
	indexes     []int               // for each part, its index in messages
	republished []model.Republished // see exemptRepublished
	exceeded    []model.QueueID     // the targets in which the messages need no room
	replica     *replica.Replica    // the replica that has all target queues; nil if no message goes to a queue
	queue       model.QueueID       // the first of these queues
	few         [2]model.QueueID    // backs the targets of one message
}

func (b *Broker) PublishAtomic(ctx context.Context, ms []model.Message) error {
	tx := &transaction{broker: b, messages: ms}
	tx.stampRows(ctx)
	return tx.run(ctx)
}

// run publishes the messages and acks the delivery, if any, in the same commit.
func (tx *transaction) run(ctx context.Context) error {
	began := tx.broker.Now()
	err := tx.commit(ctx)
	tx.broker.countAtomic(len(tx.messages), began, err)
	return err
}

func (tx *transaction) commit(ctx context.Context) error {
	b := tx.broker
	bytes, err := backend.CheckAtomic(tx.messages, b.opts.MaxBodyBytes, b.Clock)
	if err == nil {
		err = b.CheckOpen()
	}
	if err == nil {
		err = ctx.Err()
	}
	for i := 0; i < len(tx.messages) && err == nil; i++ {
		err = b.awaitTime(ctx, &tx.messages[i])
	}
	if err == nil {
		tx.generateIDs()                             // acquire routes the messages, and their shards depend on their IDs
		err = tx.acquire(b.Guard.Shield(ctx), bytes) // a panic in ctx would leave the waiter queued
	}
	if err != nil {
		return err
	}
	tx.bytes = bytes
	defer tx.release()
	for current := !b.Mode.AnyNode(); ; current = true {
		again, err := tx.try(ctx)
		switch {
		case errors.Is(err, backend.ErrNotAtomic) && !current: // another node may have recreated the queues
		case err != nil:
			return err
		case !again:
			for i := range tx.messages {
				if !slices.Contains(tx.indexes, i) {
					b.countUnroutable(&tx.messages[i])
				}
			}
			return nil
		case ctx.Err() != nil:
			return ctx.Err()
		}
		if err := b.Replicas.AwaitCurrent(ctx); err != nil {
			return err
		}
	}
}

// generateIDs sets tx.ids, unless a client has generated them.
func (tx *transaction) generateIDs() {
	if tx.ids != nil {
		return
	}
	tx.ids = make([]model.MessageID, len(tx.messages))
	for i := range tx.ids {
		tx.ids[i] = backend.NewMessageID()
	}
}

func (tx *transaction) acquire(ctx context.Context, bytes int64) error {
	b := tx.broker
	if tx.ack.replica != nil {
		return b.Gate.Acquire(ctx, bytes, true)
	}
	if b.Gate.TryAcquire(bytes, false) {
		return nil
	}
	var all []model.QueueID
	for i := range tx.messages {
		targets, _ := b.route(&tx.messages[i], tx.ids[i], tx.few[:0]) // try reports the error
		all = append(all, targets...)
	}
	slices.Sort(all)
	return b.awaitGate(ctx, admit.Request{Bytes: bytes, Targets: slices.Compact(all)})
}

func (tx *transaction) release() {
	if tx.parked {
		tx.broker.Gate.FromFullQueue(tx.bytes)
	} else {
		tx.broker.Gate.Release(tx.bytes)
	}
}

// parkFor takes tx out of the in-flight limit if a target is a local queue of another node, since that node may be absent or full.
func (tx *transaction) parkFor(targets []model.QueueID) {
	for _, id := range targets {
		if r := tx.broker.Replicas.Of(id); r != nil && r.Log.IsLocal() && r.Log.CanStall() && !tx.parked {
			tx.parked = true
			tx.broker.Gate.ToFullQueue(tx.bytes)
		}
	}
}

// try routes the messages and proposes the transaction. again means that a queue was deleted in between, so the messages must be routed
// once more.
func (tx *transaction) try(ctx context.Context) (again bool, err error) {
	tx.parts = tx.parts[:0]
	tx.indexes = tx.indexes[:0]
	tx.republished = tx.republished[:0]
	tx.exceeded = tx.exceeded[:0]
	tx.replica = tx.ack.replica
	tx.queue = tx.ack.settle.Queue
	for i, m := range tx.messages {
		tx.broker.startDelay(&m)
		if err := tx.add(ctx, i, &m); err != nil {
			return false, backend.RefusedBy(tx.messages, i, err)
		}
	}
	total := int64(0)
	for _, part := range tx.parts {
		total += int64(len(part))
	}
	if err := backend.FitsAtomic(tx.messages, total); err != nil || tx.replica == nil {
		return false, err
	}
	if tx.parked {
		if err := tx.replica.Log.AwaitOwner(tx.broker.Guard.Shield(ctx)); err != nil {
			return false, err
		}
	}
	if tx.ack.replica != nil { // a low disk must take it from any consumer
		ctx = backend.ForHandler(ctx, backend.NewPool())
	}
	answer, err := tx.replica.Log.Call(ctx, commandlog.DurablyEarly, tx.appendTo)
	switch {
	case err != nil:
		return false, err
	case answer.Code == machine.AnswerTargetGone:
		return true, nil
	case answer.Code == machine.AnswerFull:
		_, refusals, _ := machine.DecodeRefused(answer.Data)
		if len(refusals) == 1 && refusals[0].Why == machine.RefusedWaits { // a DeleteIf is under way
			return true, tx.replica.Queues.AwaitUnsealed(ctx, refusals[0].Queue)
		}
		return false, tx.refused(answer)
	case answer.Code == machine.AnswerStale:
		return false, backend.ErrStaleDelivery
	case answer.Code == machine.AnswerGone:
		return false, engine.ErrQueueGone
	}
	return false, nil
}

func (tx *transaction) appendTo(dst []byte, at model.Instant) []byte {
	var settle *model.Settle
	if tx.ack.replica != nil {
		settle = &tx.ack.settle
	}
	dst = model.AppendTransaction(model.AppendHeader(dst, model.CmdTransaction, at), settle, tx.republished, tx.parts)
	return model.AppendExceeded(dst, tx.exceeded)
}

// exemptRepublished exempts the next part from deduplication if it republishes the acked message. The exemption covers the queue that
// delivered the message and those that dead-lettered it before, all of which may remember its ID. A second part with that ID is a
// duplicate.
func (tx *transaction) exemptRepublished(m *model.Message, targets []model.QueueID) {
	if m.ID == "" || m.ID != tx.ack.messageID {
		return
	}
	t := tx.broker.Routes.Load()
	for _, id := range targets {
		if slices.ContainsFunc(tx.republished, func(c model.Republished) bool { return c.Queue == id }) {
			continue
		}
		if id == tx.ack.settle.Queue || slices.Contains(tx.ack.diedIn, t.NameOf(id)) {
			tx.republished = append(tx.republished, model.Republished{Part: uint8(len(tx.parts) + 1), Queue: id})
		}
	}
}

// replicaFor returns the replica that stores m for a queue. That is the queue's own replica even if m is transient, except that a
// transaction which acks a delivery from the queue's overlay may publish to that overlay.
func (tx *transaction) replicaFor(m *model.Message, id model.QueueID) *replica.Replica {
	if tx.ack.replica != nil && m.Transient && tx.broker.Replicas.Overlay(id) == tx.ack.replica {
		if def, ok := tx.broker.Routes.Load().QueueByID(id); ok && replicaset.FitsOverlay(&def, m) {
			return tx.ack.replica
		}
	}
	return tx.broker.Replicas.Of(id)
}

// sharesGroupByChance reports whether a queue is in the Raft group of the first queue without being in its AtomicSet. Programs must not
// come to rely on such a placement. For a deleted queue it is false, and the Raft group then reports that the queue is gone.
func (tx *transaction) sharesGroupByChance(id model.QueueID) bool {
	t := tx.broker.Routes.Load()
	first, known := t.QueueByID(tx.queue)
	def, ok := t.QueueByID(id)
	return known && ok && id != tx.queue && (def.AtomicSet == "" || def.AtomicSet != first.AtomicSet)
}

// refused converts an AnswerFull to the caller's error.
func (tx *transaction) refused(answer logapi.Answer) error {
	_, refused, err := machine.DecodeRefused(answer.Data)
	invariant.Check(err == nil && len(refused) == 1, "decode the refusal of a transaction: %v", err)
	rejected := &backend.RejectedError{Refusals: []backend.Refusal{tx.broker.refusal(refused[0])}}
	return backend.RefusedBy(tx.messages, tx.indexes[refused[0].Turn], rejected)
}

// add routes the message with the index i, and appends its part. An unroutable message that may be dropped has none. A returned job has a
// second part if it also goes to queues that do not get its journal.
func (tx *transaction) add(ctx context.Context, i int, m *model.Message) error {
	published := *m
	m.Headers = identity.AsCopy(m)
	targets, err := tx.route(ctx, m, tx.ids[i])
	if err != nil || len(targets) == 0 {
		return err
	}
	if m.Timed() {
		tx.replica.WallClock.Sync()
	}
	for _, id := range targets {
		if !slices.Contains(tx.exceeded, id) && tx.exceeds(ctx, id) {
			tx.exceeded = append(tx.exceeded, id)
		}
	}
	home, others := tx.broker.splitTargets(tx.returned, i, targets)
	if len(home) > 0 {
		tx.encode(i, tx.returned.asSameJob(published), home, tx.returned.carried)
	}
	if len(others) > 0 {
		tx.encode(i, m, others, model.Carried{})
	}
	if len(tx.parts) > model.MaxParts {
		return engine.Invalid("Messages", "are more than %d, since a returned durable job that goes to several queues counts twice",
			model.MaxParts)
	}
	return nil
}

func (tx *transaction) encode(i int, m *model.Message, targets []model.QueueID, job model.Carried) {
	tx.exemptRepublished(m, targets)
	c := tx.replica.Log.Compress(m.Body)
	defer payload.Release(c)
	tx.parts = append(tx.parts, model.AppendResumed(model.AppendTargets(nil, targets), m, c, tx.ids[i], nil, job))
	tx.indexes = append(tx.indexes, i)
}

// route returns the queues of a message, and checks that they share the log of the transaction.
func (tx *transaction) route(ctx context.Context, m *model.Message, generatedID model.MessageID) ([]model.QueueID, error) {
	behind := tx.broker.Replicas.Behind() // before route, since it says nothing about an earlier topology
	targets, err := tx.broker.route(m, generatedID, tx.few[:0])
	refusal := tx.checkUnique(m, targets)
	if (len(targets) == 0 || m.NamesQueues() || refusal != nil) && tx.broker.Replicas.MayLag() || behind {
		targets, err = tx.broker.routeCurrent(ctx, m, generatedID, tx.few[:0])
		refusal = tx.checkUnique(m, targets)
	}
	if err == nil {
		err = refusal
	}
	tx.parkFor(targets)
	if err == nil && tx.broker.early.busy.Load() {
		err = tx.awaitEarly(ctx, targets)
	}
	switch {
	case err != nil:
		return nil, err
	case len(targets) == 0:
		return nil, unroutableError(m, isFromAMQP(ctx, m))
	}
	for _, id := range targets {
		r := tx.replicaFor(m, id)
		switch {
		case r == nil:
			return nil, engine.ErrQueueGone
		case tx.replica == nil:
			tx.replica = r
			tx.queue = id
		case tx.replica != r, r.IsGroup && tx.sharesGroupByChance(id):
			return nil, backend.ErrNotAtomic
		}
	}
	return targets, nil
}

// checkUnique is Broker.checkUnique, except that the acked job may move on to any queue.
func (tx *transaction) checkUnique(m *model.Message, targets []model.QueueID) error {
	if m.ID == tx.ack.messageID {
		return nil
	}
	return tx.broker.checkUnique(m, targets)
}

// awaitEarly waits for the transient messages that were confirmed for the targets, once for each queue. The order of the log is not enough,
// since a transaction overtakes the publishes that a DeleteIf has held up.
func (tx *transaction) awaitEarly(ctx context.Context, targets []model.QueueID) error {
	for _, id := range targets {
		def, known := tx.broker.Routes.Load().QueueByID(id)
		if !known || slices.Contains(tx.awaited, id) {
			continue
		}
		tx.awaited = append(tx.awaited, id)
		if err := tx.broker.early.await(ctx, def.DeclaredName()); err != nil {
			return err
		}
	}
	return nil
}

// countAtomic updates the metrics for a transaction that has ended with err.
func (b *Broker) countAtomic(messages int, began model.Instant, err error) {
	if err != nil {
		b.Meters.Failed.Add(uint64(messages))
		return
	}
	last := b.published.Add(uint64(messages))
	for i := range uint64(messages) {
		b.timeConfirm(last-i, began)
	}
}
