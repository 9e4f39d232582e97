package machine

import (
	"time"

	"github.com/boursemq/bourse/internal/btree"
	"github.com/boursemq/bourse/internal/invariant"
	"github.com/boursemq/bourse/internal/machine/health"
	"github.com/boursemq/bourse/internal/machine/journal"
	"github.com/boursemq/bourse/internal/machine/status"
	"github.com/boursemq/bourse/internal/machine/trees"
	"github.com/boursemq/bourse/internal/model"
	"github.com/boursemq/bourse/internal/wire"
)

// messageState is all that a queue stores about one message beside its Entry. The zero value of a field means that the message has no such
// state. Whatever moves a message takes this value along, so new state of messages belongs here and in the three methods below.
//
// A remembered id is no part of it, because it may outlive its message.
type messageState struct {
	optional  optional
	extra     extra
	journal   journal.Job
	tracked   status.Tracked // its element in the index of Settings.Status
	lastError string
	overhead  uint32 // see bodysizes.go
	crashes   uint8
	record    status.Record // whoever drops it must free it
}

// messageTables stores the per-message state of the messages of a queue. Each part has a table of its own, which is nil until a message has
// that part, so that other messages pay nothing for it. Only the index of Settings.Status is elsewhere, with the outcomes.
type messageTables struct {
	optionals  *btree.Tree[optional]
	numbers    *btree.Tree[renumbered] // an index of the optionals that have number set
	renumbered int                     // how many optionals have number set
	timed      int                     // how many optionals have timed set
	extras     *btree.Tree[extra]
	journals   *journal.Table
	lastErrors status.LastErrors
	overheads  *overheads
	crashes    health.Crashes
	records    status.Records // recordsMemory counts them
}

func (t *messageTables) memory() int64 {
	return btree.Bytes(t.optionals) + btree.Bytes(t.numbers) + btree.Bytes(t.extras) + t.journals.Memory() + t.lastErrors.Memory() +
		t.overheads.memory() + t.crashes.Memory()
}

// stateOf returns the per-message state of e.
func (q *Queue) stateOf(e *Entry) messageState {
	state := messageState{
		optional: q.optionalOf(*e), extra: q.extraOf(e), journal: q.journalOf(e), lastError: q.lastError(e), overhead: q.overheadOf(e),
		crashes: q.crashesOf(e), record: q.records.Of(q.number(*e)),
	}
	if q.status != nil {
		state.tracked, _ = q.status.Find(q.number(*e))
	}
	return state
}

// putState stores the per-message state of e, and sets e.HasOptional. It overwrites the keys in state with those of e.
func (q *Queue) putState(e *Entry, state *messageState) {
	state.optional.seq = e.Seq
	e.HasOptional = state.optional != optional{seq: e.Seq}
	if e.HasOptional {
		q.setOptional(state.optional)
	}
	number := q.number(*e)
	if !state.extra.isEmpty() {
		state.extra.number = number
		q.setExtra(state.extra)
	}
	if state.journal.Journal != "" {
		state.journal.Number = number
		q.setJournal(state.journal)
	}
	if state.tracked.Key != (model.IDKey{}) {
		state.tracked.Number = number
		q.status.Add(state.tracked)
	}
	if state.lastError != "" {
		q.lastErrors.Put(number, state.lastError)
	}
	if state.overhead != 0 {
		q.setOverhead(e, state.overhead)
	}
	if state.crashes != 0 {
		q.crashes.Put(number, state.crashes)
	}
	if state.record != (status.Record{}) {
		q.records.Set(number, state.record)
	}
}

// dropState removes the per-message state of e.
func (q *Queue) dropState(e *Entry) {
	if q.extras != nil {
		btree.Delete(q.extras, extra{number: q.number(*e)})
	}
	q.dropJournal(e)
	if q.status != nil {
		q.status.Remove(q.number(*e))
	}
	q.forgetError(e)
	q.forgetCrashes(e)
	q.dropOverhead(e)
	if !q.records.IsEmpty() {
		q.records.Take(q.number(*e))
	}
	q.dropOptional(*e) // it is the last, because it has the number by which the other parts are found
}

// optional holds the attributes that only some messages have. They are stored apart from the entries, so that other messages need no memory
// for them. They are found by seq, and live as long as their message is in the queue. They are never changed in place, so that a snapshot
// can share the tree.
type optional struct {
	seq    uint64
	ttl    time.Duration // Message.TTL: 0 for none, or NoWait
	start  model.Instant // the end of its first or rescheduled delay, where the TTL starts; 0: it had none
	group  string        // Message.GroupID
	number uint64        // its number, if Backoff.AtTail has given it a new seq; else 0
	timed  bool          // it waits for a time of day, which start holds under the present Clock.Offset
}

// optionalOf returns the optional attributes of e, or the zero value.
func (q *Queue) optionalOf(e Entry) optional {
	if !e.HasOptional {
		return optional{}
	}
	x, _ := btree.Get(q.optionals, optional{seq: e.Seq})
	return x
}

func (q *Queue) setOptional(x optional) {
	trees.Make(&q.optionals, newOptionals)
	had, _ := btree.ReplaceOrInsert(q.optionals, x)
	q.changedOptional(&x, &had)
}

// changedOptional updates the totals and the index after x has replaced had, which is zero if the message had no attributes.
func (q *Queue) changedOptional(x, had *optional) {
	if x.group != "" {
		q.groups.Expect()
	}
	q.activity.starts = q.activity.starts || x.start != 0
	q.timed += int(bit(x.timed)) - int(bit(had.timed))
	if x.number != 0 && had.number == 0 {
		q.renumbered++
		trees.Make(&q.numbers, newNumbers)
		btree.ReplaceOrInsert(q.numbers, renumbered{x.number, x.seq})
	}
}

// dropOptional drops the optional attributes of a message that leaves the queue.
func (q *Queue) dropOptional(e Entry) {
	if e.HasOptional {
		x, _ := btree.Delete(q.optionals, optional{seq: e.Seq})
		if x.number != 0 {
			q.renumbered--
			btree.Delete(q.numbers, renumbered{number: x.number})
		}
		if x.timed {
			q.timed--
		}
	}
}

// extra holds the attributes that only some jobs have. Extras are in a tree of their own, apart from the optional attributes, so that
// messages with a TTL or a group do not pay for them. An extra lives as long as its message is in the queue, and is never changed in place.
type extra struct {
	number   uint64 // of the message
	retry    string // its encoded model.RetryPolicy; "": that of the queue
	progress string // see Progress.Encode; "": none was saved
	label    string // its id and kind, see status.NewLabel; "": its outcome will not be listed
	freed    bool   // its latest backoff does not block its message group, see Settings.BackoffFreesGroup
}

func (x extra) isEmpty() bool { return x.retry == "" && x.progress == "" && x.label == "" && !x.freed }

// extraOf returns the extra of e, which is empty if it has none.
func (q *Queue) extraOf(e *Entry) extra {
	if q.extras == nil {
		return extra{number: q.number(*e)}
	}
	key := extra{number: q.number(*e)}
	if x, ok := btree.Get(q.extras, key); ok {
		return x
	}
	return key
}

// setExtra stores x, or removes the extra with its number if x is empty.
func (q *Queue) setExtra(x extra) {
	switch {
	case !x.isEmpty():
		trees.Make(&q.extras, newExtras)
		btree.ReplaceOrInsert(q.extras, x)
	case q.extras != nil:
		btree.Delete(q.extras, x)
	}
}

// takeJob sets the retry policy and the progress to those of the message with the attributes a.
func (x *extra) takeJob(a *model.Attributes) {
	retry, progress, _ := model.DecodeJob(a.Job)
	x.retry = string(retry)
	x.progress = string(progress)
}

func (x extra) appendTo(dst []byte) []byte {
	dst = wire.AppendString(wire.AppendString(wire.AppendUvarint(dst, x.number), x.retry), x.progress)
	return wire.AppendBool(wire.AppendString(dst, x.label), x.freed)
}

func (q *Queue) decodeExtras(r *wire.Reader) {
	last := uint64(0)
	for range r.Count(5) {
		x := extra{r.Uvarint(), r.String(), r.String(), r.String(), r.Bool()}
		if x.number <= last || !x.valid() {
			r.Fail()
			return
		}
		q.setExtra(x)
		last = x.number
	}
}

func (x extra) valid() bool {
	return !x.isEmpty() && model.ValidRetry([]byte(x.retry)) && model.ValidProgress([]byte(x.progress)) &&
		(x.label == "" || status.ValidLabel(x.label))
}

// checkExtras tests that each extra belongs to a message. found is how many of the messages of q have one.
func (q *Queue) checkExtras(found int) {
	invariant.Check(found == btree.Len(q.extras), "queue 22: %d extras, %d messages have one", btree.Len(q.extras), found)
	for x := range btree.All(q.extras) {
		invariant.Check(x.valid(), "queue 22: extra %+v", x)
	}
}

// SaveProgress is the command that replaces the progress of an unacked message.
type SaveProgress struct {
	Queue    model.QueueID
	Consumer model.ConsumerID
	Tag      uint64
	Slot     model.SlotID
	Progress string // see Progress.Encode
}

// AppendTo appends the command.
func (c SaveProgress) AppendTo(dst []byte, at model.Instant) []byte {
	dst = wire.AppendUvarint(model.AppendHeader(dst, model.CmdProgress, at), uint64(c.Queue))
	dst = wire.AppendUvarint(wire.AppendUvarint(dst, uint64(c.Consumer)), c.Tag)
	return wire.AppendString(wire.AppendUvarint(dst, uint64(uint32(c.Slot))), c.Progress)
}

func decodeSaveProgress(r *wire.Reader) SaveProgress {
	c := SaveProgress{Queue: model.QueueID(r.Uvarint()), Consumer: model.ConsumerID(r.Uvarint()), Tag: r.Uvarint(),
		Slot: model.SlotID(model.DecodeUint32(r))}
	b := r.Bytes()
	c.Progress = string(b)
	if c.Slot < 0 || len(b) == 0 || !model.ValidProgress(b) {
		r.Fail()
	}
	return c
}

// saveProgress carries out a CmdProgress. Only the present delivery may save, so a handler that has outlived its deadline cannot overwrite
// the checkpoint of the next attempt.
func (m *Machine) saveProgress(r *wire.Reader, out []Effect) (uint64, []Effect) {
	c := decodeSaveProgress(r)
	mustDecode(model.CmdProgress, r.Done())
	q := m.queue(c.Queue)
	if q == nil {
		return AnswerGone, out
	}
	s := q.ledger.Find(c.Consumer, c.Tag, c.Slot)
	if s == model.NoSlot {
		return AnswerStale, m.advance(q, out)
	}
	x := q.extraOf(&q.ledger.At(s).Entry)
	x.progress = c.Progress
	q.setExtra(x)
	q.storeValues(x.number)
	q.deliveryChanged(s)
	return AnswerOK, m.advance(q, out)
}

// UnackedProgress returns the encoded progress of an unacked message. It returns false if the delivery has ended.
func (q *Queue) UnackedProgress(id model.ConsumerID, tag uint64, slot model.SlotID) (string, bool) {
	s := q.ledger.Find(id, tag, slot)
	if s == model.NoSlot {
		return "", false
	}
	return q.extraOf(&q.ledger.At(s).Entry).progress, true
}
