package model

import (
	"encoding/binary"
	"time"

	"github.com/boursemq/bourse/internal/logapi"
	"github.com/boursemq/bourse/internal/wire"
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

	// The following kinds need machine.RulesTaggedState.

	EntryAwaitingAny // like EntryAwaiting, for the signals that the value lists, see JoinNames
	EntryReceivedAny // that wait has ended; the value is the name of the signal, as from JoinNames, and then its value
	EntryTimedOutAny // that wait has ended without a signal; the value still lists the signals
	EntryFailed      // a step has failed, and the handler has gone on; see FailureValue. A name may have several.
	EntryVersion     // the version of the code from here on, as a decimal number
	EntryUndecoded   // the handler cannot decode the value of the wait with this name, so a signal may replace it
	EntryContinued   // how often the job has begun anew, as a decimal number
	EntryConsumed    // the last value that a wait has taken of this signal before the job began anew

	lastEntryKind = EntryConsumed
)

// Pending reports whether a job with such an entry is suspended.
func (k EntryKind) Pending() bool { return k == EntrySleeping || k.Awaits() }

// Awaits reports whether a job with such an entry is suspended until a signal comes.
func (k EntryKind) Awaits() bool { return k == EntryAwaiting || k == EntryAwaitingAny }

// EndsDelivery reports whether a delivery has ended if its JournalWrite is answered with such an entry.
func (k EntryKind) EndsDelivery() bool { return k.Pending() || k == EntryContinued }

// Extended reports whether the kind needs machine.RulesTaggedState.
func (k EntryKind) Extended() bool { return k > EntrySignal }

// IsCall reports whether such an entry is a step, a sleep or a wait. These share their names, and the other kinds each have their own.
func (k EntryKind) IsCall() bool { return k != EntrySignal && k <= EntryTimedOutAny }

// Request returns the kind of the JournalWrite that leads to such an entry.
func (k EntryKind) Request() EntryKind {
	//exhaustive:ignore
	switch k {
	case EntrySlept:
		return EntrySleeping
	case EntryReceived, EntryTimedOut:
		return EntryAwaiting
	case EntryReceivedAny, EntryTimedOutAny:
		return EntryAwaitingAny
	}
	return k
}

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
// Numbers are little endian. If the length of a value is longValue, the real one follows the name, in 4 bytes. A value may be a handle.
type Journal string

const (
	originBytes      = 8
	entryHeaderBytes = 10
	longValue        = 1<<16 - 1
	longValueBytes   = 4
)

// NewJournal returns a journal without entries. With the origin 0, the queue in which it arrives chooses one.
func NewJournal(origin uint64) Journal { return Journal(wire.AppendUint64(nil, origin)) }

func littleEndian[S ~string](s S) (n uint64) {
	for i := range len(s) {
		n |= uint64(s[i]) << (8 * i)
	}
	return n
}

// Origin returns the number that tells the job from others with the same ID. Only Continued changes it.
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
	nameEnd := name + int(j[offset+1])
	value, length := nameEnd, littleEndian(j[offset+2:offset+4])
	if length == longValue && value+longValueBytes <= len(j) {
		value += longValueBytes
		length = min(littleEndian(j[nameEnd:value]), uint64(len(j)))
	}
	end = value + int(length)
	if end > len(j) {
		return e, 0
	}
	at := Instant(littleEndian(j[offset+4:name])) * Instant(time.Millisecond)
	return JournalEntry{Kind: EntryKind(j[offset]), Name: string(j[name:nameEnd]), Value: string(j[value:end]), At: at}, end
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
	return j.first(func(e JournalEntry) bool { return e.Name == name && e.Kind.IsCall() })
}

// FindKind returns the first entry of a kind and a name.
func (j Journal) FindKind(kind EntryKind, name string) (JournalEntry, bool) {
	return j.first(func(e JournalEntry) bool { return e.Name == name && e.Kind == kind })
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

// Extended reports whether j has an entry or a size that needs machine.RulesTaggedState.
func (j Journal) Extended() bool {
	var used [entryClasses]journalUsage
	for e := range j.All {
		if e.Kind.Extended() || ValueBytes(e.Value) > MaxValueBytes {
			return true
		}
		used[e.Kind.class()].add(e)
	}
	return used[classCalls].bytes > MaxJournalBytes+MaxValueBytes || used[classSignals].bytes > MaxEarlySignalBytes
}

func (e JournalEntry) encode() Journal {
	milliseconds := uint64(max(e.At, 0)) / uint64(time.Millisecond)
	header := make([]byte, 0, entryHeaderBytes)
	header = append(header, byte(e.Kind), byte(len(e.Name)))
	header = wire.AppendUint64(header, uint64(min(len(e.Value), longValue))|milliseconds<<16)
	if len(e.Value) >= longValue {
		return Journal(string(header) + e.Name + string(binary.LittleEndian.AppendUint32(nil, uint32(len(e.Value)))) + e.Value)
	}
	return Journal(string(header) + e.Name + e.Value)
}

// With returns j with e, whose name and value are within their limits, as its last entry. j is not "".
func (j Journal) With(e JournalEntry) Journal { return j + e.encode() }

// Without returns j without the entry of a kind and a name, if it has one.
func (j Journal) Without(kind EntryKind, name string) Journal {
	if _, start, end := j.locate(kind, name, 0); end != 0 {
		return j[:start] + j[end:]
	}
	return j
}

// locate returns the entry of a kind and a name that follows skip others of them, and its offsets. end is 0 if there is none.
func (j Journal) locate(kind EntryKind, name string, skip int) (e JournalEntry, start, end int) {
	for start = originBytes; ; start = end {
		e, end = j.entryAt(start)
		if end == 0 {
			return JournalEntry{}, 0, 0
		}
		if e.Kind != kind || e.Name != name {
			continue
		}
		if skip == 0 {
			return e, start, end
		}
		skip--
	}
}

// JobRef identifies a job without its delivery, which Repair cannot rely on behind a gap in the log.
type JobRef struct {
	Ref    logapi.Ref // of its message, as in Entry
	Part   uint8
	Origin uint64 // of its journal
}

// OpenedJournal is what a handler learns when it begins.
type OpenedJournal struct {
	Journal Journal
	Job     JobRef
}
