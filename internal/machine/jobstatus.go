package machine

import (
	"encoding/hex"

	"github.com/boursemq/bourse/internal/btree"
	"github.com/boursemq/bourse/internal/invariant"
	"github.com/boursemq/bourse/internal/machine/flowgraph"
	"github.com/boursemq/bourse/internal/machine/status"
	"github.com/boursemq/bourse/internal/model"
	"github.com/boursemq/bourse/internal/wire"
)

// idKey returns the key of a message's id as consumers see it, whether given or generated. r is at the id, behind the attributes a.
func idKey(a *model.Attributes, r wire.Reader) model.IDKey {
	var id []byte
	if a.Flags&model.FlagGivenID != 0 {
		id = r.Bytes()
	} else {
		id = hex.AppendEncode(make([]byte, 0, 2*model.GeneratedIDBytes), r.Fixed(model.GeneratedIDBytes))
	}
	mustDecode(model.CmdEnqueue, r.Err())
	return model.KeyOf(id)
}

// track adds what Settings.Status needs to the per-message state of an arriving message, and forgets the outcome of an earlier one with its
// id.
func (q *Queue) track(state *messageState, in *incoming) {
	if q.status == nil {
		return
	}
	q.forgetOutcome(in.idKey())
	if q.retained == nil || q.retained.status.records(q.now) {
		state.tracked.Key = in.idKey()
	}
	if q.Def.Status.List {
		state.extra.label = in.label()
	}
}

// recordOutcome stores the outcome o for e, which is about to leave the queue.
func (q *Queue) recordOutcome(e Entry, o status.Outcome) {
	if q.status == nil {
		return
	}
	q.noteEnd(&e)
	if t, ok := q.status.Remove(q.number(e)); ok {
		o.Key = t.Key
		o.At = q.now
		q.forgetOutcome(o.Key)
		o.Text = q.retainResult(o.Text, model.MaxInlineBytes)
		q.status.Remember(o)
		if label := q.extraOf(&e).label; label != "" {
			q.status.List(&o, label)
		}
		q.forgetOutcomes(2 * max(model.MinStatusBytes, int(o.Size())) / model.OutcomeBytes) // enough to make room for it
	}
}

// untrack forgets the id of the message at p, so that it leaves no outcome.
func (q *Queue) untrack(p model.Position) {
	if e, ok := q.entryAt(p); ok && q.status != nil {
		q.status.Remove(q.number(e))
	}
}

// recordDone tells health, Status and the flow of e that e was acked.
func (q *Queue) recordDone(e *Entry, result string) {
	q.trackSuccess(e, true)
	if q.status != nil {
		q.recordOutcome(*e, status.Outcome{Fate: model.FateDone, Attempts: e.Failures + 1, Text: result})
	}
	if q.flows != nil {
		q.endStep(e, flowgraph.EventDone, result)
	}
}

// recordDead is recordOutcome for a dead letter. where is at the ids of the queues that have it now, or empty.
func (q *Queue) recordDead(d dying, where wire.Reader) {
	if q.status == nil {
		return
	}
	q.recordOutcome(d.Entry, status.DeadOutcome(d.Failures, d.reason, d.note, where))
}

// forgetOutcome removes the outcome with a key, if there is one.
func (q *Queue) forgetOutcome(key model.IDKey) {
	if text, ok := q.status.Forget(key); ok {
		q.archive.results.release(q.refs, text)
	}
}

// forgetOutcomes removes the outcomes whose window is over, and the oldest of those above the limit. It returns how many it removed.
func (q *Queue) forgetOutcomes(most int) (n int) {
	limits := q.statusMemory()
	for ; n < most; n++ {
		key, early, ok := q.status.NextToForget(limits, q.now)
		if !ok {
			break
		}
		q.Count.Forgotten += bit(early)
		q.forgetOutcome(key)
	}
	return n
}

// updateStatus creates or drops the index after a change of the settings. Outcomes that exceed the new limits are removed later, in steps.
func (q *Queue) updateStatus() {
	if d := q.statusMemory(); q.status == nil || d.Window == 0 {
		if q.status != nil {
			q.archive.results.clear(q.refs)
		}
		q.status = status.New(*d)
	}
}

// Status returns the state of the newest message with an id or, if there is none in the queue, the last outcome for that id. It returns
// false if neither is known at the time now.
func (q *Queue) Status(id string, now model.Instant) (model.Status, bool) {
	if q.status == nil {
		return model.Status{}, false
	}
	key := model.KeyOf([]byte(id))
	if t, ok := q.status.Newest(key); ok {
		return q.statusOf(t), true
	}
	o, ok := q.status.OutcomeOf(key)
	if !ok || o.At+model.Instant(q.statusMemory().Window) <= now {
		return model.Status{}, false
	}
	return o.Status(q.Def.ShardName()), true
}

// locateTracked returns the message of t, and its position.
func (q *Queue) locateTracked(t status.Tracked) (model.Position, Entry) {
	delivered := model.Position{Seq: q.seqOf(t.Number), State: model.StateUnacked, Slot: t.Slot}
	if delivered.Seq != t.Number {
		delivered.OriginalSeq = t.Number
	}
	p, e, _ := q.Locate(delivered)
	return p, e
}

func (q *Queue) statusOf(t status.Tracked) model.Status {
	p, e := q.locateTracked(t)
	s := model.Status{Position: p, Attempts: e.Failures, Arrived: e.Arrived, Error: q.lastError(&e)}
	s.Progress = q.extraOf(&e).progress
	s.Journal = q.journalOf(&e).Journal
	s.Shard = q.Def.ShardName()
	switch p.State {
	case model.StateReady:
		s.Place = 1 + q.ready.CountBefore(e.Level, e.Seq)
	case model.StateDelayed:
		s.At = p.At
	case model.StateUnacked:
		s.At = t.DeliveredAt
		s.Attempts++
	case model.StateDying:
		d, _ := q.dyingMessage(e.Seq)
		s.At = d.at
		s.Reason = d.reason
		s.Text = d.note
	}
	return s
}

// KnowsAll reports whether Status knows each message that is in q.
func (q *Queue) KnowsAll() bool { return q.status != nil && q.status.Messages() == q.Size() }

// checkStatus tests that the index by id has the messages of q.
func (q *Queue) checkStatus(updated bool) {
	s := q.status
	invariant.Check((s != nil) == (q.statusMemory().Window != 0), "statuses: %v with %+v", s != nil, q.statusMemory())
	if s == nil {
		return
	}
	refused := 0 // the dead letter of a refused publish is no job, and must not hide the status of one with its ID
	for d := range btree.All(q.dying) {
		if q.Def.DeadLetterRefused && !s.Tracks(q.number(d.Entry)) {
			refused++
		}
	}
	invariant.Check(updated || s.Messages()+refused == q.Size(), "statuses 1: %d of %d messages", s.Messages(), q.Size())
	for t := range s.AllMessages {
		_, _, there := q.Locate(model.Position{Seq: t.Number})
		invariant.Check(there, "statuses 1: message %d is gone", t.Number)
	}
	s.Check(q.Def.Status.MaxBytes, updated)
}

// relabel updates the label of e, if it has one, for its new content.
func (q *Queue) relabel(e *Entry, in *incoming) {
	if x := q.extraOf(e); x.label != "" {
		x.label = in.label()
		q.setExtra(x)
	}
}

// Finished returns up to limit of the listed outcomes before a position, newest first. next is the position to continue from, or the zero
// value at the end.
func (q *Queue) Finished(
	before model.ListPosition, only model.ListFilter, limit int, now model.Instant,
) (found []model.Finished, next model.ListPosition) {
	return q.status.Finished(before, only, limit, now, q.statusMemory().Window, q.Def.ShardName())
}

// watch collects the ids of the messages that end in a queue, while a caller of this broker waits for a job. It is not part of the state.
type watch struct {
	ended  []model.IDKey
	purged uint64 // Count.Purged when ended was last taken
}

// Watch makes q collect the ids for Ended, or stops that.
func (q *Queue) Watch(on bool) {
	if !on {
		q.watch = nil
	} else if q.watch == nil {
		q.watch = &watch{purged: q.Count.Purged}
	}
}

// Ended returns the ids of the messages that have died or left q since the last call, possibly with repetitions. If all is true, any other
// message may have left too, because a long purge does not visit its messages. q must be watched, and the result is valid until the next
// command.
func (q *Queue) Ended() (keys []model.IDKey, all bool) {
	w := q.watch
	keys = w.ended
	all = w.purged != q.Count.Purged
	w.ended = w.ended[:0]
	w.purged = q.Count.Purged
	return keys, all
}

// noteEnd tells the watch that e dies or leaves. It must be called before e is removed from the index by id.
func (q *Queue) noteEnd(e *Entry) {
	if q.watch == nil || q.status == nil {
		return
	}
	if t, ok := q.status.Find(q.number(*e)); ok {
		q.watch.ended = append(q.watch.ended, t.Key)
	}
}

// noteError records why the delivery of e has just failed. A failure without a text removes the previous error, which would otherwise be
// mistaken for its reason.
func (q *Queue) noteError(e *Entry, text string) {
	q.noteCutShort(e, text)
	if text == "" || !q.rules.keepsLastErrors() {
		q.forgetError(e)
		return
	}
	q.lastErrors.Put(q.number(*e), model.ClipNote(text))
}

// forgetError removes the last error of e. It must precede dropOptional, after which the number of e is unknown.
func (q *Queue) forgetError(e *Entry) {
	if e.Failures > 0 && q.lastErrors.Len() > 0 {
		q.lastErrors.Drop(q.number(*e))
	}
}

// lastError returns the last error of e, or "".
func (q *Queue) lastError(e *Entry) string {
	if e.Failures == 0 {
		return ""
	}
	return q.lastErrors.Of(q.number(*e))
}

// checkErrors tests invariant 20 of a queue. found is how many of its messages have a last error.
func (q *Queue) checkErrors(found int) {
	invariant.Check(found == q.lastErrors.Len(), "queue 20: %d last errors, %d messages have one", q.lastErrors.Len(), found)
}
