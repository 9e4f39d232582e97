package model

import "strings"

// Payload returns the end of e.Value that is a value in the sense of values.go, or its handle. It is "" for an entry without one.
func (e JournalEntry) Payload() string {
	if e.Kind == EntryConsumed && ValueBytes(e.Value) > MaxValueBytes { // it is only compared, so it has no pin
		return ""
	}
	if _, value, taken := e.Taken(); taken {
		return value
	}
	if e.Kind == EntryStep || e.Kind == EntrySignal || e.Kind == EntryFailed {
		return e.Value
	}
	return ""
}

// WithPayload returns e with another Payload.
func (e JournalEntry) WithPayload(value string) JournalEntry {
	e.Value = e.Value[:len(e.Value)-len(e.Payload())] + value
	return e
}

// size returns the bytes of the name and the value, wherever that is.
func (e JournalEntry) size() int {
	payload := e.Payload()
	return len(e.Name) + len(e.Value) - len(payload) + ValueBytes(payload)
}

// Size returns the length that j has with all its values.
func (j Journal) Size() int {
	size := min(len(j), originBytes)
	for e := range j.All {
		size += entryHeaderBytes + e.size()
	}
	return size
}

// ChangeValues returns j with the result of change in place of each Payload. The result "" removes the entry.
func (j Journal) ChangeValues(change func(string) string) Journal {
	var next strings.Builder
	copied, start := 0, originBytes
	for e, end := j.entryAt(start); end != 0; e, end = j.entryAt(start) {
		had := e.Payload()
		value := had
		if had != "" {
			value = change(had)
		}
		if value != had {
			next.WriteString(string(j[copied:start]))
			copied = end
		}
		if value != had && value != "" {
			next.WriteString(string(e.WithPayload(value).encode()))
		}
		start = end
	}
	if copied == 0 {
		return j
	}
	if copied == len(j) {
		return Journal(strings.Clone(next.String())) // without the spare capacity
	}
	return Journal(next.String()) + j[copied:]
}

// Equal reports whether two journals differ at most in which of their values are handles.
func (j Journal) Equal(other Journal) bool {
	asHandle := func(value string) string {
		if len(value) > MaxInlineBytes {
			return HandleOf(value)
		}
		return value
	}
	return j == other || j.ChangeValues(asHandle) == other.ChangeValues(asHandle)
}

// HasLargeValue reports whether a value of j is longer than MaxValueBytes.
func (j Journal) HasLargeValue() bool {
	_, found := j.first(func(e JournalEntry) bool { return ValueBytes(e.Payload()) > MaxValueBytes })
	return found
}

// InlineValue returns the value of a handle if j itself has that, and else "".
func (j Journal) InlineValue(handle string) string {
	e, _ := j.first(func(e JournalEntry) bool { return !IsHandle(e.Payload()) && EqualValues(e.Payload(), handle) })
	return e.Payload()
}
