package machine

import (
	"slices"

	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/logapi"
	"github.com/boursemq/bourse/internal/model"
)

// The commands of the plain machine: what each does to it as a whole, and its answer. What they do to a queue is in
// reference_machine_test.go.

func (p *plainMachine) forwarded(source model.QueueID, seq uint64, r *report) {
	if q := p.queue(source); q != nil {
		if m := q.message(seq); m != nil && m.state == plainDying {
			q.count.Moved++
			q.remove(m, r)
		}
	}
}

func (p *plainMachine) attach(c Attach, r *report) uint64 {
	p.endUnused(r)
	q := p.queue(c.Queue)
	if q == nil {
		return AnswerGone
	}
	if c.Consumer.Session() != p.session {
		return AnswerStale
	}
	have := q.consumer(c.Consumer)
	if have == nil && len(q.consumers) >= 1000 {
		return AnswerTooMany
	}
	if have == nil {
		have = &plainConsumer{id: c.Consumer, priority: int(c.Priority), pull: c.Prefetch == 0}
		q.consumers = append(q.consumers, have)
	}
	have.prefetch = int(c.Prefetch)
	q.used = p.now
	q.settled(r)
	return AnswerOK
}

func (p *plainMachine) detach(c Detach, r *report) {
	q := p.queue(c.Queue)
	if q == nil {
		return
	}
	if have := q.consumer(c.Consumer); have != nil {
		q.leave(have, c.Failed, r)
	}
	q.settled(r)
}

func (p *plainMachine) open(lost bool, r *report) uint64 {
	p.session++
	for _, q := range p.queues {
		q.now = p.now
		for len(q.consumers) > 0 {
			q.leave(q.consumers[0], lost, r)
		}
		q.settled(r)
	}
	p.endUnused(r)
	return AnswerNumber + uint64(p.session)
}

func (p *plainMachine) settle(c model.Settle, r *report) uint64 {
	q := p.queue(c.Queue)
	if q == nil {
		return AnswerGone
	}
	code := AnswerOK
	m := q.unacked(c.Consumer, c.Tag)
	switch {
	case m == nil || m.slot != c.Slot:
		code = AnswerStale
	case c.Kind == model.SettleAck:
		q.count.Acked++
		q.remove(m, r)
	case c.Kind == model.SettleDone:
		q.count.Acked++
		q.remove(m, r)
		q.record(c.Key)
	case c.Kind == model.SettleNack:
		pause := c.Pause
		if pause < 0 {
			pause = q.pause(m)
		}
		q.fail(m, pause, c.Note, r)
	case c.Kind == model.SettleReject:
		m.failures++
		q.count.Failed++
		q.die(m, model.ReasonRejected, c.Note, r)
	case c.Kind == model.SettleRelease:
		q.count.Released++
		q.rest(m, c.Pause)
	case c.Kind == model.SettleExtend:
		m.at = q.now + model.Instant(min(c.Pause, model.MaxAckDeadline))
		m.extended = true
	}
	q.settled(r)
	return code
}

func (p *plainMachine) acks(l AckList, r *report) uint64 {
	q := p.queue(l.queue)
	if q == nil {
		return AnswerGone
	}
	for tag, slot := range l.All {
		if m := q.unacked(l.consumer, tag); m != nil && m.slot == slot {
			q.count.Acked++
			q.remove(m, r)
		}
	}
	q.settled(r)
	return AnswerOK
}

func (p *plainMachine) ackUpTo(c AckUpTo, r *report) uint64 {
	q := p.queue(c.Queue)
	if q == nil {
		return AnswerGone
	}
	n := uint64(0)
	if have := q.consumer(c.Consumer); have != nil {
		for _, m := range q.deliveries(have) {
			if m.tag <= c.Tag {
				q.count.Acked++
				q.remove(m, r)
				n++
			}
		}
	}
	q.settled(r)
	return AnswerNumber + n
}

// take returns the delivery, if the answer is OK.
func (p *plainMachine) take(c Take, r *report) (uint64, plainDelivery) {
	p.endUnused(r)
	q := p.queue(c.Queue)
	if q == nil {
		return AnswerGone, plainDelivery{}
	}
	q.due(r)
	have := q.consumer(c.Consumer)
	if have != nil {
		q.used = p.now
	}
	m := q.next()
	code, delivered := AnswerOK, plainDelivery{}
	switch {
	case have == nil:
		code = AnswerStale
	case q.paused || q.def.SingleActiveConsumer || q.saturated() || q.heldUntil() != 0:
		code = AnswerHeld
	case m == nil && q.pausedReady() > 0:
		code = AnswerHeld
	case m == nil:
		code = AnswerEmpty
	default:
		delivered = q.deliver(m, have)
	}
	q.settled(r)
	return code, delivered
}

func (p *plainMachine) tick(r *report) {
	p.endUnused(r)
	for _, q := range p.queues {
		q.now = p.now
		q.settled(r)
	}
	p.ask(r)
}

func (p *plainMachine) recall(list []Recall, r *report) {
	for _, c := range list {
		q := p.queue(c.Queue)
		if q == nil || q.consumer(c.Consumer) == nil {
			continue
		}
		have, n := q.consumer(c.Consumer), 0
		for _, m := range q.deliveries(have) {
			if m.tag >= c.From {
				q.count.Released++
				q.rest(m, 0)
				n++
			}
		}
		before := have.prefetch
		if before > 0 && n > 0 {
			have.prefetch = min(before, q.outstanding(have)+(n+1)/2)
		}
		r.recalled = append(r.recalled, plainActive{plainTag{c.Queue, c.Consumer, c.From}, uint64(before - have.prefetch)})
		if before > 0 && n == 0 {
			have.prefetch = int(c.FullPrefetch)
		}
	}
	p.tick(r)
	for _, c := range list {
		if q := p.queue(c.Queue); q != nil {
			q.settled(r)
		}
	}
}

func (p *plainMachine) purge(id model.QueueID, r *report) uint64 {
	q := p.queue(id)
	if q == nil {
		return AnswerGone
	}
	for q.def.QuorumPriorities && q.turn%3 != 0 {
		q.turn++
	}
	n := uint64(0)
	for _, m := range slices.Clone(q.messages) {
		if m.state == plainReady || m.state == plainDelayed {
			q.count.Purged++
			q.remove(m, r)
			n++
		}
	}
	q.settled(r)
	return AnswerNumber + n
}

func (p *plainMachine) amend(
	c model.Change, ref logapi.Ref, size uint32, msg model.Message, targets []model.QueueID, r *report,
) (uint64, int) {
	q := p.queue(c.Queue)
	if q == nil {
		return AnswerGone, 0
	}
	q.due(r)
	code, kept := q.amend(p, c, ref, size, msg, targets, r)
	q.settled(r)
	return code, kept
}

func (q *plainQueue) amend(
	p *plainMachine, c model.Change, ref logapi.Ref, size uint32, msg model.Message, targets []model.QueueID, r *report,
) (uint64,
	int) {
	m := q.numbered(c.Position.Number())
	if m == nil {
		return AnswerAbsent, 0
	}
	if c.What == model.ChangeCancel || c.What == model.ChangeReplayed && m.state != plainDying {
		switch {
		case c.What == model.ChangeReplayed:
			q.count.Replayed++
		case m.state == plainDying:
			q.count.Discarded++
		default:
			q.count.Cancelled++
		}
		if m.state == plainDelivered {
			r.withdrawn = append(r.withdrawn, plainTag{q.id, m.holder.id, m.tag})
		}
		q.remove(m, r)
		return AnswerOK, 0
	}
	if m.state == plainDelivered || m.state == plainDying {
		return AnswerNotWaiting, 0
	}
	if (c.What == model.ChangeEdit || c.What == model.ChangeReplay) && c.Ref != m.ref {
		return AnswerStale, 0
	}
	switch c.What {
	case model.ChangePromote:
		q.promote(m)
	case model.ChangeReschedule:
		m.freed = true
		q.debounce(m, msg)
	case model.ChangePriority:
		m.level = q.levelOf(c.Priority)
	case model.ChangeEdit:
		if _, bytes := q.waits(nil); size > m.size && !q.room(0, bytes-int64(m.size)+int64(size)) {
			r.refused = append(r.refused, Refusal{Queue: q.id, Why: RefusedFull, Size: size})
			return AnswerFull, 0
		}
		r.freed = append(r.freed, m.ref)
		m.ref = ref
		m.part = 0
		m.size = size
		if m.overhead > size {
			m.overhead = 0
		}
		return AnswerOK, 1
	case model.ChangeReplay:
		// It leaves first; nobody can be served meanwhile.
		state := m.state
		m.state = plainInHand
		m.engaged = state == plainReady || m.deliveries > 0 && !m.freed
		code, kept := p.enqueue(ref, size, msg, true, targets, r)
		if kept == 0 {
			m.state = state
			return code, 0
		}
		q.count.Replayed++
		q.remove(m, r)
		return code, kept
	}
	return AnswerOK, 0
}

// declare returns the error that it must match, nil if it is accepted. def has its defaults.
func (p *plainMachine) declare(def model.Settings, r *report) error {
	p.endUnused(r)
	if have := p.named(def.Name); have != nil {
		if !have.def.Equal(def) {
			return engine.ErrPrecondition
		}
		have.used = p.now
		return nil
	}
	q := &plainQueue{id: p.nextID, def: def, nextSeq: 1, used: p.now}
	q.credit.number.SetInt64(int64(def.Rate.Burst))
	p.queues = append(p.queues, q)
	p.nextID++
	r.topology = true
	return nil
}

// update returns the error that it must match, nil if it is accepted. def has its defaults.
func (p *plainMachine) update(def model.Settings, r *report) error {
	p.endUnused(r)
	q := p.named(def.Name)
	switch {
	case q == nil:
		return engine.ErrNotFound
	case q.id == model.ParkingID:
		return engine.ErrInvalid
	case q.def.Equal(def):
		return nil
	case q.def.SingleActiveConsumer != def.SingleActiveConsumer:
		return engine.ErrPrecondition
	}
	q.now = p.now
	q.forget()
	was := q.def
	q.def = def
	q.updated = true
	q.used = p.now
	q.rerate(was.Rate)
	if was.GroupRate != def.GroupRate {
		q.groupCredit = nil
	}
	q.redefineIDs(was.Dedup)
	q.redefineInbox(was.Inbox)
	for _, m := range q.messages {
		m.level = min(m.level, def.Priorities-1)
		switch {
		case def.TTL == was.TTL:
		case def.TTLGeneration == 0, def.TTLGeneration == was.TTLGeneration:
			m.keptTTL = nil
		case m.keptTTL == nil:
			m.keptTTL = &was.TTL
		}
	}
	q.mergeTurns()
	q.settled(r)
	r.topology = true
	return nil
}

func (p *plainMachine) delete(name string, only model.RemoveOnly, r *report) error {
	p.endUnused(r)
	q := p.named(name)
	if q == nil {
		return nil
	}
	pushed := 0
	for _, c := range q.consumers {
		if !c.pull {
			pushed++
		}
	}
	if only&model.OnlyUnused != 0 && pushed > 0 {
		return engine.ErrInUse
	}
	if only&model.OnlyEmpty != 0 && len(q.messages) > 0 {
		return engine.ErrNotEmpty
	}
	p.drop(q, r)
	return nil
}
