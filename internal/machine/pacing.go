package machine

import (
	"cmp"
	"math"
	"slices"

	"github.com/boursemq/bourse/internal/btree"
	"github.com/boursemq/bourse/internal/machine/ledger"
	"github.com/boursemq/bourse/internal/model"
	"github.com/boursemq/bourse/internal/wire"
)

// A consumer may have 65,535 unacked messages, and thousands of queues may be due at the same moment. In a paced machine, one command does
// only a step of such work. Queues with work left are due at once, so ticks do the rest, and other commands can run in between.
//
// Pacing changes which consumer gets which message, and the acks in a log rely on that. So a command switches it on, when the broker sees
// that long work may be coming. In a single process, the end of the session switches it off.

// paceStep is about how many messages one command of a paced machine delivers, requeues or expires. Logs depend on this value.
const paceStep = 1024

const (
	minShare     = 4 // messages for each queue of a command, so that a fan-out to thousands is delivered in all
	deletionWork = 8 // units of work that deleting an expired queue counts
)

type pace struct {
	step int           // 0: the machine is not paced
	last model.QueueID // the next tick begins after this queue, so that each gets its turn
	left int           // what the present command has left of the step; not part of the state
}

// AppendPace appends the command that makes a machine paced.
func AppendPace(dst []byte, at model.Instant) []byte {
	return wire.AppendUvarint(model.AppendHeader(dst, model.CmdPace, at), paceStep)
}

func decodeStep(r *wire.Reader) int {
	step := r.Uvarint()
	if step == 0 || step > stepLimit {
		r.Fail()
	}
	return int(step)
}

// setPace applies a CmdPace. Only in a paced machine does a tick fill the windows that an eviction has opened.
func (m *Machine) setPace(step int) {
	begins := m.pace.step == 0
	m.pace.step = step
	if !begins || !m.rules.refillsWindows() {
		return
	}
	for _, q := range m.Order {
		if q.consumers.HasWindows() {
			m.arm(m.queue(q.Def.ID))
		}
	}
}

// NeedsPace reports whether m is not paced yet and should be: a command at the given time could take long, or the consumers have that much
// prefetch in total.
func (m *Machine) NeedsPace(at model.Instant, prefetch int) bool {
	const long = 2 * paceStep
	if m.pace.step > 0 {
		return false
	}
	now, work := max(m.Now, at+m.Ahead), m.PendingFrees()
	btree.Ascend(m.timers, func(t timer) bool {
		if q := m.Queues[t.queue]; t.at <= now && q.isDue(now) {
			work += deletionWork + q.elements()
		}
		return t.at <= now && work <= long
	})
	return m.Shared || max(work, prefetch) > long // in a cluster, no node knows what the others are about to attach
}

func (q *Queue) isDue(now model.Instant) bool {
	at := q.due()
	return at != 0 && at <= now
}

// share returns how many messages the present command may still handle in one queue, or 0 if the machine is not paced.
func (p *pace) share() int { return min(p.step, max(p.left, minShare)) }

func (p *pace) spent() bool { return p.step > 0 && p.left <= 0 }

// stepSize returns how many timers of each kind one command fires at most.
func (q *Queue) stepSize() int { return cmp.Or(q.share, stepLimit) }

// touchPaced is advance for a paced machine: it does one step of each kind of work. While a message with the TTL NoWait is pending, it
// delivers all that it can.
func (m *Machine) touchPaced(q *Queue, out []Effect) []Effect {
	q.work = 0
	if q.consumers.Requeueing() > 0 {
		out = q.requeueSome(q.share, out)
	}
	out = q.elect(q.fireTimers(out))
	if !q.deliveryMustWait() {
		for n := q.share; (n > 0 || len(q.noWaits) > 0) && q.canDeliver(); n-- {
			out = q.deliverNext(q.nextConsumer(), out)
			q.work++
		}
	}
	m.pace.left -= q.work
	return q.expireNoWait(out)
}

// canDeliver reports whether a message can go to a consumer now.
func (q *Queue) canDeliver() bool {
	return q.nextConsumer() != nil && !q.deliveryBlocked() && q.servable()
}

// deliveryMustWait reports whether deliveries must wait for further steps, because an expired message is still there or older messages are
// being requeued. A queue with length limits does not wait for the latter, or it would refuse or evict messages although consumers have
// room.
func (q *Queue) deliveryMustWait() bool {
	next, ok := q.nextExpiry()
	return ok && next.at <= q.now || q.consumers.Requeueing() > 0 && len(q.noWaits) == 0 && !q.Def.Limited()
}

// unfinished reports whether steps are left to requeue or deliver messages. For a queue with a rate limit, nextTokenAt covers the
// deliveries.
func (q *Queue) unfinished() bool {
	return q.share > 0 && (q.consumers.Requeueing() > 0 || q.Def.Rate.Deliveries == 0 && q.canDeliver())
}

// StepsLeft reports whether ticks have yet to requeue or deliver messages in a queue. until bounds the deliveries that count, so that a
// caller that keeps asking gets an end even while consumers make room. Pass 0 at first, and then the second result of the previous call.
func (m *Machine) StepsLeft(id model.QueueID, until uint64) (more bool, _ uint64) {
	q := m.Queues[id]
	if q == nil || m.pace.step == 0 {
		return false, until
	}
	delivers := q.canDeliver()
	if until == 0 && delivers { // Room visits each idle consumer, and this runs for each attach
		until = q.Count.Delivered + q.consumers.Room()
	}
	leaves := slices.ContainsFunc(q.consumers.AllRequeueing(), (*ledger.Consumer).Detaching)
	return leaves || delivers && q.Count.Delivered < until, until
}

// inTurn sorts the timers of a tick by queue, beginning after the queue that was served last. Their times may differ between replicas, so
// those must not decide where the step ends.
func (p *pace) inTurn(due []timer) {
	slices.SortFunc(due, func(a, b timer) int { return cmp.Compare(uint64(a.queue-p.last-1), uint64(b.queue-p.last-1)) })
}

// unpace requeues at once all that is left to requeue, and switches pacing off. The caller then delivers what can be delivered.
func (m *Machine) unpace(out []Effect) []Effect {
	m.pace = pace{}
	for _, q := range m.Order {
		q.share = 0
		if q.consumers.Requeueing() > 0 {
			out = m.queue(q.Def.ID).requeueSome(math.MaxInt, out)
			m.arm(q)
		}
	}
	return out
}

// appendPace appends the end of the snapshot of a paced machine: step, last, and what each consumer has left to requeue.
func (m *Machine) appendPace(dst []byte) []byte {
	dst = wire.AppendUvarint(wire.AppendUvarint(dst, uint64(m.pace.step)), uint64(m.pace.last))
	for _, q := range m.Order {
		dst = q.consumers.AppendRequeues(dst)
	}
	return dst
}

func (m *Machine) decodePace(r *wire.Reader) {
	m.pace = pace{step: decodeStep(r), last: model.QueueID(r.Uvarint())}
	for _, q := range m.Order {
		q.consumers.DecodeRequeues(r)
		if r.Err() == nil {
			m.arm(m.queue(q.Def.ID))
		}
	}
}
