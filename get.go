package bourse

import (
	"cmp"
	"context"
	"errors"
	"slices"

	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/machine"
)

// Get takes one message from queue at once, without a subscription. The delivery is settled like any other; if it is
// not, the message returns when its deadline passes or the broker is closed. Get is for tests and tools: each call
// costs a round trip through the log, which a Subscription does not need.
//
// Errors: ErrNotFound if there is no such queue; ErrEmpty if no message is ready; ErrHeldBack if the queue delivers
// nothing now, because it is paused or by its Rate (QueueStats.HeldUntil says until when); an *InvalidError if the
// queue has a SingleActiveConsumer.
func (b *Broker) Get(ctx context.Context, queue string) (*Delivery, error) {
	ctx = b.guard.Shield(ctx) // a panic in ctx would leave the message unacked, with nothing that knows of it
	def, shard, err := b.find(ctx, queue, 0)
	var d *Delivery
	for again := err == nil; again; again = errors.Is(err, ErrNotFound) && b.replaced(ctx, &def, &shard) {
		if d, err = b.get(ctx, def, shard); errors.Is(err, ErrQueueGone) {
			err = ErrNotFound // it was deleted meanwhile
		}
	}
	if wholeIn(err) != nil || errors.Is(err, ErrNotFound) { // a whole may have replaced the queue
		if w := b.topology.Load().Whole(queue); w != nil {
			d, err = b.getFromWhole(ctx, w)
		}
	}
	if err != nil {
		return nil, errorf("get from %.255q: %w", queue, err)
	}
	return d, nil
}

func (b *node) get(ctx context.Context, def machine.QueueDef, shard *shard) (*Delivery, error) {
	transient := b.placement.transientPart(def.ID)
	if transient == nil {
		return b.getFrom(ctx, def, shard)
	}
	first, second := shard, transient
	if def.Expires == 0 && transient.foremost(def.ID).before(shard.foremost(def.ID)) { // a Get from the queue's own shard restarts Expires
		first, second = transient, shard
	}
	d, err := b.getFrom(ctx, def, first)
	if errors.Is(err, ErrEmpty) {
		d, err = b.getFrom(ctx, def, second)
	}
	return d, err
}

// foremost is what a queue would deliver next, with its level and arrival. If there is nothing it comes after
// everything else.
func (s *shard) foremost(id queueID) *lent {
	s.mu.Lock()
	defer s.mu.Unlock()
	if q := s.m.Queues[id]; q != nil {
		if e, ok := q.Foremost(s.m.Now); ok {
			return &lent{level: e.Level, arrived: e.Arrived - s.m.Ahead}
		}
	}
	return &lent{arrived: machine.Never}
}

// getFrom is Get from the shard of a queue, or from that of its transient part.
func (b *node) getFrom(ctx context.Context, def machine.QueueDef, shard *shard) (*Delivery, error) {
	s, err := b.puller(ctx, def, shard)
	if err != nil {
		return nil, err
	}
	for {
		if d, err := s.take(ctx); !errors.Is(err, errLater) {
			return d, err
		}
	}
}

var errLater = errors.New("steps are left before a message can be lent")

func (s *consumer) take(ctx context.Context) (*Delivery, error) {
	if err := ctx.Err(); err != nil {
		return nil, err
	}
	t := &taking{sub: s, ctx: ctx, done: make(chan struct{})}
	if err := s.shard.propose(t); err != nil {
		return nil, err
	}
	select {
	case <-t.done:
	case <-ctx.Done():
		// The message may still be delivered, and is then released at once.
		go func() {
			<-t.done
			if d, err := t.delivery(); err == nil {
				_ = d.Release(0)
			}
		}()
		return nil, ctx.Err()
	}
	return t.delivery()
}

// taking is the proposal of a take.
type taking struct {
	sub  *consumer
	ctx  context.Context
	loan machine.Effect
	err  error
	done chan struct{} // closed by Done
}

func (t *taking) AppendTo(dst []byte) []byte {
	return machine.Take{Queue: t.sub.queue.ID, Consumer: t.sub.id}.AppendTo(dst, t.sub.b.now())
}

func (t *taking) Durable() bool { return false }

// Patience implements storage.Impatient.
func (t *taking) Patience() context.Context { return t.sub.b.guard.Shield(t.ctx) }

func (t *taking) Done(a Answer, err error) {
	switch {
	case err != nil:
		t.err = err
	case a.Code == machine.AnswerOK:
		t.loan, t.err = machine.DecodeLoanEffect(a.Data)
	case a.Code == machine.AnswerEmpty:
		t.err = ErrEmpty
	case a.Code == machine.AnswerLater:
		t.err = errLater
	case a.Code == machine.AnswerHeld:
		t.err = ErrHeldBack
	case a.Code == machine.AnswerGone:
		t.err = ErrNotFound
	default:
		t.err = ErrClosed
	}
	close(t.done)
}

func (t *taking) delivery() (*Delivery, error) {
	if t.err != nil {
		return nil, t.sub.shard.orGone(t.err)
	}
	l := lentBy(&t.loan, instant(t.sub.shard.ahead.Load()))
	in := borrowSpace()
	d, err := t.sub.deliver(in, &l)
	in.giveBack()
	if err == nil && d == nil {
		err = ErrStaleDelivery
	}
	return d, err
}

// pulled identifies a puller.
type pulled struct {
	shard *shard
	queue queueID
}

// puller returns the consumer that Get uses. There is one for each queue and one for each transient part. It is
// attached by the first Get, and stays until the queue or the session ends.
func (b *node) puller(ctx context.Context, def machine.QueueDef, shard *shard) (*consumer, error) {
	if def.SingleActiveConsumer {
		return nil, engine.Invalid("Queue.SingleActiveConsumer", "is set, so only a subscription can have messages")
	}
	key := pulled{shard, def.ID}
	b.mu.Lock()
	s := b.pullers[key]
	b.mu.Unlock()
	if s != nil {
		return s, nil
	}
	s, err := b.attach(ctx, def, shard, 0, 0, make(chan struct{}, 1), nil)
	if err != nil {
		return nil, err
	}
	b.mu.Lock()
	other := b.pullers[key]
	if other == nil {
		b.pullers[key] = s
	}
	b.mu.Unlock()
	if other != nil {
		// Another Get has attached one at the same time. This one holds nothing, so nothing waits for its end.
		go func() { _ = s.Close() }()
		return other, nil
	}
	s.mu.Lock()
	ended := s.ended
	s.mu.Unlock()
	if ended != nil {
		b.forgetPuller(s) // it ended before it was stored
		return nil, ended
	}
	return s, nil
}

// forgetPuller removes a puller that has ended with its queue or with the session. The next Get attaches another one.
func (b *node) forgetPuller(s *consumer) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if key := (pulled{s.shard, s.queue.ID}); b.pullers[key] == s {
		delete(b.pullers, key)
	}
}

// getFromWhole is Get from the partition whose next message comes first, or from another one if that has none to give.
func (b *node) getFromWhole(ctx context.Context, w *machine.Whole) (*Delivery, error) {
	all, err := b.partitionsOf(w)
	if err != nil {
		return nil, err
	}
	sortByNextMessage(all)
	none := ErrEmpty
	for _, q := range all {
		switch d, err := b.getFrom(ctx, q.def, q.shard); {
		case errors.Is(err, ErrHeldBack):
			none = err
		case errors.Is(err, ErrQueueGone):
			return nil, ErrNotFound
		case !errors.Is(err, ErrEmpty):
			return d, err
		}
	}
	return nil, none
}

// sortByNextMessage puts first the partition whose next message one queue would deliver first.
func sortByNextMessage(all []located) {
	heads := map[queueID]*lent{}
	for _, q := range all {
		heads[q.def.ID] = q.shard.foremost(q.def.ID)
	}
	slices.SortStableFunc(all, func(x, y located) int {
		first, second := heads[x.def.ID], heads[y.def.ID]
		return cmp.Or(cmp.Compare(second.level, first.level), cmp.Compare(first.arrived, second.arrived))
	})
}
