package node

import (
	"context"
	"errors"
	"slices"

	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/backend"
	"github.com/boursemq/bourse/internal/cluster"
	"github.com/boursemq/bourse/internal/errtext"
	"github.com/boursemq/bourse/internal/invariant"
	"github.com/boursemq/bourse/internal/machine"
	"github.com/boursemq/bourse/internal/payload"
	"github.com/boursemq/bourse/internal/replica"
)

// atomicAck is the delivery that a transaction acks.
type atomicAck struct {
	replica   *replica.Replica // that delivered it; nil: the transaction acks nothing
	settle    machine.Settle   // Queue, Consumer, Tag, Slot and Result
	messageID string
	diedIn    []string // names of the queues where the message died before
}

// transaction is the messages of one atomic publish on their way into a log.
type transaction struct {
	b        *Node
	ack      atomicAck
	messages []machine.Message // the caller's, so they are never changed
	made     uint64            // the ids that the broker generates for them begin after this number

	// The fields below are set anew by each try.
	parts   [][]byte            // the encoded messages that go to a queue
	places  []int               // for each of parts its index in messages
	again   []machine.ComesBack // see comeBack
	replica *replica.Replica    // that has all queues; nil: no message goes to a queue
	queue   machine.QueueID     // the first of these queues
	few     [2]machine.QueueID  // memory for the targets of one message
}

// PublishAtomic implements backend.Proposer.
func (b *Node) PublishAtomic(ctx context.Context, ms []machine.Message) error {
	return b.publishAtomic(ctx, ms, nil)
}

// publishAtomic publishes ms and, unless ack is nil, acks that delivery in the same commit.
func (b *Node) publishAtomic(ctx context.Context, ms []machine.Message, ack *atomicAck) error {
	began, a := b.Now(), &transaction{b: b, messages: ms}
	if ack != nil {
		a.ack = *ack
	}
	err := a.commit(ctx)
	b.countAtomic(len(ms), began, err)
	return err
}

func (a *transaction) commit(ctx context.Context) error {
	b := a.b
	bytes, err := a.check()
	if err == nil {
		err = b.CheckOpen()
	}
	if err == nil {
		err = ctx.Err()
	}
	if err == nil {
		err = b.Gate.Acquire(b.Guard.Shield(ctx), bytes, a.ack.replica != nil) // a panic in ctx would leave the waiter in line
	}
	if err != nil {
		return err
	}
	defer b.Gate.Release(bytes)
	a.made = b.made.Add(uint64(len(a.messages))) - uint64(len(a.messages))
	for sure := !b.Mode.AnyNode(); ; sure = true {
		again, err := a.try(ctx)
		switch {
		case errors.Is(err, backend.ErrNotAtomic) && !sure: // another node may have replaced the queues
		case err != nil:
			return err
		case !again:
			for i := range a.messages {
				if !slices.Contains(a.places, i) {
					b.nowhere(&a.messages[i])
				}
			}
			return nil
		case ctx.Err() != nil:
			return ctx.Err()
		}
		if err := b.Placement.Current(ctx); err != nil {
			return err
		}
	}
}

// check validates the messages one by one and together, and returns the bytes of their bodies.
func (a *transaction) check() (bytes int64, err error) {
	if len(a.messages) > backend.MaxAtomicMessages {
		return 0, engine.Invalid("Messages", "has %d messages, the limit is %d", len(a.messages), backend.MaxAtomicMessages)
	}
	for i := range a.messages {
		if err := a.b.checkMessage(&a.messages[i]); err != nil {
			return 0, a.refusedBy(i, err)
		}
		bytes += int64(len(a.messages[i].Body))
	}
	return bytes, a.fits(bytes)
}

// refusedBy is the error for the refusal of message i.
func (a *transaction) refusedBy(i int, err error) error {
	m := &a.messages[i]
	return &backend.AtomicError{Index: i, Err: errtext.Errorf("exchange %.255q, key %.255q: %w", m.Exchange, m.RoutingKey, err)}
}

// fits returns an error if a transaction has too many bytes.
func (a *transaction) fits(bytes int64) error {
	if len(a.messages) > 1 && bytes > backend.MaxAtomicBytes {
		return engine.Invalid("Messages", "has %d bytes together, the limit is %d", bytes, backend.MaxAtomicBytes)
	}
	return nil
}

// try routes the messages and proposes the transaction. If again is true a queue was deleted in between, and the
// messages must be routed once more.
func (a *transaction) try(ctx context.Context) (again bool, err error) {
	a.parts, a.places, a.again = a.parts[:0], a.places[:0], a.again[:0]
	a.replica, a.queue = a.ack.replica, a.ack.settle.Queue
	total := int64(0)
	for i, m := range a.messages {
		a.b.startDelay(&m)
		part, err := a.encode(ctx, &m, a.b.messageID(a.made+1+uint64(i)))
		if err != nil {
			return false, a.refusedBy(i, err)
		}
		if part != nil {
			a.parts, a.places = append(a.parts, part), append(a.places, i)
			total += int64(len(part))
		}
	}
	if err := a.fits(total); err != nil || a.replica == nil {
		return false, err
	}
	answer, err := a.replica.Call(ctx, replica.Durably, a.appendTo)
	switch {
	case err != nil:
		return false, err
	case answer.Code == machine.AnswerTargetGone:
		return true, nil
	case answer.Code == machine.AnswerFull:
		return false, a.refused(answer)
	case answer.Code == machine.AnswerStale:
		return false, backend.ErrStaleDelivery
	case answer.Code == machine.AnswerGone:
		return false, engine.ErrQueueGone
	}
	return false, nil
}

func (a *transaction) appendTo(dst []byte, at machine.Instant) []byte {
	var settle *machine.Settle
	if a.ack.replica != nil {
		settle = &a.ack.settle
	}
	return machine.AppendTransaction(machine.AppendHeader(dst, machine.CmdTransaction, at), settle, a.again, a.parts)
}

// comeBack records where the next part, which goes to targets, is the acked message itself, so that no Dedup treats it
// as a duplicate. That is so in the queue that the delivery came from and in those where the message died before, all
// of which may remember its id. A second part with that id is a duplicate.
func (a *transaction) comeBack(m *machine.Message, targets []machine.QueueID) {
	if m.ID == "" || m.ID != a.ack.messageID {
		return
	}
	t := a.b.Routes.Load()
	for _, id := range targets {
		if slices.ContainsFunc(a.again, func(c machine.ComesBack) bool { return c.Queue == id }) {
			continue
		}
		if id == a.ack.settle.Queue || slices.Contains(a.ack.diedIn, t.NameOf(id)) {
			a.again = append(a.again, machine.ComesBack{Part: uint8(len(a.parts) + 1), Queue: id})
		}
	}
}

// replicaFor is the replica in which m is stored for a queue. It is the one in the log even if m is transient. The
// exception is a message that is acked from the overlay of a queue: it may go back there.
func (a *transaction) replicaFor(m *machine.Message, id machine.QueueID) *replica.Replica {
	if a.ack.replica != nil && m.Transient && a.b.Placement.Overlay(id) == a.ack.replica {
		if def, ok := a.b.Routes.Load().QueueByID(id); ok && cluster.Admits(&def, m) {
			return a.ack.replica
		}
	}
	return a.b.Placement.Of(id)
}

// byChance reports whether a queue shares the Raft group of the first one without being declared so.
// A program must not come to rely on that.
func (a *transaction) byChance(id machine.QueueID) bool {
	t := a.b.Routes.Load()
	first, known := t.QueueByID(a.queue)
	def, ok := t.QueueByID(id)
	return known && ok && id != a.queue && (def.AtomicSet == "" || def.AtomicSet != first.AtomicSet) // the group tells what is deleted
}

// refused is the error for an answer that a queue has no room.
func (a *transaction) refused(answer engine.Answer) error {
	_, refused, err := machine.DecodeRefused(answer.Data)
	invariant.Check(err == nil && len(refused) == 1, "decode the refusal of a transaction: %v", err)
	return a.refusedBy(a.places[refused[0].Turn], &backend.RejectedError{Refusals: []backend.Refusal{a.b.refusal(refused[0])}})
}

// encode routes a message and encodes it with its targets. It returns nil if the message goes to no queue and may be
// dropped.
func (a *transaction) encode(ctx context.Context, m *machine.Message, made machine.MessageID) ([]byte, error) {
	behind := a.b.Placement.Behind() // asked first: it says nothing of an earlier topology
	targets, err := a.b.route(m, made, a.few[:0])
	if len(targets) == 0 && a.b.Placement.Lags() || behind {
		targets, err = a.b.routeCurrent(ctx, m, made, a.few[:0])
	}
	switch {
	case err != nil:
		return nil, err
	case len(targets) == 0:
		return nil, unrouted(m)
	}
	for _, id := range targets {
		s := a.replicaFor(m, id)
		switch {
		case s == nil:
			return nil, engine.ErrQueueGone
		case a.replica == nil:
			a.replica, a.queue = s, id
		case a.replica != s, s.IsGroup && a.byChance(id):
			return nil, backend.ErrNotAtomic
		}
	}
	if m.Timed() {
		a.replica.KeepTime()
	}
	a.comeBack(m, targets)
	c := a.replica.Compress(m.Body)
	defer payload.Release(c)
	return machine.AppendCompressed(machine.AppendTargets(nil, targets), m, c, made, nil), nil
}

// refusedBy is the error for the refusal of one message.
func refusedBy(i int, p *publication, err error) error {
	return &backend.AtomicError{i, errtext.Errorf("exchange %.255q, key %.255q: %w", p.message.Exchange, p.message.RoutingKey, err)}
}
