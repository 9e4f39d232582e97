package machine

import (
	"cmp"

	"github.com/boursemq/bourse/internal/machine/dedup"
	"github.com/boursemq/bourse/internal/model"
	"github.com/boursemq/bourse/internal/wire"
)

// keyOf returns the key under which q looks for a duplicate of a message. The zero key means that the message is never a duplicate: it has
// died before, or it has a generated id and the rules are older than RulesJobs.
//
// Generated ids are looked up as well as remembered, because the retry of a publish may reach the log before the publish itself.
func (q *Queue) keyOf(in *incoming) model.IDKey {
	if in.Flags&model.FlagDeaths != 0 || in.Flags&model.FlagGivenID == 0 && !q.rules.remembersGeneratedIDs() {
		return model.IDKey{}
	}
	return in.idKey()
}

// stillCounts reports whether a message with a remembered id is a duplicate now. For UntilStarted, a message that was requeued without a
// failure, a checkpoint or a step has not started, because it will run from the beginning.
func (q *Queue) stillCounts(id dedup.ID) bool {
	if id.Until != 0 && id.Until <= q.now {
		return false
	}
	if !q.Def.Dedup.UntilStarted {
		return true
	}
	_, e, waits := q.waitingMessage(id)
	return waits && e.Failures == 0 && q.extraOf(&e).progress == "" && !q.started(&e)
}

// findOriginal returns the remembered id that makes a message with that key a duplicate. A disabled Dedup keeps recording ids, but finds
// no duplicates.
func (q *Queue) findOriginal(key model.IDKey) (dedup.ID, bool) {
	id, ok := q.ids.Find(key)
	return id, ok && q.Def.Dedup.Enabled() && q.stillCounts(id)
}

// isDuplicate reports whether a message is a duplicate, or a resent publish that q has stored.
func (q *Queue) isDuplicate(in *incoming) bool {
	if in.Flags&model.FlagStamp != 0 && q.senders.Has(q.Def.ID, in.Stamp) {
		return true
	}
	if !q.Def.Dedup.Enabled() {
		return false
	}
	_, found := q.findOriginal(q.keyOf(in))
	return found
}

// keepsUnique reports whether a dead letter from that origin holds its id again. Dedup.Window ignores it: that setting guards against
// repeated publishes, and would take the message for a duplicate of itself.
func (q *Queue) keepsUnique(from origin) bool {
	return from.isReplay() && q.rules.replayHoldsUniqueID() && q.dedup().EndsWithMessage()
}

// hasDuplicate reports whether a replayed message must stay where it is, because another message holds its id. Treating it as a duplicate
// would lose it.
func (q *Queue) hasDuplicate(in *incoming, from origin) bool {
	if !q.keepsUnique(from) {
		return false
	}
	id, found := q.findOriginal(in.idKey())
	if !found || q.stepLetterOf(in).returns {
		return false
	}
	_, _, found = q.Locate(model.Position{Seq: id.Number}) // a message that is replayed into its own queue has been taken out
	return found
}

// handleDuplicate reports whether a message is a duplicate, and if so applies OnDuplicate. kept is how many references to its command the
// queue has taken. Timers that are due fire first, so that a message that has died by now no longer holds its id.
func (q *Queue) handleDuplicate(in *incoming, out []Effect) (again bool, kept int, _ []Effect) {
	out = q.fireTimers(out)
	id, found := q.findOriginal(q.keyOf(in))
	if !found {
		return false, 0, out
	}
	q.Count.Duplicates++
	if q.Def.Dedup.OnDuplicate == model.IgnoreDuplicate {
		return true, 0, out
	}
	at, e, waits := q.waitingMessage(id)
	switch {
	case !waits:
	case q.Def.Dedup.OnDuplicate.Replaces() && q.started(&e): // its finished steps belong to its present content
	case q.Def.Dedup.OnDuplicate.Replaces():
		x := q.extraOf(&e)
		x.takeJob(&in.Attributes)
		q.setExtra(x)
		q.storeValues(x.number)
		q.relabel(&e, in)
		out = q.edit(at, in, out)
		if q.Def.Dedup.OnDuplicate == model.DebounceWaiting {
			q.debounce(at, &in.Attributes)
		}
		return true, 1, out
	default:
		if level := q.levelOf(in); level > e.Level {
			q.move(at, level)
		}
	}
	return true, 0, out
}

// waitingMessage returns the message of an id, if it is ready or delayed.
func (q *Queue) waitingMessage(id dedup.ID) (at model.Position, e Entry, ok bool) {
	seq := cmp.Or(id.CurrentSeq, id.Number)
	if id.ReadyAt != 0 {
		at = model.Position{Seq: seq, State: model.StateDelayed, At: id.ReadyAt}
		e, ok = q.entryAt(at)
		if ok {
			return at, e, true
		}
	}
	for l := q.ready.OccupiedFrom(q.ready.Levels() - 1); l >= 0; l = q.ready.OccupiedFrom(l - 1) {
		at = model.Position{Seq: seq, State: model.StateReady, Level: uint8(l)}
		e, ok = q.entryAt(at)
		if ok {
			return at, e, true
		}
	}
	return model.Position{}, Entry{}, false
}

// remember records the id of a message that has just arrived. It ignores steps, so that no duplicate replaces one.
func (q *Queue) remember(e *Entry, in *incoming, from origin) {
	d := q.dedup()
	if !d.Enabled() || in.known != nil || q.retained != nil && !q.retained.dedup.records(q.now) {
		return
	}
	key := q.keyOf(in)
	if q.keepsUnique(from) && !q.isStep(*e) {
		key = in.idKey()
	}
	if key == (model.IDKey{}) {
		return
	}
	q.ids.Forget(key) // the old entry has expired, its message has started, or Dedup is disabled
	id := dedup.ID{Key: key, Number: e.Seq, Generated: in.Flags&model.FlagGivenID == 0}
	if d.Window != 0 {
		id.Until = q.now + model.Instant(d.Window)
	}
	q.Count.Forgotten += q.ids.Add(id, d.MaxIDs)
}

// expireIDs removes the ids and outcomes that have expired.
func (q *Queue) expireIDs() {
	if q.dedup().Window != 0 {
		q.work += q.ids.Expire(q.now, q.stepSize())
	}
	if q.inboxMemory().Window != 0 {
		q.work += q.inbox.Expire(q.now, q.stepSize())
	}
	if q.status != nil {
		q.work += q.forgetOutcomes(q.stepSize())
	}
	if q.retained != nil {
		q.endRetained()
	}
}

// idsDue returns the earlier of at and the time at which expireIDs should be called. 0 means never.
func (q *Queue) idsDue(at model.Instant) model.Instant {
	if q.dedup().Window != 0 {
		at = model.Earlier(at, q.ids.Due(q.dedup().Window))
	}
	if q.inboxMemory().Window != 0 {
		at = model.Earlier(at, q.inbox.Due(q.inboxMemory().Window))
	}
	if q.status != nil {
		at = model.Earlier(at, q.status.Due(q.statusMemory()))
	}
	return at
}

// noteDelay records with the id of a delayed message when the message becomes ready. A duplicate needs that time to find it.
func (q *Queue) noteDelay(e *Entry, at model.Instant) {
	if q.dedup().FindsMessages() {
		q.ids.NoteDelay(q.number(*e), at)
	}
}

// forgetID forgets the id of a message that has left the queue or has died, if ids last only until then.
func (q *Queue) forgetID(e *Entry) {
	if q.dedup().EndsWithMessage() {
		q.ids.Remove(q.number(*e))
	}
}

// decodeIDs reads the ids of Dedup and of the inbox.
func (q *Queue) decodeIDs(r *wire.Reader, ruled bool) {
	q.ids.Decode(r, q.NextSeq, q.dedup().MaxIDs, q.dedup().Window != 0, ruled)
	q.inbox.Decode(r, q.Count.Done+1, q.inboxMemory().MaxIDs, true, ruled)
	if q.inbox.Generated() > 0 {
		r.Fail()
	}
}

// addToInbox adds an id to the inbox. An id that is already there keeps its time, so its window counts from the first Done.
func (q *Queue) addToInbox(key model.IDKey) {
	q.Count.Done++
	memory := q.inboxMemory()
	if memory.Window == 0 || q.retained != nil && !q.retained.inbox.records(q.now) {
		return
	}
	q.Count.Forgotten += q.inbox.AddOnce(key, q.Count.Done, q.now, memory)
}

// IsDone reports whether the inbox of q remembers a message id at the time now.
func (q *Queue) IsDone(id string, now model.Instant) bool {
	found, ok := q.inbox.Find(model.KeyOf([]byte(id)))
	return ok && found.Until > now && q.Def.Inbox.Window != 0
}
