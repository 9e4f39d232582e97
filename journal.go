package bourse

import (
	"encoding/json"
	"time"

	"github.com/boursemq/bourse/internal/backend"
	"github.com/boursemq/bourse/internal/clock"
	"github.com/boursemq/bourse/internal/model"
)

// Journal is the timeline of a job of package durable, oldest entry first. Other messages have none.
type Journal []JournalEntry

// JournalEntry is a step, a sleep, a wait, a signal or a version of a durable job.
type JournalEntry struct {
	Kind  EntryKind       `json:"kind"`
	Name  string          `json:"name"`
	At    time.Time       `json:"at"`             // when the entry got its Kind, to the millisecond
	Until time.Time       `json:"until,omitzero"` // EntrySleeping, EntryAwaiting: when the sleep ends, or the wait times out
	Value json.RawMessage `json:"value,omitzero"` // EntryStep, EntryReceived, EntrySignal, EntryFailed, EntryVersion; the caller owns it
	// Omitted is the length of a Value that is left out. Only Broker.Job, and Broker.Jobs with an ID, return values above 4 KiB.
	Omitted int `json:"omitted_bytes,omitzero"`
	// Signals is set for a wait of durable.AwaitAny, whose Name is not that of a signal. It has the signals that can end the wait, or in an
	// EntryReceived the one that has.
	Signals []string `json:"signals,omitzero"`
}

// EntryKind says what a JournalEntry records.
type EntryKind string

const (
	EntryStep     EntryKind = "step"      // a finished step
	EntrySleeping EntryKind = "sleeping"  // a sleep for which the job is suspended
	EntrySlept    EntryKind = "slept"     // a sleep that is over
	EntryAwaiting EntryKind = "awaiting"  // a wait for a signal, for which the job is suspended
	EntryReceived EntryKind = "received"  // a wait that has got its signal
	EntryTimedOut EntryKind = "timed_out" // a wait that has timed out
	EntrySignal   EntryKind = "signal"    // a signal that the job has not awaited yet
	EntryFailed   EntryKind = "failed"    // a failed step after which the handler has gone on; Value is the text of the error
	EntryVersion  EntryKind = "version"   // a result of durable.Version
)

// entryKinds has the kinds that a timeline shows. The others are bookkeeping, or come from the server of a later release.
var entryKinds = map[model.EntryKind]EntryKind{
	model.EntryStep: EntryStep, model.EntrySleeping: EntrySleeping, model.EntrySlept: EntrySlept, model.EntryAwaiting: EntryAwaiting,
	model.EntryReceived: EntryReceived, model.EntryTimedOut: EntryTimedOut, model.EntrySignal: EntrySignal,
	model.EntryAwaitingAny: EntryAwaiting, model.EntryReceivedAny: EntryReceived, model.EntryTimedOutAny: EntryTimedOut,
	model.EntryFailed: EntryFailed, model.EntryVersion: EntryVersion,
}

// Suspension returns the sleep or the wait for which the job is suspended, and false if it is not.
func (j Journal) Suspension() (JournalEntry, bool) {
	for _, e := range j {
		if e.Kind == EntrySleeping || e.Kind == EntryAwaiting {
			return e, true
		}
	}
	return JournalEntry{}, false
}

// journalOf converts the journal of the message at p. offset converts the instants of p to wall-clock time.
func journalOf(stored model.Journal, p model.Position, offset model.Instant) (j Journal) {
	for e := range stored.All {
		kind, shown := entryKinds[e.Kind]
		if !shown {
			continue
		}
		entry := JournalEntry{Kind: kind, Name: e.Name, At: clock.WallTime(e.At, 0)}
		if model.IsHandle(e.Payload()) {
			entry.Omitted = model.ValueBytes(e.Payload())
		} else {
			entry.Value = shownValue(e)
		}
		if e.Kind.Pending() {
			entry.Until = clock.WallTime(p.At, offset)
		}
		if e.Kind.Request() == model.EntryAwaitingAny {
			entry.Signals = e.Signals()
		}
		j = append(j, entry)
	}
	return j
}

// shownValue returns the JSON of an entry's value, or nil. The fields of a stored error may hold secrets, so only its text is shown.
func shownValue(e model.JournalEntry) json.RawMessage {
	switch _, value, taken := e.Taken(); {
	case taken:
		return json.RawMessage(value)
	case e.Kind == model.EntryFailed:
		text, _ := e.Failure()
		quoted, _ := backend.EncodeValue(text) // a string always encodes
		return quoted
	case e.Value == "" || e.Kind.Request() == model.EntryAwaitingAny:
		return nil
	}
	return json.RawMessage(e.Value)
}
