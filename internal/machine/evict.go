package machine

import "github.com/boursemq/bourse/internal/wire"

// eviction says how a queue gets down to its limits. Only an update can leave it far above them. Then the next publish would have to evict
// all that is too much, so the update can ask for steps: the publish evicts a few messages, and ticks the rest.
type eviction byte

const (
	evictAtOnce   eviction = iota
	evictInSteps           // from the next publish on
	evictUnderWay          // a publish has left some to the ticks
)

// evictBeside is how many messages a publish evicts itself where that goes in steps.
const evictBeside = 16

// EvictsMany reports whether a queue would have more to evict under the settings d than one command should do.
func (m *Machine) EvictsMany(id QueueID, d Settings) bool {
	q := m.Queues[id]
	if q == nil || !d.evicts() {
		return false
	}
	n := int64(q.ready.n + q.delayedLen())
	return n > stepLimit && d.exceeds(n-stepLimit, q.ready.bytes+q.delayedBytes)
}

// AppendEvictInSteps appends to the command of AppendUpdate or AppendQueueUpdate that the queue evicts in steps, if that is set.
func AppendEvictInSteps(cmd []byte, set bool) []byte {
	if set {
		cmd = append(cmd, byte(evictInSteps))
	}
	return cmd
}

// decodeEviction reads what AppendEvictInSteps wrote.
func decodeEviction(r *wire.Reader) eviction {
	if r.Len() == 0 {
		return evictAtOnce
	}
	if eviction(r.Byte()) != evictInSteps {
		r.Fail()
	}
	return evictInSteps
}

// restoreEviction reads the eviction of q from a snapshot of that time.
func (q *Queue) restoreEviction(r *wire.Reader, now Instant) {
	q.eviction = eviction(r.Byte())
	if q.eviction > evictUnderWay || q.eviction == evictUnderWay && !q.Def.evicts() {
		r.Fail()
	}
	if q.eviction == evictUnderWay {
		q.now = now // when the next step is due
	}
}

// evict makes room for new messages, which have numbers from first on. before is how many messages waited when they came. It ends when
// the rest fits or no new message is left: a new message that went to a consumer at once needs no room.
func (m *Machine) evict(q *Queue, before int64, first uint64, out []Effect) []Effect {
	messages, _ := q.Length()
	for n, left := 0, messages-before; left > 0 && q.mustEvict(); n++ {
		if n == evictBeside && q.eviction != evictAtOnce {
			q.eviction = evictUnderWay
			m.arm(q)
			return out
		}
		e := q.victim()
		if q.number(e) >= first {
			left--
		}
		out = q.evicted(e, out)
	}
	if q.eviction != evictAtOnce && !q.mustEvict() {
		q.eviction = evictAtOnce
	}
	return out
}

// evictMore goes on with an eviction that is under way.
func (q *Queue) evictMore(out []Effect) []Effect {
	if q.eviction != evictUnderWay {
		return out
	}
	for n := 0; n < stepLimit && q.mustEvict(); n++ {
		out = q.evicted(q.victim(), out)
	}
	if !q.mustEvict() {
		q.eviction = evictAtOnce
	}
	return out
}

// mustEvict reports whether q is above its limits. A last message stays, even if it does not fit alone.
func (q *Queue) mustEvict() bool {
	messages, bytes := q.Length()
	return !q.spares && messages > 1 && q.Def.exceeds(messages, bytes)
}

func (q *Queue) evicted(e Entry, out []Effect) []Effect {
	q.Count.Evicted++
	return q.kill(e, DeadLength, "", out)
}

// victim removes and returns the message to evict: the oldest ready one of the lowest level. If none is ready, it is the delayed one that
// is due last, whatever its level, since that would be served last.
func (q *Queue) victim() Entry {
	if q.ready.n > 0 {
		e := q.ready.lowest()
		return q.takeOut(Position{State: StateReady, level: e.Level, Seq: e.Seq})
	}
	d, _ := q.delayed.DeleteMax()
	q.undelayed(&d)
	return d.Entry
}
