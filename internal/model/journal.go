package model

import (
	"time"

	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/route"
	"github.com/boursemq/bourse/internal/wire"
)

// The limits of a journal, which package durable documents. Logs depend on these values.
const (
	MaxValueBytes     = 4 << 10
	MaxJournalBytes   = 64 << 10
	MaxJournalEntries = 256
	// Signals that no Await has taken have limits of their own, so that they cannot make a step fail.
	MaxEarlySignals     = 64
	MaxEarlySignalBytes = 32 << 10
)

// EntryKind says what a JournalEntry records. The values are part of the data format.
type EntryKind byte

const (
	EntryStep     EntryKind = iota + 1 // a finished step, with its value
	EntrySleeping                      // the job is suspended until a time
	EntrySlept                         // that sleep is over
	EntryAwaiting                      // the job is suspended until a signal comes, or a time
	EntryReceived                      // that wait has ended with the signal, whose value it has
	EntryTimedOut                      // that wait has ended without the signal
	EntrySignal                        // a signal that no wait has taken yet
)

// Pending reports whether a job with such an entry is suspended.
func (k EntryKind) Pending() bool { return k == EntrySleeping || k == EntryAwaiting }

// Request returns the kind of the JournalWrite that leads to such an entry.
func (k EntryKind) Request() EntryKind {
	switch k {
	case EntrySlept:
		return EntrySleeping
	case EntryReceived, EntryTimedOut:
		return EntryAwaiting
	case EntryStep, EntrySleeping, EntryAwaiting, EntrySignal:
	}
	return k
}

func (k EntryKind) hasValue() bool { return k == EntryStep || k == EntryReceived || k == EntrySignal }

// JournalEntry is one entry of a Journal.
type JournalEntry struct {
	Kind  EntryKind
	Name  string
	Value string
	// At is the wall-clock time at which the entry got its Kind. It is only shown, so no correction of a clock has to move it. When a
	// pending entry ends is the time for which its message is delayed.
	At Instant
}

// Journal is what a durable job has done, in the order in which that happened. "" means that a message has none. It is one immutable
// string, which takes the least memory and can be shared with snapshots and readers.
//
//	origin   8 bytes, see Origin
//	entries  for each: kind, 1 byte; length of the name, 1 byte; length of the value, 2 bytes; milliseconds of At, 6 bytes; name; value
//
// Numbers are little endian. Entries of the kind EntrySignal have names of their own, so that a signal cannot collide with a step.
type Journal string

const (
	originBytes      = 8
	entryHeaderBytes = 10
)

// NewJournal returns a journal without entries. With the origin 0, the queue in which it arrives chooses one.
func NewJournal(origin uint64) Journal { return Journal(wire.AppendUint64(nil, origin)) }

func littleEndian(s Journal) (n uint64) {
	for i := range len(s) {
		n |= uint64(s[i]) << (8 * i)
	}
	return n
}

// Origin returns the number that tells the job from others with the same ID. It never changes.
func (j Journal) Origin() uint64 { return littleEndian(j[:min(len(j), originBytes)]) }

// IsEmpty reports whether j has no entries.
func (j Journal) IsEmpty() bool { return len(j) <= originBytes }

// WithOrigin returns j with another origin. j is not "".
func (j Journal) WithOrigin(origin uint64) Journal { return NewJournal(origin) + j[originBytes:] }

// entryAt returns the entry that begins at an offset, and the offset behind it. That is 0 if j has no whole entry there.
func (j Journal) entryAt(offset int) (e JournalEntry, end int) {
	name := offset + entryHeaderBytes
	if name > len(j) {
		return e, 0
	}
	value := name + int(j[offset+1])
	end = value + int(littleEndian(j[offset+2:offset+4]))
	if end > len(j) {
		return e, 0
	}
	at := Instant(littleEndian(j[offset+4:name])) * Instant(time.Millisecond)
	return JournalEntry{Kind: EntryKind(j[offset]), Name: string(j[name:value]), Value: string(j[value:end]), At: at}, end
}

// All yields the entries, oldest first. They share the memory of j.
func (j Journal) All(yield func(JournalEntry) bool) {
	e, end := j.entryAt(originBytes)
	for end != 0 && yield(e) {
		e, end = j.entryAt(end)
	}
}

func (j Journal) first(match func(JournalEntry) bool) (JournalEntry, bool) {
	for e := range j.All {
		if match(e) {
			return e, true
		}
	}
	return JournalEntry{}, false
}

// Find returns the step, sleep or wait with a name.
func (j Journal) Find(name string) (JournalEntry, bool) {
	return j.first(func(e JournalEntry) bool { return e.Name == name && e.Kind != EntrySignal })
}

// EarlySignal returns the signal with a name, if no wait has taken it yet.
func (j Journal) EarlySignal(name string) (JournalEntry, bool) {
	return j.first(func(e JournalEntry) bool { return e.Name == name && e.Kind == EntrySignal })
}

// ForSignal returns the entry that decides what becomes of a signal with a name: an earlier signal, or a wait for it.
func (j Journal) ForSignal(name string) (JournalEntry, bool) {
	return j.first(func(e JournalEntry) bool {
		return e.Name == name && (e.Kind == EntrySignal || e.Kind.Request() == EntryAwaiting)
	})
}

// Pending returns the entry for which the job is suspended.
func (j Journal) Pending() (JournalEntry, bool) {
	return j.first(func(e JournalEntry) bool { return e.Kind.Pending() })
}

// Started reports whether a handler has written to j.
func (j Journal) Started() bool {
	_, ok := j.first(func(e JournalEntry) bool { return e.Kind != EntrySignal })
	return ok
}

// Has reports whether j has an entry of a kind.
func (j Journal) Has(kind EntryKind) bool {
	_, ok := j.first(func(e JournalEntry) bool { return e.Kind == kind })
	return ok
}

// With returns j with e, whose name and value are within their limits, as its last entry. j is not "".
func (j Journal) With(e JournalEntry) Journal {
	milliseconds := uint64(max(e.At, 0)) / uint64(time.Millisecond)
	header := make([]byte, 0, entryHeaderBytes)
	header = append(header, byte(e.Kind), byte(len(e.Name)))
	header = wire.AppendUint64(header, uint64(len(e.Value))|milliseconds<<16)
	return Journal(string(j) + string(header) + e.Name + e.Value)
}

// Without returns j without the entry of a kind and a name, if it has one.
func (j Journal) Without(kind EntryKind, name string) Journal {
	for offset := originBytes; ; {
		e, end := j.entryAt(offset)
		if end == 0 {
			return j
		}
		if e.Kind == kind && e.Name == name {
			return j[:offset] + j[end:]
		}
		offset = end
	}
}

// usage returns the number of the early signals or of all other entries, and the bytes of their names and values.
func (j Journal) usage(early bool) (entries, bytes int) {
	for e := range j.All {
		if (e.Kind == EntrySignal) == early {
			entries++
			bytes += len(e.Name) + len(e.Value)
		}
	}
	return entries, bytes
}

// CheckRoom returns an error that names the limit unless j has room for a step, sleep or wait whose name and value have that many bytes.
// The signal that ends a wait needs no room, so a journal can exceed MaxJournalBytes by one value.
func (j Journal) CheckRoom(more int) *engine.InvalidError {
	switch entries, bytes := j.usage(false); {
	case entries >= MaxJournalEntries:
		return engine.Invalid("journal", "has %d entries, which is the limit durable.MaxEntries", entries)
	case bytes+more > MaxJournalBytes:
		return engine.Invalid("journal", "would have %d bytes, the limit durable.MaxJournalBytes is %d", bytes+more, MaxJournalBytes)
	}
	return nil
}

// CheckSignalRoom is CheckRoom for a signal that the job does not wait for.
func (j Journal) CheckSignalRoom(more int) *engine.InvalidError {
	switch entries, bytes := j.usage(true); {
	case entries >= MaxEarlySignals:
		return engine.Invalid("signal", "the job has %d signals that it has not awaited, which is the limit durable.MaxEarlySignals",
			entries)
	case bytes+more > MaxEarlySignalBytes:
		return engine.Invalid("signal", "the signals that the job has not awaited would have %d bytes, "+
			"the limit durable.MaxEarlySignalBytes is %d", bytes+more, MaxEarlySignalBytes)
	}
	return nil
}

// Valid reports whether j is a whole journal within the limits, with at most one pending entry.
func (j Journal) Valid() bool {
	length, pending := originBytes, 0
	for e := range j.All {
		if e.Kind < EntryStep || e.Kind > EntrySignal || e.Name == "" || len(e.Value) > MaxValueBytes ||
			e.Kind.hasValue() != (e.Value != "") {
			return false
		}
		length += entryHeaderBytes + len(e.Name) + len(e.Value)
		pending += int(bit(e.Kind.Pending()))
	}
	entries, bytes := j.usage(false)
	signals, signalBytes := j.usage(true)
	return length == len(j) && pending <= 1 && entries <= MaxJournalEntries && bytes <= MaxJournalBytes+MaxValueBytes &&
		signals <= MaxEarlySignals && signalBytes <= MaxEarlySignalBytes
}

// JobRef identifies a job without its delivery, which Repair cannot rely on behind a gap in the log.
type JobRef struct {
	Ref    engine.Ref // of its message, as in Entry
	Part   uint8
	Origin uint64 // of its journal
}

// OpenedJournal is what a handler learns when it begins.
type OpenedJournal struct {
	Journal Journal
	Job     JobRef
}

// JournalWrite is what a handler asks its queue to record. Clients send it to servers, so the names of its fields must not change.
type JournalWrite struct {
	Kind  EntryKind // EntryStep, EntrySleeping or EntryAwaiting
	Name  string
	Value string        // of a step
	Wait  time.Duration // for how long the job is suspended at most; 0: not at all
	Job   JobRef
}

// Validate checks the fields.
func (w *JournalWrite) Validate() *engine.InvalidError {
	switch {
	case w.Kind != EntryStep && !w.Kind.Pending(), w.Kind.Pending() && w.Value != "", w.Kind == EntryStep && w.Wait != 0, w.Wait < 0:
		return engine.Invalid("entry", "is neither a step, a sleep nor a wait")
	case w.Wait > MaxDelay:
		return engine.Invalid("duration", "is %v, the limit bourse.MaxDelay is %v", w.Wait, time.Duration(MaxDelay))
	case w.Kind == EntryStep:
		return ValidateValue(w.Name, w.Value)
	}
	return route.ValidateName("name", w.Name)
}

// ValidateValue checks the name and the value of a step or a signal.
func ValidateValue(name, value string) *engine.InvalidError {
	switch {
	case value == "":
		return engine.Invalid("value", "is empty")
	case len(value) > MaxValueBytes:
		return engine.Invalid("value", "has %d bytes, the limit durable.MaxValueBytes is %d", len(value), MaxValueBytes)
	}
	return route.ValidateName("name", name)
}
