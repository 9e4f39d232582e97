package model

import (
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/logapi"
	"github.com/boursemq/bourse/internal/route"
	"github.com/boursemq/bourse/internal/wire"
)

// JournalWrite is what a handler asks its queue to record. Clients send it to servers, so the names of its fields must not change.
type JournalWrite struct {
	// Kind is EntryStep, a pending kind, or one of these:
	//
	//   - EntryVersion, EntryFailed: add the entry. A failure replaces the one of the same occurrence.
	//   - EntryUndecoded: let a signal replace the value of the wait, or with Withdraw no longer. The answer is the entry of the wait.
	//   - EntryContinued: begin anew, with Value as the body of the message.
	Kind  EntryKind
	Name  string
	Value string
	Wait  time.Duration // for how long the job is suspended at most; 0: not at all
	Job   JobRef

	// Extended must be Kind.Extended().
	Extended   bool
	Occurrence int  // of a failure: how many failures of the step precede it
	Resets     bool // storing this failure resets the failures of the job
	Withdraw   bool // see Kind
}

// ContinuedName is the name of an EntryContinued.
const ContinuedName = "durable.Continue"

// MayEndDelivery reports whether the answer to w can be an entry that ends the delivery.
func (w *JournalWrite) MayEndDelivery() bool { return w.Wait > 0 || w.Kind == EntryContinued }

// Validate checks the fields.
func (w *JournalWrite) Validate() *engine.InvalidError {
	switch {
	case !w.wellFormed():
		return engine.Invalid("entry", "is nothing that a handler can write")
	case w.Wait > MaxDelay:
		return engine.Invalid("duration", "is %v, the limit bourse.MaxDelay is %v", w.Wait, time.Duration(MaxDelay))
	case w.Kind == EntryStep:
		return ValidateValue(w.Name, w.Value)
	}
	return route.ValidateName("name", w.Name)
}

func (w *JournalWrite) wellFormed() bool {
	switch {
	case w.Extended != w.Kind.Extended(), w.Wait < 0, w.Wait > 0 && !w.Kind.Pending(), w.Withdraw && w.Kind != EntryUndecoded:
		return false
	case w.Occurrence < 0, w.Occurrence > MaxJournalNotes, w.Kind != EntryFailed && (w.Occurrence > 0 || w.Resets):
		return false
	case w.Kind == EntryStep, w.Kind == EntryContinued:
		return true
	}
	writable := w.Kind.Pending() || w.Kind.class() == classNotes || w.Kind == EntryUndecoded
	return writable && !IsHandle(w.Value) && JournalEntry{Kind: w.Kind, Value: w.Value}.validValue()
}

// Write returns j after w, which is valid and no EntryContinued, and the entry that answers w. at is the wall-clock time. A repeated write
// returns j unchanged, and so does an error.
func (j Journal) Write(w *JournalWrite, at Instant, limits JournalLimits) (Journal, JournalEntry, *engine.InvalidError) {
	entry := JournalEntry{Kind: w.Kind, Name: w.Name, Value: w.Value, At: at}
	switch {
	case w.Kind == EntryUndecoded:
		return j.writeUndecoded(entry, w.Withdraw)
	case w.Kind.class() == classNotes:
		return j.writeNote(entry, w.Occurrence)
	}
	if had, ok := j.Find(w.Name); ok {
		return j, had, nil
	}
	if err := j.CheckRoom(len(w.Name)+len(w.Value), limits); err != nil {
		return j, JournalEntry{}, err
	}
	j = j.withoutUndecoded()
	if signal, ok := j.EarlySignalFor(entry); ok {
		j = j.Without(EntrySignal, signal.Name)
		entry = entry.received(signal.Name, signal.Value, at)
	} else if w.Kind.Pending() && w.Wait == 0 {
		entry = entry.elapsed(at)
	}
	return j.With(entry), entry, nil
}

func (j Journal) writeNote(entry JournalEntry, occurrence int) (Journal, JournalEntry, *engine.InvalidError) {
	had, start, end := j.locate(entry.Kind, entry.Name, occurrence)
	var next Journal
	switch {
	case end == 0:
		next = j.With(entry)
	case entry.Kind == EntryVersion || EqualValues(had.Value, entry.Value):
		return j, had, nil
	default:
		next = j[:start] + entry.encode() + j[end:]
	}
	if err := next.checkNotes(); err != nil {
		return j, JournalEntry{}, err
	}
	return next, entry, nil
}

func (j Journal) writeUndecoded(mark JournalEntry, withdraw bool) (Journal, JournalEntry, *engine.InvalidError) {
	wait, _ := j.Find(mark.Name)
	if _, _, received := wait.Taken(); !received {
		return j, JournalEntry{}, engine.Invalid("name", "is not that of a wait which has its signal")
	}
	switch {
	case withdraw:
		j = j.withoutUndecoded()
	case j.IsLastCall(mark.Name) && !j.Has(EntryUndecoded):
		j = j.With(mark)
	}
	return j, wait, nil
}

func (j Journal) withoutUndecoded() Journal {
	if mark, ok := j.first(func(e JournalEntry) bool { return e.Kind == EntryUndecoded }); ok {
		return j.Without(EntryUndecoded, mark.Name)
	}
	return j
}

// IsLastCall reports whether the newest step, sleep, wait or failure of j is the call with that name.
func (j Journal) IsLastCall(name string) (last bool) {
	for e := range j.All {
		if e.Kind.IsCall() || e.Kind == EntryFailed {
			last = e.Kind.IsCall() && e.Name == name
		}
	}
	return last
}

// Generation returns how often the job has begun anew.
func (j Journal) Generation() int64 {
	e, _ := j.FindKind(EntryContinued, ContinuedName)
	n, _ := strconv.ParseInt(e.Value, 10, 64) // 0 without the entry
	return n
}

// Continued returns the journal with which the job of j begins anew. It keeps the signals that no wait has taken, and the last values of
// as many of the others as the limits allow, newest first.
func (j Journal) Continued(at Instant) Journal {
	var consumed []JournalEntry
	var used journalUsage
	for _, e := range slices.Backward(slices.Collect(j.All)) {
		name, value, ok := e.Taken()
		if !ok || slices.ContainsFunc(consumed, func(c JournalEntry) bool { return c.Name == name }) {
			continue
		}
		if len(value) > MaxValueBytes {
			value = HandleOf(value)
		}
		c := JournalEntry{Kind: EntryConsumed, Name: name, Value: value, At: e.At}
		used.add(c)
		if !used.within(classConsumed) {
			break
		}
		consumed = append(consumed, c)
	}
	var next strings.Builder
	add := func(e JournalEntry) { next.WriteString(string(e.encode())) }
	next.WriteString(string(NewJournal(max(route.Mix64(j.Origin()+1), 1))))
	add(JournalEntry{Kind: EntryContinued, Name: ContinuedName, Value: strconv.FormatInt(max(j.Generation()+1, 1), 10), At: at})
	for _, c := range slices.Backward(consumed) {
		add(c)
	}
	for e := range j.All {
		if e.Kind == EntrySignal {
			add(e)
		}
	}
	return Journal(next.String())
}

// FailureValue returns the value of an EntryFailed. text is shown in timelines, and has no NUL. Only package durable reads details.
func FailureValue(text, details string) string { return text + "\x00" + details }

// Failure returns the arguments of FailureValue.
func (e JournalEntry) Failure() (text, details string) {
	text, details, _ = strings.Cut(e.Value, "\x00")
	return text, details
}

// Continue is the command that begins the job of an unacked delivery anew. No targets and the new message follow it, as in an enqueue.
type Continue struct {
	Queue    QueueID
	Consumer ConsumerID
	Tag      uint64
	Slot     SlotID
	Job      JobRef
}

// AppendTo appends the command up to its targets.
func (c Continue) AppendTo(dst []byte, at Instant) []byte {
	dst = wire.AppendUvarint(AppendHeader(dst, CmdContinue, at), uint64(c.Queue))
	dst = wire.AppendUvarint(wire.AppendUvarint(dst, uint64(c.Consumer)), c.Tag)
	return c.Job.AppendTo(wire.AppendUvarint(dst, uint64(uint32(c.Slot))))
}

// DecodeContinue reads what Continue.AppendTo wrote. r is behind the header.
func DecodeContinue(r *wire.Reader) Continue {
	c := Continue{Queue: QueueID(r.Uvarint()), Consumer: ConsumerID(r.Uvarint()), Tag: r.Uvarint(), Slot: SlotID(DecodeUint32(r))}
	c.Job = DecodeJobRef(r)
	if c.Slot < 0 {
		r.Fail()
	}
	return c
}

// AppendTo appends all fields in order.
func (j JobRef) AppendTo(dst []byte) []byte {
	return wire.AppendUint64(append(wire.AppendUvarint(dst, uint64(j.Ref)), j.Part), j.Origin)
}

// DecodeJobRef reads what JobRef.AppendTo wrote.
func DecodeJobRef(r *wire.Reader) JobRef {
	return JobRef{Ref: logapi.Ref(r.Uvarint()), Part: r.Byte(), Origin: r.Uint64()}
}
