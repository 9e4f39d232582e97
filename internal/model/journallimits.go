package model

import (
	"strconv"

	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/route"
)

// The limits of a journal, which package durable documents. Logs depend on these values.
const (
	MaxValueBytes     = 4 << 10
	MaxJournalBytes   = 64 << 10
	MaxJournalEntries = 256
	// Signals that no Await has taken have limits of their own, so that they cannot make a step fail. Consumed ones have the same again.
	MaxEarlySignals     = 64
	MaxEarlySignalBytes = 32 << 10
	// Failures and versions have limits of their own, so that a job which fits without them still has all its steps.
	MaxJournalNotes     = 1024
	MaxJournalNoteBytes = 128 << 10
)

// entryClass says against which limits an entry counts.
type entryClass byte

const (
	classCalls entryClass = iota
	classSignals
	classNotes
	classConsumed
	classMarks
	entryClasses
)

func (k EntryKind) class() entryClass {
	switch {
	case k.IsCall():
		return classCalls
	case k == EntrySignal:
		return classSignals
	case k == EntryFailed, k == EntryVersion:
		return classNotes
	case k == EntryConsumed:
		return classConsumed
	}
	return classMarks
}

// journalUsage is a number of entries, and the bytes of their names and values.
type journalUsage struct{ entries, bytes int }

func (u *journalUsage) add(e JournalEntry) {
	u.entries++
	u.bytes += len(e.Name) + len(e.Value)
}

func (u *journalUsage) within(c entryClass) bool {
	return u.entries <= mostOfClass[c].entries && u.bytes <= mostOfClass[c].bytes
}

// The signal that ends a wait needs no room, so the calls can exceed MaxJournalBytes by one value.
var mostOfClass = [entryClasses]journalUsage{
	classCalls:    {MaxJournalEntries, MaxJournalBytes + MaxValueBytes},
	classSignals:  {MaxEarlySignals, MaxEarlySignalBytes},
	classNotes:    {MaxJournalNotes, MaxJournalNoteBytes},
	classConsumed: {MaxEarlySignals, MaxEarlySignalBytes},
	classMarks:    {2, MaxValueBytes},
}

func (j Journal) usage(of entryClass) (u journalUsage) {
	for e := range j.All {
		if e.Kind.class() == of {
			u.add(e)
		}
	}
	return u
}

const useContinue = "; a job that loops must call durable.Continue"

// CheckRoom returns an error that names the limit unless j has room for a step, sleep or wait whose name and value have that many bytes.
func (j Journal) CheckRoom(more int) *engine.InvalidError {
	switch u := j.usage(classCalls); {
	case u.entries >= MaxJournalEntries:
		return engine.Invalid("journal", "has %d entries, which is the limit durable.MaxEntries"+useContinue, u.entries)
	case u.bytes+more > MaxJournalBytes:
		return engine.Invalid("journal", "would have %d bytes, the limit durable.MaxJournalBytes is %d"+useContinue,
			u.bytes+more, MaxJournalBytes)
	}
	return nil
}

// CheckSignalRoom is CheckRoom for a signal that the job does not wait for.
func (j Journal) CheckSignalRoom(more int) *engine.InvalidError {
	switch u := j.usage(classSignals); {
	case u.entries >= MaxEarlySignals:
		return engine.Invalid("signal", "the job has %d signals that it has not awaited, which is the limit durable.MaxEarlySignals",
			u.entries)
	case u.bytes+more > MaxEarlySignalBytes:
		return engine.Invalid("signal", "the signals that the job has not awaited would have %d bytes, "+
			"the limit durable.MaxEarlySignalBytes is %d", u.bytes+more, MaxEarlySignalBytes)
	}
	return nil
}

// checkNotes returns an error if j has too many failures and versions.
func (j Journal) checkNotes() *engine.InvalidError {
	if u := j.usage(classNotes); !u.within(classNotes) {
		return engine.Invalid("journal", "would have %d failures and versions with %d bytes, the limits are %d and %d"+useContinue,
			u.entries, u.bytes, MaxJournalNotes, MaxJournalNoteBytes)
	}
	return nil
}

// Valid reports whether j is a whole journal within the limits, with at most one pending entry.
func (j Journal) Valid() bool {
	length, pending := originBytes, 0
	var used [entryClasses]journalUsage
	for e := range j.All {
		class := e.Kind.class()
		used[class].add(e)
		if e.Kind < EntryStep || e.Kind > lastEntryKind || e.Name == "" || !e.validValue() || !used[class].within(class) {
			return false
		}
		length += entryHeaderBytes + len(e.Name) + len(e.Value)
		pending += int(bit(e.Kind.Pending()))
	}
	return length == len(j) && pending <= 1
}

func (e JournalEntry) validValue() bool {
	value := e.Value
	switch e.Kind {
	case EntrySleeping, EntrySlept, EntryAwaiting, EntryTimedOut, EntryUndecoded:
		return value == ""
	case EntryAwaitingAny, EntryTimedOutAny:
		if !validNames(value) {
			return false
		}
	case EntryReceivedAny:
		_, value, _ = cutName(value)
	case EntryVersion, EntryContinued:
		if n, err := strconv.ParseInt(value, 10, 64); err != nil || n < 1 || strconv.FormatInt(n, 10) != value {
			return false
		}
	case EntryStep, EntryReceived, EntrySignal, EntryFailed, EntryConsumed:
	}
	return value != "" && len(value) <= MaxValueBytes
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
