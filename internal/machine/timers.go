package machine

import (
	"github.com/boursemq/bourse/internal/btree"
	"github.com/boursemq/bourse/internal/model"
)

// timer says when a tick must visit a queue. It may be earlier than necessary.
type timer struct {
	at    model.Instant
	queue model.QueueID
}

// arm sets the timer of q to when its next work is due. A timer that is too early is left alone: moving it with every ack would cost more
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

// wake appends an EffectWake if the time of the next tick has changed.
func (m *Machine) wake(out []Effect) []Effect {
	first, _ := btree.Min(m.timers)
	at := model.Earlier(first.at, m.schedules.next)
	if len(m.pendingFrees) > 0 && (at == 0 || m.pendingFrees[0].since < at) {
		at = m.pendingFrees[0].since
	}
	if at == m.woken {
		return out
	}
	m.woken = at
	return append(out, Effect{Kind: EffectWake, At: at})
}

// dueTimers yields the timers that are due, from the earliest.
func (m *Machine) dueTimers(yield func(timer) bool) {
	btree.Ascend(m.timers, func(t timer) bool { return t.at <= m.Now && yield(t) })
}

// tick advances every queue whose timer is due, and asks about the schedules that are due.
func (m *Machine) tick(out []Effect) []Effect {
	if m.woken <= m.Now {
		m.woken = 0 // that wake has fired; work left by stepLimit needs a new one, even for the same time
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
			m.arm(q) // The timer was too early. That happens only on some replicas, so the state must not change here.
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

// stepLimit bounds how many timers of each kind one command fires. If more are due, the queue asks for the next tick at once.
const stepLimit = 4096

// fireTimers fires the timers of q that are due: deliveries past their deadline fail, delays and backoffs end, and messages past their
// TTL are dead-lettered.
func (q *Queue) fireTimers(out []Effect) []Effect {
	if at := q.consumers.FirstExpiry(); at != 0 && at <= q.now {
		out = q.expireUnclaimed(out)
	}
	if at := q.consumers.FirstRestEnd(); at != 0 && at <= q.now {
		q.consumers.EndRests(q.now)
	}
	if s := q.ledger.NextDeadline(); s != model.NoSlot && q.ledger.At(s).Deadline() <= q.now {
		out = q.missDeadlines(out)
	}
	if q.delayed != nil {
		q.endDelays()
	}
	if q.groups.HasHolds() {
		q.expireHolds()
	}
	if q.flows != nil {
		q.expireFlows()
	}
	if q.groups.HasRates() {
		q.work += q.groups.Refill(q.now, q.stepSize())
	}
	if q.archive.finished.Len() > 0 {
		q.trimHistory(q.Def.HistoryBytes())
	}
	if q.archive.sawAttempts && q.Size() == 0 && q.flows == nil {
		q.archive.sawAttempts = false
	}
	q.expireIDs()
	return q.expireMessages(out)
}

// due returns when a tick next has something to do; 0: never.
func (q *Queue) due() model.Instant {
	if q.eviction.levels > 0 || q.unfinished() || q.Def.StrictLimits && q.hasExcess() {
		return q.now
	}
	at := model.Earlier(q.messagesDue(), model.Earlier(q.consumers.FirstExpiry(), q.consumers.FirstRestEnd()))
	if q.groups.HasHolds() {
		h := q.groups.FirstHold()
		at = model.Earlier(at, h.Deadline)
	}
	if q.flows != nil {
		at = model.Earlier(at, q.flows.Due(q.now))
	}
	if q.groups.HasRates() {
		at = model.Earlier(at, q.groups.RefillDue())
	}
	if q.archive.finished.Len() > 0 {
		at = model.Earlier(at, q.historyDue())
	}
	return model.Earlier(q.idsDue(model.Earlier(at, q.nextTokenAt())), q.lifetimeEnd())
}

// AppendTick appends a command that advances the time and fires the timers that are due.
func AppendTick(dst []byte, at model.Instant) []byte {
	return model.AppendHeader(dst, model.CmdTick, at)
}
