package machine

import (
	"github.com/boursemq/bourse/internal/btree"
	"github.com/boursemq/bourse/internal/model"
)

// timer says when a queue must be looked at. That may be earlier than needed.
type timer struct {
	at    model.Instant
	queue model.QueueID
}

// earlier returns the earlier of two times, of which 0 stands for never.
func earlier(a, b model.Instant) model.Instant {
	if a == 0 || b != 0 && b < a {
		return b
	}
	return a
}

// arm sets the timer of q to when something becomes due there. A timer that is too early stays: to move it with every ack would cost more
// than the one tick that it may waste.
func (m *Machine) arm(q *Queue) {
	m.waitsForWall = m.waitsForWall || q.timed > 0
	due := q.due()
	if due == 0 || q.timer != 0 && q.timer <= due {
		return
	}
	if q.timer != 0 {
		btree.Delete(m.timers, timer{q.timer, q.Def.ID})
	}
	q.timer = due
	btree.ReplaceOrInsert(m.timers, timer{due, q.Def.ID})
}

// wake orders the next tick, if its time has changed.
func (m *Machine) wake(out []Effect) []Effect {
	first, _ := btree.Min(m.timers)
	at := earlier(first.at, m.schedules.next)
	if len(m.pendingFrees) > 0 && (at == 0 || m.pendingFrees[0].since < at) {
		at = m.pendingFrees[0].since
	}
	if at == m.woken {
		return out
	}
	m.woken = at
	return append(out, Effect{Kind: EffectWake, At: at})
}

// dueTimers yields the timers that have come, from the earliest.
func (m *Machine) dueTimers(yield func(timer) bool) {
	btree.Ascend(m.timers, func(t timer) bool { return t.at <= m.Now && yield(t) })
}

// tick looks at every queue whose timer has come.
func (m *Machine) tick(out []Effect) []Effect {
	if m.woken <= m.Now {
		m.woken = 0 // that wake has come: what stepLimit leaves due needs another one, for the same time
	}
	out = m.endLeases(m.deleteExpired(out))
	var due []timer
	for t := range m.dueTimers {
		due = append(due, t)
	}
	if m.pace.step > 0 {
		m.pace.inTurn(due)
		m.pace.left = m.pace.step
	}
	for _, t := range due {
		if m.pace.spent() {
			break
		}
		btree.Delete(m.timers, t)
		q := m.queue(t.queue)
		q.timer = 0
		if !q.isDue(m.Now) {
			m.arm(q) // The timer was too early. That happens on some replicas only, so nothing else may happen here.
			continue
		}
		evicted := q.Count.Evicted
		out = m.advance(q, q.evictMore(out))
		if m.pace.step > 0 {
			m.pace.last = t.queue
			m.pace.left -= 1 + int(q.Count.Evicted-evicted)
		}
	}
	return m.schedules.askDue(m.Now, out)
}

// stepLimit bounds how much one command does of what is due. If more is due, the queue asks for the next tick at once.
const stepLimit = 4096

// expire does what is due: deliveries past their deadline fail, delayed messages become ready, and messages that have waited too long
// die.
func (q *Queue) expire(out []Effect) []Effect {
	if s := q.ledger.nextDeadline(); s != model.NoSlot && q.ledger.slots[s].deadline <= q.now {
		out = q.missDeadlines(out)
	}
	if q.delayed != nil {
		q.endDelays()
	}
	if q.holds != nil {
		q.expireHolds()
	}
	if q.flows != nil {
		q.expireFlows()
	}
	if q.buckets != nil {
		q.refillBuckets()
	}
	q.expireIDs()
	return q.expireReady(out)
}

// due returns when a tick next has something to do; 0: never.
func (q *Queue) due() model.Instant {
	if q.eviction.levels > 0 || q.unfinished() {
		return q.now
	}
	at := q.messagesDue()
	if q.holds != nil {
		h, _ := btree.Min(q.holds.byEnd)
		at = earlier(at, h.deadline)
	}
	if q.flows != nil {
		at = earlier(at, q.flows.Due(q.now))
	}
	if q.buckets != nil {
		b, _ := btree.Min(q.buckets.byNext)
		at = earlier(at, b.next)
	}
	return earlier(q.idsDue(earlier(at, q.nextTokenAt())), q.lifetimeEnd())
}

// AppendTick appends a command that only lets time pass.
func AppendTick(dst []byte, at model.Instant) []byte {
	return model.AppendHeader(dst, model.CmdTick, at)
}
