package machine

import (
	"fmt"

	"github.com/boursemq/bourse/internal/invariant"
	"github.com/boursemq/bourse/internal/logapi"
	"github.com/boursemq/bourse/internal/machine/status"
	"github.com/boursemq/bourse/internal/model"
	"github.com/boursemq/bourse/internal/wire"
)

// Applied is the result of one command: the answer, and how many references to the command the queues have taken. The log must keep the
// command until it has seen that many EffectFree for it.
type Applied struct {
	Answer logapi.Answer
	Kept   int
}

// Apply carries out the command that the log holds at ref, and appends to out what the broker must do. The machine keeps no reference to
// cmd.
//
// An unknown or undecodable command comes from a bug or from a newer version. Apply then panics with a NewerCommand or an Undecodable,
// because the process must stop rather than guess.
func (m *Machine) Apply(ref logapi.Ref, cmd []byte, out []Effect) (Applied, []Effect) {
	r := wire.NewReader(cmd)
	kind := model.CommandKind(r.Byte())
	at := model.Instant(r.Uint64())
	//exhaustive:ignore
	switch kind { // the clock in these commands already applies to their own time
	case model.CmdOpen:
		m.Ahead = aheadOfOpen(r, m.Ahead)
	case model.CmdLead:
		m.Ahead = aheadOfLead(r)
	}
	before := m.Now
	m.Now = max(m.Now, at+m.Ahead)
	if m.Now-before > OutageGap {
		m.noteTimeJump(m.Now - before)
	}
	m.pace.left = m.pace.step
	m.refs.begin(ref, cmd)
	var res Applied
	switch kind {
	case model.CmdEnqueue:
		res, out = m.enqueue(ref, len(cmd), &r, fromPublish, out)
	case model.CmdSettle:
		c := model.DecodeSettle(&r)
		mustDecode(kind, r.Done())
		if q := m.queue(c.Queue); q != nil {
			if c.Kind == model.SettleRelease && c.Failure == model.WorkerStopped {
				m.noteInterruption(q, &c)
			}
			res.Answer.Code, out = q.settle(c, out)
			out = m.advance(q, out)
		} else {
			res.Answer.Code = AnswerGone
		}
	case model.CmdAckUpTo:
		c := decodeAckUpTo(&r)
		mustDecode(kind, r.Done())
		if q := m.queue(c.Queue); q != nil {
			var n uint64
			n, out = q.ackUpTo(c.Consumer, c.Tag, out)
			res.Answer.Code = AnswerNumber + n
			out = m.advance(q, out)
		} else {
			res.Answer.Code = AnswerGone
		}
	case model.CmdAcks:
		l := decodeAcks(&r)
		mustDecode(kind, r.Done())
		if q := m.queue(l.queue); q != nil {
			for tag, slot := range l.All {
				_, out = q.ack(l.consumer, tag, slot, "", 0, out)
			}
			out = m.advance(q, out)
		} else {
			res.Answer.Code = AnswerGone
		}
	case model.CmdAttach:
		c := decodeAttach(&r)
		mustDecode(kind, r.Done())
		res.Answer.Code, out = m.attach(c, out)
	case model.CmdLookahead:
		c := decodeLookahead(&r)
		mustDecode(kind, r.Done())
		res.Answer.Code, out = m.setLookahead(c, out)
	case model.CmdDetach:
		c := decodeDetach(&r)
		mustDecode(kind, r.Done())
		if q := m.queue(c.Queue); q != nil {
			out = q.detach(c.Consumer, c.Failed, out)
			out = m.advance(q, out)
		}
	case model.CmdAttachLeased, model.CmdClaim, model.CmdLeave:
		res.Answer, out = m.applyLeased(kind, &r, out)
	case model.CmdCancel:
		out = m.cancelConsumer(&r, out)
	case model.CmdTake:
		c := decodeTake(&r)
		mustDecode(kind, r.Done())
		res.Answer, out = m.take(c, out)
	case model.CmdTick:
		if r.Len() > 0 {
			offset, since := decodeDifference(&r), model.Instant(0)
			if r.Len() > 0 {
				since = model.Instant(r.Uint64())
			}
			mustDecode(kind, r.Done())
			out = m.setWall(offset, since, out)
		}
		mustDecode(kind, r.Done())
		out = m.tick(out)
	case model.CmdDeadlines:
		out = m.checkDeadlines(&r, at, out)
	case model.CmdRecall:
		list := decodeRecalls(&r)
		mustDecode(kind, r.Done())
		out = m.recall(list, out)
	case model.CmdOpen:
		lost := r.Bool()
		if r.Len() > 0 {
			c := decodeClock(&r)
			mustDecode(kind, r.Done())
			out = m.setWall(c.Offset, 0, out)
		}
		mustDecode(kind, r.Done())
		out = m.open(opening{lost: lost, interrupted: lost || m.Shared}, out) // otherwise the broker is closing
		res.Answer.Code = AnswerNumber + uint64(m.session)
	case model.CmdLead, model.CmdMember, model.CmdDropSession, model.CmdPrepare, model.CmdPlace, model.CmdTransfer, model.CmdForget,
		model.CmdSeal, model.CmdRemoveSealed, model.CmdUnseal, model.CmdRevive, model.CmdCutOff, model.CmdNextTransfer:
		res, out = m.applyShared(ref, cmd, &r, out)
	case model.CmdPace:
		step := decodeStep(&r)
		mustDecode(kind, r.Done())
		m.setPace(step)
	case model.CmdRules:
		rules := decodeRules(&r)
		mustDecode(kind, r.Done())
		if m.maySwitchTo(rules) {
			m.SetRules(rules)
		}
	case model.CmdSkipNumbers:
		out = m.applySkip(&r, out)
	case model.CmdDeclare:
		res.Answer, out = m.declare(m.draftOf(cmd), out)
	case model.CmdReconcile:
		res.Answer, out = m.reconcile(m.draftOf(cmd), out)
	case model.CmdRemove:
		res.Answer, out = m.remove(m.draftOf(cmd), out)
	case model.CmdMove, model.CmdNextMove:
		res, out = m.move(kind, ref, len(cmd), &r, out)
	case model.CmdBlockedEnqueue:
		res, out = m.blockedEnqueue(ref, len(cmd), &r, out)
	case model.CmdForwarded:
		id, seq := model.QueueID(r.Uvarint()), r.Uvarint()
		where := r
		status.DecodeWhere(&r)
		mustDecode(kind, r.Done())
		if q := m.queue(id); q != nil {
			_, out = q.finishDeadLetter(seq, where, out)
			m.armAfterMove(q)
		}
	case model.CmdChange:
		res, out = m.change(ref, len(cmd), &r, out)
	case model.CmdProgress:
		res.Answer.Code, out = m.saveProgress(&r, out)
	case model.CmdHistory:
		res.Answer.Code, out = m.changeHistory(&r, out)
	case model.CmdRest:
		out = m.applyRest(&r, out)
	case model.CmdSuspect:
		res.Answer.Code, out = m.applySuspect(&r, out)
	case model.CmdRecord, model.CmdSignal, model.CmdDurableQueue:
		res.Answer, out = m.applyJournal(kind, ref, &r, out)
	case model.CmdContinue:
		res, out = m.applyContinue(ref, len(cmd), &r, out)
	case model.CmdPause:
		res.Answer, out = m.pause(&r, out)
	case model.CmdControlGroup:
		res.Answer.Code, out = m.controlGroup(&r, out)
	case model.CmdPurge:
		id := model.QueueID(r.Uvarint())
		mustDecode(kind, r.Done())
		if q := m.queue(id); q != nil {
			var n uint64
			n, out = m.purge(q, out)
			res.Answer.Code = AnswerNumber + n
			out = m.advance(q, out)
		} else {
			res.Answer.Code = AnswerGone
		}
	case model.CmdTransaction:
		g := model.DecodeTransaction(&r)
		mustDecode(kind, r.Done())
		res, out = m.transaction(ref, &g, out)
	case model.CmdUpdate:
		session, d, inSteps := model.SessionID(r.Uint64()), decodeUpdated(&r), decodeEvictInSteps(&r)
		mustDecode(kind, r.Done())
		switch d := d.(type) {
		case model.Settings:
			res.Answer, out = m.update(session, d, inSteps, out)
		case model.Schedule:
			res.Answer, out = m.updateSchedule(d, out)
		}
	case model.CmdQueueUpdate:
		id, revision, d, inSteps := model.QueueID(r.Uvarint()), r.Uvarint(), decodeOneQueue(&r), decodeEvictInSteps(&r)
		mustDecode(kind, r.Done())
		res.Answer, out = m.updateQueue(id, revision, d, inSteps, out)
	case model.CmdRetire:
		res.Answer, out = m.retireNamed(&r, out)
	case model.CmdControlSchedule:
		res.Answer.Code, out = m.controlSchedule(&r, out)
	case model.CmdScheduleRun:
		res, out = m.runSchedule(ref, len(cmd), &r, out)
	case model.CmdFlowAdd, model.CmdFlow, model.CmdEventBatch, model.CmdFlowRecovery, model.CmdLocalEvents:
		res, out = m.applyFlow(kind, ref, &r, out)
	default:
		panic(NewerCommand(kind))
	}
	if len(m.agenda) > 0 {
		out = m.runFlows(out)
	}
	m.refs.begin(0, nil)
	if m.refs.changed() {
		var kept int
		kept, out = m.endRefs(out)
		res.Kept += kept
	}
	if len(m.pendingFrees) > 0 {
		limit := m.atOnce()
		if m.pace.step > 0 {
			limit = min(limit, paceStep)
		}
		if kind != model.CmdTick {
			limit = min(limit, freePerCommand)
		}
		out = m.freePending(limit, out)
	}
	out = m.wake(out)
	if invariant.Costly {
		m.inspect()
	}
	return res, out
}

// applyShared is Apply for the commands that only clusters have. r is behind the header.
func (m *Machine) applyShared(ref logapi.Ref, cmd []byte, r *wire.Reader, out []Effect) (res Applied, _ []Effect) {
	//exhaustive:ignore
	switch kind := model.CommandKind(cmd[0]); kind {
	case model.CmdLead:
		out = m.lead(r, out)
		res.Answer.Code = AnswerNumber + uint64(m.session)
	case model.CmdMember:
		res.Answer.Code, out = m.member(r, KnowsTime(cmd), out)
	case model.CmdDropSession:
		out = m.dropSession(r, out)
	case model.CmdPrepare:
		m.prepare(r)
	case model.CmdPlace:
		out = m.place(r, out)
	case model.CmdTransfer, model.CmdNextTransfer:
		res, out = m.transfer(kind, ref, len(cmd), r, out)
	case model.CmdForget:
		m.receipts.forget(r)
	case model.CmdSeal:
		res.Answer, out = m.seal(r, out)
	case model.CmdRemoveSealed:
		res.Answer, out = m.removeSealed(r, out)
	case model.CmdUnseal:
		out = m.unseal(r, out)
	case model.CmdRevive:
		out = m.revive(r, out)
	case model.CmdCutOff:
		out = m.cutOff(r, out)
	}
	return res, out
}

// TimeOf returns the time in the header of a command.
func TimeOf(cmd []byte) model.Instant {
	r := wire.NewReader(cmd)
	r.Byte()
	return model.Instant(r.Uint64())
}

// NewerCommand is the value with which Apply panics for a command of an unknown kind.
type NewerCommand model.CommandKind

func (k NewerCommand) Error() string {
	return fmt.Sprintf("bourse: command of unknown kind %d: the log was written by a newer version", byte(k))
}

// Undecodable is the value with which Apply panics for a command of a known kind that does not decode.
type Undecodable struct {
	kind model.CommandKind
	err  error
}

func (u Undecodable) Error() string {
	return fmt.Sprintf("bourse: command of kind %d does not decode: %v", u.kind, u.err)
}

func mustDecode(kind model.CommandKind, err error) {
	if err != nil {
		panic(Undecodable{kind, err})
	}
}

// queue returns the queue with an id, prepared for a change by the present command, or nil if it is gone.
func (m *Machine) queue(id model.QueueID) *Queue {
	q := m.last
	if q == nil || q.Def.ID != id {
		q = m.Queues[id]
		if q == nil {
			return nil
		}
		m.last = q
	}
	q.share = m.pace.share()
	q.now = m.Now
	m.markMemoryStale(q)
	return q
}

// advance ends a command on q. It fires the timers that are due, elects an active consumer if q needs one, delivers ready messages to
// consumers with room, and sets the timer of q.
func (m *Machine) advance(q *Queue, out []Effect) []Effect {
	q.share = m.pace.share()
	if q.share > 0 {
		out = m.touchPaced(q, out)
	} else {
		out = q.expireNoWait(q.dispatch(q.elect(q.fireTimers(out))))
	}
	if q.Def.StrictLimits {
		out = q.evictExcess(out)
	}
	if q.eviction.inSteps {
		q.endEviction()
	}
	m.arm(q)
	if q.resting.asked != nil {
		out = m.appendRests(q, out)
	}
	m.listIfTroubled(q)
	m.trackAttendance(q)
	return out
}
