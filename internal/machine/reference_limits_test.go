package machine

import (
	"slices"

	"github.com/boursemq/bourse/internal/logapi"
	"github.com/boursemq/bourse/internal/model"
)

// The rules about full queues, for the naive model of reference_machine_test.go.

func (q *plainQueue) bounded() bool {
	return q.def.MaxMessages != 0 || q.def.MaxBytes != 0 || q.def.ZeroMessages || q.def.ZeroBytes
}

func (q *plainQueue) limitsGroupOf(msg model.Message) bool {
	return q.def.GroupMaxMessages != 0 && msg.GroupID != ""
}

// groupLacksRoom reports whether the group of msg cannot take so many more messages.
func (q *plainQueue) groupLacksRoom(msg model.Message, more int64) bool {
	for _, m := range q.messages {
		if m.group == msg.GroupID && (m.state == plainReady || m.state == plainDelayed) {
			more++
		}
	}
	return q.limitsGroupOf(msg) && more > q.def.GroupMaxMessages
}

// counts is how much of a message counts against MaxBytes.
func (q *plainQueue) counts(size uint32, msg model.Message) uint32 {
	if q.def.StrictLimits && (q.def.MaxBytes != 0 || q.def.ZeroBytes) {
		return uint32(len(msg.Body) + savedBytes(msg))
	}
	return size
}

// passesOn reports whether a message that does not fit is dead-lettered.
func (q *plainQueue) passesOn() bool { return q.def.DeadLetterRefused && q.def.DeadLetter.HasTarget() }

// passOn dead-letters a message at once if it does not fit and the queue does that.
func (q *plainQueue) passOn(ref logapi.Ref, size uint32, msg model.Message, died bool, r *report) bool {
	if !q.passesOn() || !q.bounded() {
		return false
	}
	q.settled(r)
	if n, bytes := q.waits(nil); q.room(n+1, bytes+int64(q.counts(size, msg))) || q.knows(msg, died) {
		return false
	}
	q.enqueue(ref, size, msg)
	q.count.Evicted++
	q.die(q.messages[len(q.messages)-1], model.ReasonMaxLength, "", r)
	q.settled(r)
	return true
}

// shed evicts until a queue with strict limits is within them.
func (q *plainQueue) shed(r *report) {
	for q.def.StrictLimits && q.drops() && !q.room(q.waits(nil)) {
		q.count.Evicted++
		q.die(q.first(), model.ReasonMaxLength, "", r)
	}
}

func (q *plainQueue) drops() bool {
	return q.def.Overflow == model.DropHead || q.def.Overflow == model.DeadLetterHead
}

// room reports whether n messages of so many bytes are within the limits.
func (q *plainQueue) room(n, bytes int64) bool {
	if q.def.ZeroMessages && n > 0 || q.def.ZeroBytes && bytes > 0 {
		return false
	}
	return (q.def.MaxMessages == 0 || n <= q.def.MaxMessages) && (q.def.MaxBytes == 0 || bytes <= q.def.MaxBytes)
}

// waits counts what is ready or delayed, and the dying but for leaving, unless they made room by dying.
func (q *plainQueue) waits(leaving *plainMessage) (n, bytes int64) {
	for _, m := range q.messages {
		if m.state == plainReady || m.state == plainDelayed || m.state == plainDying && m != leaving && !q.drops() && !q.def.StrictLimits {
			n++
			bytes += int64(m.size)
			if q.def.StrictLimits && (q.def.MaxBytes != 0 || q.def.ZeroBytes) {
				bytes -= int64(m.overhead)
			}
		}
		// The walk has the first rules. TestReplayIntoTheSameQueueKeepsStrictLimits shows the later ones.
		if m.state == plainInHand && q.def.CountsBodies() {
			bytes -= int64(m.overhead)
		}
	}
	return n, max(bytes, 0)
}

// refuses says why a message may not come in. A dead letter does not wait; it may be as large as it likes if it finds
// nothing.
func (q *plainQueue) refuses(size uint32, msg model.Message, dead bool, leaving *plainMessage) Refusal {
	no := Refusal{Queue: q.id, Size: size}
	size = q.counts(size, msg)
	n, bytes := q.waits(leaving)
	switch {
	case q.def.StrictLimits && q.drops(), dead && q.passesOn():
	case dead && (q.drops() && q.room(1, int64(size)) || n == 0):
	case !dead && !q.def.StrictLimits && !q.room(1, int64(size)):
		no.Why = RefusedLarge
	case q.drops() && !dead:
	case !dead && q.def.Overflow == model.Block && len(q.waiting) > 0:
		no.Why = RefusedWaits
	case !q.drops() && q.room(n+1, bytes+int64(size)):
	case !dead && q.def.Overflow == model.Block:
		no.Why = RefusedWaits
	default:
		no.Why = RefusedFull
	}
	return no
}

// takeIn accepts a message, hands it out if it can, and else makes room for it.
func (q *plainQueue) takeIn(ref logapi.Ref, size uint32, msg model.Message, died bool, r *report) bool {
	first := q.nextSeq
	kept := q.accept(ref, size, msg, died, r)
	q.settled(r)
	q.makeRoom(first, r)
	return kept
}

// makeRoom evicts for the messages from number first on.
func (q *plainQueue) makeRoom(first uint64, r *report) {
	n, bytes := q.waits(nil)
	left := 0
	for _, m := range q.messages {
		if m.number >= first && (m.state == plainReady || m.state == plainDelayed) {
			left++
		}
	}
	for q.drops() && first < q.nextSeq && left > 0 && n > 1 && !q.room(n, bytes) {
		victim := q.first()
		if victim.number >= first {
			left--
		}
		q.count.Evicted++
		q.die(victim, model.ReasonMaxLength, "", r)
		n, bytes = q.waits(nil)
	}
}

// knows reports whether a message is a repetition, which needs no room.
func (q *plainQueue) knows(msg model.Message, died bool) bool {
	if msg.ID == "" || died || q.def.Dedup.MaxIDs == 0 {
		return false
	}
	return q.remembers(msg.ID)
}

// first is the oldest of the lowest level that is ready, else the delayed one that comes last.
func (q *plainQueue) first() (lowest *plainMessage) {
	for _, m := range q.messages {
		if m.state == plainReady && (lowest == nil || m.level < lowest.level) {
			lowest = m
		}
	}
	if lowest != nil {
		return lowest
	}
	for _, m := range q.messages {
		if m.state == plainDelayed && (lowest == nil || m.at >= lowest.at) {
			lowest = m
		}
	}
	return lowest
}

// enqueue returns the answer and how many references the queues took. died says that the message is a dead letter.
func (p *plainMachine) enqueue(
	ref logapi.Ref, size uint32, msg model.Message, died bool, targets []model.QueueID, r *report,
) (uint64, int) {
	kept, code := 0, AnswerGone
	for _, id := range targets {
		q := p.queue(id)
		if q == nil {
			continue
		}
		code = AnswerOK
		if q.bounded() || q.limitsGroupOf(msg) {
			q.settled(r)
		}
		if !died && q.groupLacksRoom(msg, 1) && !q.knows(msg, died) {
			q.count.Rejected++
			r.refused = append(r.refused, Refusal{Queue: id, Why: RefusedGroupFull, Size: size, Group: msg.GroupID})
			continue
		}
		if q.passOn(ref, size, msg, died, r) {
			kept++
			if died {
				r.stored++
			} else {
				q.count.Rejected++
				r.refused = append(r.refused, Refusal{Queue: id, Why: RefusedFull, Size: size, Turn: turnDeadLettered})
			}
			continue
		}
		no := Refusal{}
		if q.bounded() && !q.knows(msg, died) {
			no = q.refuses(size, msg, died, nil)
		}
		if no.Why == 0 {
			if q.takeIn(ref, size, msg, died, r) {
				kept++
			}
			r.stored++
			continue
		}
		if no.Why == RefusedWaits {
			no.Turn = q.given
			q.waiting = append(q.waiting, q.given)
			q.given++
		} else if !died {
			q.count.Rejected++
		}
		r.refused = append(r.refused, no)
	}
	if len(r.refused) > 0 {
		return AnswerFull, kept
	}
	return code, kept
}

// refusing reports whether one of the queues has no room for what is to be in all of them.
func (p *plainMachine) refusing(leaving *plainMessage, size uint32, msg model.Message, targets []model.QueueID, r *report) bool {
	for _, id := range targets {
		q := p.queue(id)
		if q == nil || !q.bounded() && (leaving != nil || !q.limitsGroupOf(msg)) {
			continue
		}
		q.settled(r)
		if leaving == nil && q.groupLacksRoom(msg, 1) && !q.knows(msg, false) {
			r.refused = append(r.refused, Refusal{Queue: id, Why: RefusedGroupFull, Size: size, Group: msg.GroupID})
		} else if no := q.refuses(size, msg, true, leaving); no.Why != 0 {
			r.refused = append(r.refused, no)
		}
	}
	return len(r.refused) > 0
}

// bring takes a message in wherever it is to go.
func (p *plainMachine) bring(ref logapi.Ref, size uint32, msg model.Message, died bool, targets []model.QueueID, r *report) (uint64, int) {
	code, kept := AnswerGone, 0
	for _, id := range targets {
		if q := p.queue(id); q != nil {
			code = AnswerOK
			if q.limitsGroupOf(msg) {
				q.settled(r)
			}
			if q.passOn(ref, size, msg, died, r) || q.takeIn(ref, size, msg, died, r) {
				kept++
			}
		}
	}
	return code, kept
}

func (p *plainMachine) move(
	ref logapi.Ref, size uint32, msg model.Message, source model.QueueID, seq uint64, targets []model.QueueID, r *report,
) (uint64, int) {
	from := p.queue(source)
	if from == nil {
		return AnswerStale, 0
	}
	dead := from.message(seq)
	if dead == nil || dead.state != plainDying {
		return AnswerStale, 0
	}
	if p.refusing(dead, size, msg, targets, r) {
		return AnswerFull, 0
	}
	code, kept := p.bring(ref, size, msg, true, targets, r)
	if kept > 0 {
		from.count.Moved++
		from.remove(dead, r)
	}
	return code, kept
}

// enter is a publish that was told to wait and comes again.
func (p *plainMachine) enter(
	ref logapi.Ref, size uint32, msg model.Message, turn uint64, first bool, id model.QueueID, r *report,
) (uint64, int) {
	q := p.queue(id)
	if q == nil {
		return AnswerGone, 0
	}
	q.settled(r)
	if first {
		q.stalled = false
	}
	no := Refusal{Queue: id, Size: size, Turn: turn}
	n, bytes := q.waits(nil)
	switch {
	case q.knows(msg, false):
	case q.groupLacksRoom(msg, 1):
		no = Refusal{Queue: id, Why: RefusedGroupFull, Size: size, Group: msg.GroupID}
		q.count.Rejected++
		for !q.stalled && turn < q.given && len(q.waiting) > 0 && q.waiting[0] <= turn {
			q.waiting = q.waiting[1:]
		}
	case !q.def.StrictLimits && !q.room(1, int64(size)):
		no.Why = RefusedLarge
		q.count.Rejected++
	case q.drops():
	case q.stalled:
		no.Why = RefusedWaits
	case !q.room(n+1, bytes+int64(q.counts(size, msg))):
		no.Why = RefusedWaits
		q.stalled = q.given > 0
	}
	if no.Why != 0 {
		r.refused = append(r.refused, no)
		return AnswerFull, 0
	}
	for turn < q.given && len(q.waiting) > 0 && q.waiting[0] <= turn {
		q.waiting = q.waiting[1:]
	}
	if q.takeIn(ref, size, msg, false, r) {
		return AnswerOK, 1
	}
	return AnswerOK, 0
}

// transactionRefused says what of a transaction does not fit, counting what comes before it.
func (p *plainMachine) transactionRefused(ack *model.Settle, parts []plainPart, r *report) bool {
	rested := map[model.QueueID]bool{}
	more, moreBytes := map[model.QueueID]int64{}, map[model.QueueID]int64{}
	type inGroup struct {
		queue model.QueueID
		group string
	}
	moreInGroup := map[inGroup]int64{}
	for i, part := range parts {
		for _, id := range part.targets {
			q := p.queue(id)
			if q == nil || !q.bounded() && !q.limitsGroupOf(part.msg) {
				continue
			}
			if !rested[id] && (ack == nil || ack.Queue != id) {
				q.settled(r)
			}
			rested[id] = true
			if more[id] == 0 && (ack == nil || ack.Queue != id) && !slices.Contains(part.again, id) && q.knows(part.msg, false) {
				continue
			}
			more[id]++
			moreBytes[id] += int64(q.counts(part.size, part.msg))
			n, bytes := q.waits(nil)
			no := Refusal{Queue: id, Size: part.size, Turn: uint64(i)}
			group, isNew := inGroup{id, part.msg.GroupID}, slices.Contains(part.again, id) || !q.knows(part.msg, false)
			if ack != nil && ack.Queue == id && q.unacked(ack.Consumer, ack.Tag).group == part.msg.GroupID {
				isNew = false
			}
			moreInGroup[group] += int64(bit(isNew))
			switch {
			case isNew && q.groupLacksRoom(part.msg, moreInGroup[group]):
				no.Why = RefusedGroupFull
				no.Group = part.msg.GroupID
			case !q.def.StrictLimits && !q.room(1, int64(part.size)):
				no.Why = RefusedLarge
			case q.drops():
			case !q.room(n+more[id], bytes+moreBytes[id]):
				no.Why = RefusedFull
			}
			if no.Why != 0 {
				q.count.Rejected++
				r.refused = append(r.refused, no)
				return true
			}
		}
	}
	return false
}
