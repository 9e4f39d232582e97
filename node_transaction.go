package bourse

import (
	"context"
	"errors"
	"slices"
	"time"

	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/invariant"
	"github.com/boursemq/bourse/internal/machine"
	"github.com/boursemq/bourse/internal/payload"
)

// publishAtomic publishes ms, and acks the delivery acked unless that is nil.
func (b *node) publishAtomic(ctx context.Context, ms []Message, acked *Delivery) error {
	began := b.now()
	err := b.commitAtomic(ctx, ms, acked)
	b.countAtomic(len(ms), began, err)
	return err
}

func (b *node) commitAtomic(ctx context.Context, ms []Message, acked *Delivery) error {
	a := &atomically{b: b, pubs: make([]publication, min(len(ms), MaxAtomicMessages))}
	if acked != nil {
		a.ack, a.deaths = &acked.loan, acked.Deaths
	}
	bytes, err := a.check(ms)
	if err == nil {
		err = b.open()
	}
	if err == nil {
		err = ctx.Err()
	}
	if err == nil {
		err = b.inFlight.Acquire(b.guard.Shield(ctx), bytes, acked != nil) // a panic in ctx would leave the waiter in line
	}
	if err != nil {
		return err
	}
	defer b.inFlight.Release(bytes)
	for sure := !b.members.shared.Load(); ; sure = true {
		a.complete()
		again, err := a.try(ctx)
		switch {
		case errors.Is(err, ErrNotAtomic) && !sure: // another node may have replaced the queues
		case err != nil:
			return err
		case !again:
			for i := range a.pubs {
				if !slices.Contains(a.places, i) {
					b.nowhere(&a.pubs[i].message)
				}
			}
			return nil
		case ctx.Err() != nil:
			return ctx.Err()
		}
		if err := b.placement.current(ctx); err != nil {
			return err
		}
	}
}

// atomically is a transaction on its way into a log.
type atomically struct {
	b      *node
	ack    *settlement // nil: none
	deaths []Death     // of the message that is acked
	pubs   []publication
	parts  [][]byte            // the encoded messages that go to a queue
	places []int               // for each of parts its index in pubs
	again  []machine.ComesBack // see comeBack
	shard  *shard              // that has all queues; nil: no message goes to a queue
	queue  queueID             // the first of these
}

// check validates ms one by one and together, and returns the bytes of their bodies.
func (a *atomically) check(ms []Message) (bytes int64, err error) {
	if len(ms) > MaxAtomicMessages {
		return 0, engine.Invalid("Messages", "has %d messages, the limit is %d", len(ms), MaxAtomicMessages)
	}
	for i := range ms {
		p := &a.pubs[i]
		p.b, p.message = a.b, machine.Message(ms[i])
		if err := a.b.checkMessage(&p.message); err != nil {
			return 0, refusedBy(i, p, err)
		}
		bytes += p.cost()
	}
	return bytes, a.fits(bytes)
}

// fits returns an error if a transaction has too many bytes.
func (a *atomically) fits(bytes int64) error {
	if len(a.pubs) > 1 && bytes > MaxAtomicBytes {
		return engine.Invalid("Messages", "has %d bytes together, the limit is %d", bytes, MaxAtomicBytes)
	}
	return nil
}

// complete sets what messages get only once, and after all checks: ids and the end of their delays.
func (a *atomically) complete() {
	for i := range a.pubs {
		m := &a.pubs[i].message
		if m.Delay > 0 {
			m.DeliverAt = time.Unix(0, int64(a.b.now())).Add(m.Delay) // Delay stays, as in publication.start
		}
		if m.ID == "" && a.pubs[i].made == 0 {
			a.pubs[i].made = a.b.made.Add(1)
		}
	}
}

// try routes the messages and proposes the transaction. If again is true a queue was deleted in between, and the
// messages must be routed once more.
func (a *atomically) try(ctx context.Context) (again bool, err error) {
	var loan *machine.Settle
	if a.shard, a.parts, a.places, a.again = nil, a.parts[:0], a.places[:0], a.again[:0]; a.ack != nil {
		a.shard, a.queue = a.ack.sub.shard, a.ack.sub.queue.ID
		loan = &machine.Settle{Queue: a.ack.sub.queue.ID, Consumer: a.ack.sub.id, Tag: a.ack.tag, Slot: a.ack.slot}
		loan.Result = a.ack.resultText()
	}
	total := int64(0)
	for i := range a.pubs {
		p := &a.pubs[i]
		part, err := a.encode(ctx, p)
		if err != nil {
			return false, refusedBy(i, p, err)
		}
		if part != nil {
			a.parts, a.places = append(a.parts, part), append(a.places, i)
			total += int64(len(part))
		}
	}
	if err := a.fits(total); err != nil {
		return false, err
	}
	if a.shard == nil {
		return false, nil
	}
	answer, err := a.shard.call(ctx, durably, func(dst []byte, at instant) []byte {
		return machine.AppendTransaction(machine.AppendHeader(dst, machine.CmdTransaction, at), loan, a.again, a.parts)
	})
	switch {
	case err != nil:
		return false, err
	case answer.Code == machine.AnswerTargetGone:
		return true, nil
	case answer.Code == machine.AnswerFull:
		return false, a.refused(answer)
	case answer.Code == machine.AnswerStale:
		return false, ErrStaleDelivery
	case answer.Code == machine.AnswerGone:
		return false, ErrQueueGone
	}
	return false, nil
}

// comeBack records where the next part, which goes to targets, is the acked message itself, so that no Dedup treats it
// as a duplicate. That is so in the queue that the delivery came from and in those where the message died before, all
// of which may remember its id. A second part with that id is a duplicate.
func (a *atomically) comeBack(m *machine.Message, targets []queueID) {
	if a.ack == nil || m.ID == "" || m.ID != a.ack.id {
		return
	}
	t := a.b.topology.Load()
	for _, id := range targets {
		if slices.ContainsFunc(a.again, func(c machine.ComesBack) bool { return c.Queue == id }) {
			continue
		}
		name := t.NameOf(id)
		if id == a.ack.sub.queue.ID || slices.ContainsFunc(a.deaths, func(d Death) bool { return d.Queue == name }) {
			a.again = append(a.again, machine.ComesBack{Part: uint8(len(a.parts) + 1), Queue: id})
		}
	}
}

// shardFor is the shard in which m is stored for a queue. It is the one in the log even if m is transient. The
// exception is a message that is acked from the transient part of a queue: it may go back there.
func (a *atomically) shardFor(m *machine.Message, id queueID) *shard {
	if a.ack != nil && m.Transient && a.b.placement.transientPart(id) == a.ack.sub.shard {
		if def, ok := a.b.topology.Load().QueueByID(id); ok && admits(&def, m) {
			return a.ack.sub.shard
		}
	}
	return a.b.placement.of(id)
}

// byChance reports whether a queue shares the group of the first one without being declared so. A program must not come to rely on that.
func (a *atomically) byChance(id queueID) bool {
	t := a.b.topology.Load()
	first, known := t.QueueByID(a.queue)
	def, ok := t.QueueByID(id)
	return known && ok && id != a.queue && (def.AtomicSet == "" || def.AtomicSet != first.AtomicSet) // the group tells what is deleted
}

// refused is the error for an answer that a queue has no room.
func (a *atomically) refused(answer Answer) error {
	_, refused, err := machine.DecodeRefused(answer.Data)
	invariant.Check(err == nil && len(refused) == 1, "decode the refusal of a transaction: %v", err)
	i := a.places[refused[0].Turn]
	p := &a.pubs[i]
	return refusedBy(i, p, &RejectedError{Refusals: []Refusal{p.refusal(refused[0])}})
}

// encode routes a message and encodes it with its targets. It returns nil if the message goes to no queue and may be
// dropped.
func (a *atomically) encode(ctx context.Context, p *publication) ([]byte, error) {
	m := &p.message
	behind := a.b.placement.behind() // asked first: it says nothing of an earlier topology
	targets, err := p.route(p.few[:0])
	if len(targets) == 0 && a.b.placement.lags() || behind {
		if err := a.b.members.degraded(); err != nil { // it would wait in vain
			return nil, err
		}
		if err := a.b.placement.current(ctx); err != nil {
			return nil, err
		}
		targets, err = p.route(p.few[:0])
	}
	switch {
	case err != nil:
		return nil, err
	case len(targets) == 0:
		return nil, unrouted(m)
	}
	for _, id := range targets {
		s := a.shardFor(m, id)
		switch {
		case s == nil:
			return nil, ErrQueueGone
		case a.shard == nil:
			a.shard, a.queue = s, id
		case a.shard != s, s.group && a.byChance(id):
			return nil, ErrNotAtomic
		}
	}
	if m.Timed() {
		a.shard.keepTime()
	}
	a.comeBack(m, targets)
	c := a.shard.compress(m.Body)
	defer payload.Release(c)
	return machine.AppendCompressed(machine.AppendTargets(nil, targets), m, c, p.id(), nil), nil
}

// refusedBy is the error for the refusal of one message.
func refusedBy(i int, p *publication, err error) error {
	return &AtomicError{i, errorf("exchange %.255q, key %.255q: %w", p.message.Exchange, p.message.RoutingKey, err)}
}
