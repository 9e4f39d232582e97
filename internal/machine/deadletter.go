package machine

import (
	"slices"

	"github.com/boursemq/bourse/internal/btree"
	"github.com/boursemq/bourse/internal/invariant"
	"github.com/boursemq/bourse/internal/logapi"
	"github.com/boursemq/bourse/internal/machine/trees"
	"github.com/boursemq/bourse/internal/model"
	"github.com/boursemq/bourse/internal/wire"
)

// A message that will not be retried becomes a dead letter. It is "dying" until the broker (internal/embedded/deadletterforwarder.go) has
// stored it in the queues that deadletterroute.go finds. Without such queues it is "parked" in ParkingQueue.

// dying is a dead message that stays in its queue until its dead-letter queues have stored it.
type dying struct {
	Entry
	at     model.Instant
	reason model.DeathReason
	note   string
}

// deadLetter marks e as dead. Unless the queue drops it, e stays in the state dying until it has reached its dead-letter queues.
func (q *Queue) deadLetter(e Entry, reason model.DeathReason, note string, out []Effect) []Effect {
	dropped := q.Def.DeadLetter.Discard || reason.DropsByDefault() && !q.Def.DeadLetter.HasTarget()
	if dropped && model.IsOversizedNote(note) && q.rules.parksOversized() {
		dropped = false
	}
	return q.deadLetterOrDrop(e, reason, note, dropped, out)
}

// deadLetterOrDrop is deadLetter for a caller that decides whether e is dropped.
func (q *Queue) deadLetterOrDrop(e Entry, reason model.DeathReason, note string, dropped bool, out []Effect) []Effect {
	q.uncount(&e)
	q.Count.Dead++
	if !q.delays {
		q.activity.deaths[reason]++
	}
	q.dropOverhead(&e)
	q.forgetID(&e)
	q.forgetCrashes(&e)
	q.noteEnd(&e)
	if q.flows != nil {
		q.stepDied(&e, reason, note, dropped)
	}
	if dropped {
		q.Count.Discarded++
		q.recordDead(dying{Entry: e, reason: reason, note: note}, wire.Reader{})
		before := len(out)
		out = q.finish(e, &ending{fate: model.FateDead, reason: reason, text: model.ClipNote(note)}, out)
		if !reason.DropsByDefault() {
			if len(out) == before {
				out = append(out, Effect{Kind: EffectDropped})
			}
			lost := &out[len(out)-1]
			lost.Queue = q.Def.ID
			lost.Reason = reason
			lost.Failures = e.Failures
			lost.Note = note
			lost.At = q.now
		}
		return out
	}
	q.rankDeath(e.Seq)
	trees.Make(&q.dying, newDying)
	d := dying{Entry: e, at: q.now, reason: reason, note: note}
	btree.ReplaceOrInsert(q.dying, d)
	q.dyingBytes += int64(e.Size)
	return append(out, q.forwardEffect(d))
}

func (q *Queue) forwardEffect(d dying) Effect {
	return Effect{
		Kind: EffectForward, Queue: q.Def.ID, Seq: d.Seq, Ref: d.Ref, Part: d.Part, Size: d.Size,
		Failures: d.Failures, Reason: d.reason, Note: d.note, At: d.at, Arrived: q.dueOf(d),
	}
}

// finishDeadLetter removes a dying message that its dead-letter queues have stored. where is at their ids, or empty. The result is false if
// the message was not dying any more: an effect may be repeated, but only the first resulting command counts.
func (q *Queue) finishDeadLetter(seq uint64, where wire.Reader, out []Effect) (bool, []Effect) {
	if q.dying == nil {
		return false, out
	}
	d, ok := btree.Delete(q.dying, dying{Entry: Entry{Seq: seq}})
	if !ok {
		return false, out
	}
	q.dyingBytes -= int64(d.Size)
	q.forgetCopies(seq)
	q.forgetRank(seq)
	q.Count.Moved++
	if q.delays {
		q.markUsed()
	}
	q.recordDead(d, where)
	q.letterMoved(&d.Entry, where)
	return true, q.free(d.Entry, out)
}

// armAfterMove sets the timer of a queue after a dead letter has left it. The message's outcome may need to expire, or the queue itself.
func (m *Machine) armAfterMove(q *Queue) {
	if q.status != nil || q.lifetime.begun {
		m.arm(q)
	}
}

// occursIn reports whether a message with this history has died in q.
func (q *Queue) occursIn(deaths []model.Death) bool {
	return slices.ContainsFunc(deaths, func(d model.Death) bool { return d.Queue == q.Def.DeclaredName() })
}

// HasDying reports whether dead letters have yet to leave q.
func (q *Queue) HasDying() bool { return btree.Len(q.dying) > 0 }

// IsDying reports whether the message with a seq is dead and still in q.
func (q *Queue) IsDying(seq uint64) bool {
	_, dies := q.dyingMessage(seq)
	return dies
}

// DyingPosition returns the position by which a Change finds the dying message with a seq.
func (q *Queue) DyingPosition(seq uint64) model.Position {
	p, _, _, _ := q.DyingRecord(seq)
	return p
}

// DyingRecord returns the results of DyingPosition, Carried and IsDying, for which it searches the dying messages only once.
func (q *Queue) DyingRecord(seq uint64) (p model.Position, _ model.Carried, _ model.Pins, dies bool) {
	p = model.Position{State: model.StateDying, Seq: seq}
	d, dies := q.dyingMessage(seq)
	if !dies {
		return p, model.Carried{}, "", false
	}
	if number := q.number(d.Entry); number != seq {
		p.OriginalSeq = number
	}
	carried, pins := q.carriedBy(p, d.Entry)
	return p, carried, pins, true
}

func (q *Queue) dyingMessage(seq uint64) (dying, bool) {
	if q == nil {
		return dying{}, false
	}
	return btree.Get(q.dying, dying{Entry: Entry{Seq: seq}})
}

// move carries out a CmdMove or a CmdNextMove, which enqueues a dead letter and removes it from its source in one step. It does nothing if
// the message is no longer dying, because an earlier command has moved it. If a target has no room, the message stays in its source
// (moveToSome).
func (m *Machine) move(kind model.CommandKind, ref logapi.Ref, size int, r *wire.Reader, out []Effect) (Applied, []Effect) {
	id, seq, previous := kind.DecodeMove(r)
	mustDecode(kind, r.Err())
	source := m.queue(id)
	d, dies := source.dyingMessage(seq)
	if !dies {
		return Applied{Answer: logapi.Answer{Code: AnswerStale}}, out
	}
	if kind == model.CmdNextMove {
		targets := *r
		targets.Count(1)
		if target := model.QueueID(targets.Uvarint()); m.awaitsRoom(previous, target) {
			return Applied{Answer: refusedAnswer(0, []Refusal{{Queue: target, Why: RefusedFull}})}, out
		}
	}
	var refused []Refusal
	refused, out = m.fullTargets(source, d, size, *r, out)
	if len(refused) > 0 && !m.rules.movesPartially() {
		return Applied{Answer: refusedAnswer(0, refused)}, out
	}
	if len(refused) > 0 || source.CopiesOf(seq) != nil {
		return m.moveToSome(source, seq, refused, ref, size, r, out)
	}
	where := *r
	res, out := m.enqueue(ref, size, r, fromChecked, out)
	moved := res.Kept > 0 || source.delays && res.Answer.Code == AnswerOK // a due message may be a duplicate
	if moved {
		_, out = source.finishDeadLetter(seq, where, out)
		m.armAfterMove(source)
	}
	return res, out
}

// awaitsRoom reports whether a dead letter is still in its source, and has no copy in target.
func (m *Machine) awaitsRoom(letter model.TransferID, target model.QueueID) bool {
	source := m.queue(model.QueueID(letter.From))
	return source.IsDying(letter.Which) && !slices.Contains(source.CopiesOf(letter.Which), target)
}

// AppendForwarded appends a command that drops a dying message of source, because its dead-letter queues in other logs have stored it. If
// source has a StatusMemory, or the message is a step of a flow, the caller appends those queues with AppendTargets.
func AppendForwarded(dst []byte, at model.Instant, source model.QueueID, seq uint64) []byte {
	dst = model.AppendHeader(dst, model.CmdForwarded, at)
	dst = wire.AppendUvarint(dst, uint64(source))
	return wire.AppendUvarint(dst, seq)
}

// A full queue must not keep a dead letter from the other targets. From RulesTaggedState on, a move therefore stores the message in the
// targets that have room. The message stays dying for the sake of the others, and its queue remembers which targets have their copies.

// MoreTargets is no queue. Among the targets of a move it says that the dead letter has further targets, and must stay in its source. It
// refuses the message as a full queue does.
const MoreTargets model.QueueID = 0

// letterCopy records that a target has stored the dying message with a seq.
type letterCopy struct {
	seq    uint64
	target model.QueueID
}

func byCopy(a, b letterCopy) bool { return a.seq < b.seq || a.seq == b.seq && a.target < b.target }

// CopiesOf returns the targets that have stored a dying message, by ascending id.
func (q *Queue) CopiesOf(seq uint64) (targets []model.QueueID) {
	if !q.hasCopies() {
		return nil
	}
	btree.AscendGreaterOrEqual(q.copies, letterCopy{seq: seq}, func(c letterCopy) bool {
		if c.seq == seq {
			targets = append(targets, c.target)
		}
		return c.seq == seq
	})
	return targets
}

func (q *Queue) addCopy(seq uint64, target model.QueueID) {
	trees.Make(&q.copies, newCopies)
	btree.ReplaceOrInsert(q.copies, letterCopy{seq, target})
}

func (q *Queue) forgetCopies(seq uint64) {
	for _, target := range q.CopiesOf(seq) {
		btree.Delete(q.copies, letterCopy{seq, target})
	}
}

// moveToSome is the rest of move, if some targets have refused the message or have it already. r is at the targets.
func (m *Machine) moveToSome(
	source *Queue, seq uint64, refused []Refusal, ref logapi.Ref, size int, r *wire.Reader, out []Effect,
) (res Applied, _ []Effect) {
	targets := model.DecodeTargets(r)
	var in incoming
	in.decode(ref, size, *r)
	if in.ReadyAt != 0 {
		m.onMachineTime(&in.Attributes)
	}
	have := source.CopiesOf(seq)
	refused = slices.DeleteFunc(refused, func(no Refusal) bool { return slices.Contains(have, no.Queue) })
	taken := 0
	for _, id := range targets {
		q := m.queue(id)
		if q == nil || slices.ContainsFunc(refused, func(no Refusal) bool { return no.Queue == id }) {
			continue
		}
		taken++
		if slices.Contains(have, id) {
			continue
		}
		var kept int
		kept, _, out = m.acceptLimited(q, &in, fromChecked, out)
		res.Kept += kept
		source.addCopy(seq, id)
	}
	switch {
	case len(refused) > 0:
		res.Answer = refusedAnswer(taken, refused)
	case taken == 0: // the message is routed again
		res.Answer.Code = AnswerGone
	default:
		where := wire.NewReader(model.AppendTargets(nil, source.CopiesOf(seq)))
		_, out = source.finishDeadLetter(seq, where, out)
		m.armAfterMove(source)
	}
	return res, out
}

func (q *Queue) hasCopies() bool { return btree.Len(q.copies) > 0 }

func (q *Queue) viewCopies() func(*sectionWriter) {
	all := btree.Clone(q.copies)
	return func(w *sectionWriter) {
		*w.buf = wire.AppendUvarint(*w.buf, uint64(btree.Len(all)))
		btree.Ascend(all, func(c letterCopy) bool {
			*w.buf = wire.AppendUvarint(wire.AppendUvarint(*w.buf, c.seq), uint64(c.target))
			return w.room()
		})
	}
}

func (*Machine) decodeCopies(q *Queue, r *wire.Reader, _ func(logapi.Ref)) {
	var last letterCopy
	for range r.Count(2) {
		c := letterCopy{r.Uvarint(), model.QueueID(r.Uvarint())}
		if !byCopy(last, c) || !q.IsDying(c.seq) {
			r.Fail()
			return
		}
		q.addCopy(c.seq, c.target)
		last = c
	}
}

// checkCopies tests invariant 26 of a queue.
func (q *Queue) checkCopies() {
	for c := range btree.All(q.copies) {
		invariant.Check(q.IsDying(c.seq), "queue 26: queue %d has a copy of message %d, which is not dying", c.target, c.seq)
	}
}
