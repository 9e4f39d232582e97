package model

import (
	"strconv"

	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/route"
	"github.com/boursemq/bourse/internal/wire"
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

// These limits replace MaxJournalBytes and MaxEarlySignalBytes under machine.RulesTaggedState.
const (
	MaxLargeJournalBytes = 16 << 20
	MaxLargeSignalsBytes = 4 << 20
	// MaxJobBytes limits a message with a large journal. Its dead letter is one command, and a cluster takes 32 MiB. The rest of that is for
	// the signal that ends a wait, and for the attempts.
	MaxJobBytes = 30 << 20
)

// JournalLimits are the limits that depend on the rules and on the message.
type JournalLimits struct {
	calls, signals         int
	callsName, signalsName string
	messageBytes           int
}

// FirstJournalLimits are the limits before machine.RulesTaggedState.
var FirstJournalLimits = JournalLimits{
	calls: MaxJournalBytes, signals: MaxEarlySignalBytes, callsName: "MaxJournalBytes", signalsName: "MaxEarlySignalBytes",
}

// LargeJournalLimits returns the present limits for a message of that size.
func LargeJournalLimits(messageBytes int) JournalLimits {
	return JournalLimits{
		calls: MaxLargeJournalBytes, signals: MaxLargeSignalsBytes, callsName: "JournalBytesLimit", signalsName: "EarlySignalBytesLimit",
		messageBytes: messageBytes,
	}
}

// CheckCommand returns an error unless the message fits into one command with j and more bytes. A journal within the first limits always
// passes, since a job with a huge body has always had those.
func (l JournalLimits) CheckCommand(j Journal, more int) *engine.InvalidError {
	const firstMost = MaxJournalBytes + MaxJournalNoteBytes + 3*MaxEarlySignalBytes
	if size := j.Size() + more; size > firstMost && l.messageBytes+size > MaxJobBytes {
		return engine.Invalid("journal", "would have %d bytes beside a message of %d, the limit durable.JobBytesLimit for both is %d",
			size, l.messageBytes, MaxJobBytes)
	}
	return nil
}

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
	u.bytes += e.size()
}

func (u *journalUsage) within(c entryClass) bool {
	return u.entries <= mostOfClass[c].entries && u.bytes <= mostOfClass[c].bytes
}

// The signal that ends a wait needs no room, so the calls can exceed their limit by one value.
var mostOfClass = [entryClasses]journalUsage{
	classCalls:    {MaxJournalEntries, MaxLargeJournalBytes + MaxLargeValueBytes},
	classSignals:  {MaxEarlySignals, MaxLargeSignalsBytes},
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
func (j Journal) CheckRoom(more int, l JournalLimits) *engine.InvalidError {
	switch u := j.usage(classCalls); {
	case u.entries >= MaxJournalEntries:
		return engine.Invalid("journal", "has %d entries, which is the limit durable.MaxEntries"+useContinue, u.entries)
	case u.bytes+more > l.calls:
		return engine.Invalid("journal", "would have %d bytes, the limit durable.%s is %d"+useContinue, u.bytes+more, l.callsName, l.calls)
	}
	return l.CheckCommand(j, more)
}

// CheckSignalRoom is CheckRoom for a signal that the job does not wait for.
func (j Journal) CheckSignalRoom(more int, l JournalLimits) *engine.InvalidError {
	switch u := j.usage(classSignals); {
	case u.entries >= MaxEarlySignals:
		return engine.Invalid("signal", "the job has %d signals that it has not awaited, which is the limit durable.MaxEarlySignals",
			u.entries)
	case u.bytes+more > l.signals:
		return engine.Invalid("signal", "the signals that the job has not awaited would have %d bytes, "+
			"the limit durable.%s is %d", u.bytes+more, l.signalsName, l.signals)
	}
	return l.CheckCommand(j, more)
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
		length += entryHeaderBytes + len(e.Name) + len(e.Value) + longValueBytes*int(wire.Bit(len(e.Value) >= longValue))
		pending += int(wire.Bit(e.Kind.Pending()))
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
	case EntryStep, EntryReceived, EntryReceivedAny, EntrySignal:
		return e.Payload() != "" && len(e.Payload()) <= MaxLargeValueBytes
	case EntryVersion, EntryContinued:
		if n, err := strconv.ParseInt(value, 10, 64); err != nil || n < 1 || strconv.FormatInt(n, 10) != value {
			return false
		}
	case EntryFailed, EntryConsumed:
	}
	return value != "" && len(value) <= MaxValueBytes
}

// ValidateValue checks the name and the value of a step or a signal.
func ValidateValue(name, value string) *engine.InvalidError {
	switch {
	case value == "":
		return engine.Invalid("value", "is empty")
	case IsHandle(value):
		return engine.Invalid("value", "is not JSON")
	case len(value) > MaxLargeValueBytes:
		return engine.Invalid("value", "has %d bytes, the limit durable.ValueBytesLimit is %d", len(value), MaxLargeValueBytes)
	}
	return route.ValidateName("name", name)
}
