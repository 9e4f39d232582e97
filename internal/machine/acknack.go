package machine

// ack settles a message that is done.
func (q *Queue) ack(id ConsumerID, tag uint64, slot SlotID, result string, out []Effect) (uint64, []Effect) {
	s := q.ledger.find(id, tag, slot)
	if s == noSlot {
		q.endHolds(id, tag, tag)
		return AnswerStale, out
	}
	holder := q.ledger.slots[s].holder
	e := q.ledger.end(s)
	q.roster.fix(holder)
	q.Count.Acked++
	q.concludeDone(&e, result)
	return AnswerOK, q.gone(e, out)
}

// ackUpTo acks all messages that a consumer holds under tags up to the given one. It returns how many there were.
func (q *Queue) ackUpTo(id ConsumerID, tag uint64, out []Effect) (uint64, []Effect) {
	c := q.roster.find(id)
	if c == nil {
		return 0, out
	}
	q.endHolds(id, 0, tag)
	n := uint64(0)
	for c.oldest != noSlot && q.ledger.slots[c.oldest].tag <= tag {
		e := q.ledger.end(c.oldest)
		q.concludeDone(&e, "")
		out = q.gone(e, out)
		n++
	}
	q.Count.Acked += n
	q.roster.fix(c)
	return n, out
}

// settle carries out a consumer's verdict on one delivery.
func (q *Queue) settle(c Settle, out []Effect) (uint64, []Effect) {
	if c.Verdict == VerdictAck {
		return q.ack(c.Consumer, c.Tag, c.Slot, c.Result, out)
	}
	s := q.ledger.find(c.Consumer, c.Tag, c.Slot)
	if s == noSlot {
		if c.Verdict == VerdictExtend {
			q.extendHold(c.Consumer, c.Tag, q.now+Instant(min(c.Pause, MaxAckDeadline)))
		} else {
			q.endHolds(c.Consumer, c.Tag, c.Tag)
		}
		return AnswerStale, out
	}
	if c.Verdict == VerdictExtend {
		by := min(c.Pause, MaxAckDeadline)
		q.ledger.extend(s, q.now+Instant(by))
		return AnswerOK, out
	}
	holder := q.ledger.slots[s].holder
	e := q.ledger.end(s)
	q.roster.fix(holder)
	switch c.Verdict {
	case VerdictDone:
		q.Count.Acked++
		q.record(c.Key)
		q.concludeDone(&e, c.Result)
		out = q.gone(e, out)
	case VerdictNack:
		pause := c.Pause
		if pause < 0 {
			pause = q.retryPause(&e)
		}
		q.noteError(&e, c.Note)
		out = q.fail(e, pause, c.Note, out)
	case VerdictReject:
		q.noteError(&e, c.Note)
		e.Failures++
		q.Count.Failed++
		out = q.kill(e, DeadRejected, c.Note, out)
	case VerdictRelease:
		q.Count.Released++
		if c.Pause == NotStarted && q.rules >= RulesJobs {
			q.refund()
			q.refundGroup(e)
		}
		q.rest(e, c.Pause)
	case VerdictAck, VerdictExtend: // returned above
	}
	return AnswerOK, out
}
