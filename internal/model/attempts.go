package model

import (
	"slices"
	"strings"
	"time"

	"github.com/boursemq/bourse/internal/errtext"
	"github.com/boursemq/bourse/internal/logapi"
	"github.com/boursemq/bourse/internal/wire"
)

// The limits of the attempts of a job. Logs depend on these values.
const (
	FirstAttempts = 5  // those that a job keeps however many follow
	MaxAttempts   = 25 // with the latest ones
	MaxErrorBytes = 4 << 10
	MaxStackBytes = 8 << 10
	// MaxFailureBytes is the limit of a result of JoinFailure.
	MaxFailureBytes = MaxErrorBytes + len(stackMark) + MaxStackBytes
)

// AttemptEnd says how an attempt has ended. The values are part of the data format.
type AttemptEnd byte

// The values of AttemptEnd.
const (
	AttemptDone AttemptEnd = iota + 1
	AttemptFailed
	AttemptRejected
	AttemptTimedOut
	AttemptLost
	AttemptCancelled
	AttemptRunning // only in the result of a query
)

// WorkerStopped is the Failure of the release with which a Work gives up a job whose handler it has interrupted. Such an attempt is stored
// as AttemptCancelled with this Failure. It is short enough to be stored inline.
const WorkerStopped = "worker stopped"

// Attempt is one delivery of a job. Nodes and clients exchange it, so the names of its fields must not change.
type Attempt struct {
	Number  uint32  // from 1
	Began   Instant // wall-clock time; it is only shown, so no correction of a clock has to move it
	Ran     time.Duration
	End     AttemptEnd
	Worker  string
	Failure string // see JoinFailure; "" if it is at Stored
	Stored  Span
}

// ClipLongError is like ClipError, but keeps MaxErrorBytes, as the history of a job does.
func ClipLongError(s string) string { return errtext.ClipMiddle(s, MaxErrorBytes) }

// JoinFailure returns the text of an error and the stack of a panic as one string, each within its limit.
func JoinFailure(text, stack string) string {
	text = ClipLongError(strings.ReplaceAll(text, stackMark, "\uFFFD"))
	if stack == "" {
		return text
	}
	return text + stackMark + stack[:min(len(stack), MaxStackBytes)]
}

// Error returns the arguments of JoinFailure, or why the queue has ended the attempt.
func (a Attempt) Error() (text, stack string) {
	switch {
	case a.End == AttemptTimedOut:
		return ErrorDeadline, ""
	case a.End == AttemptLost:
		return ErrorLost, ""
	case a.Interrupted():
		return "", ""
	}
	text, stack, _ = strings.Cut(a.Failure, stackMark)
	return text, stack
}

// Interrupted reports whether the shutdown of its worker has cut the attempt short.
func (a Attempt) Interrupted() bool { return a.End == AttemptCancelled && a.Failure == WorkerStopped }

// stackMark precedes the stack in a failure. No UTF-8 has it.
const stackMark = "\xff\x00"

// Changed returns when the attempt has ended, or else begun.
func (a Attempt) Changed() Instant {
	if a.End == AttemptRunning {
		return a.Began
	}
	return a.Began + Instant(a.Ran)
}

// Failed reports whether such an attempt counts as a failure.
func (e AttemptEnd) Failed() bool { return e >= AttemptFailed && e <= AttemptLost }

// Attempts is a list of attempts, oldest first: for each the fields of Attempt in order, with its times in microseconds.
type Attempts string

// EncodeAttempts returns the list.
func EncodeAttempts(all []Attempt) Attempts {
	var b []byte
	for i := range all {
		a := &all[i]
		b = wire.AppendVarint(wire.AppendUvarint(b, uint64(a.Number)), time.Duration(a.Began).Microseconds())
		b = append(wire.AppendVarint(b, a.Ran.Microseconds()), byte(a.End))
		b = a.Stored.AppendTo(wire.AppendString(wire.AppendString(b, a.Worker), a.Failure))
	}
	return Attempts(b)
}

// All yields the attempts. They share the memory of l.
func (l Attempts) All(yield func(Attempt) bool) {
	for r := readerOf(l); r.Len() > 0; {
		a := Attempt{
			Number: DecodeUint32(&r), Began: Instant(r.Varint()) * Instant(time.Microsecond),
			Ran: time.Duration(r.Varint()) * time.Microsecond, End: AttemptEnd(r.Byte()),
			Worker: text(r.Bytes()), Failure: text(r.Bytes()), Stored: DecodeSpan(&r),
		}
		if r.Err() != nil || !yield(a) {
			return
		}
	}
}

// With numbers a, and returns l with it. dropped is the attempt that has had to make room, if any.
func (l Attempts) With(a Attempt) (_ Attempts, dropped Attempt) {
	all := slices.Collect(l.All)
	a.Number = 1
	if len(all) > 0 {
		a.Number += all[len(all)-1].Number
	}
	if len(all) >= MaxAttempts {
		dropped = all[FirstAttempts]
		all = slices.Delete(all, FirstAttempts, FirstAttempts+1)
	}
	return EncodeAttempts(append(all, a)), dropped
}

// Change returns l after a call of change for each attempt.
func (l Attempts) Change(change func(*Attempt)) Attempts {
	all := slices.Collect(l.All)
	for i := range all {
		change(&all[i])
	}
	return EncodeAttempts(all)
}

// Spans yields the place of each failure that is in the log.
func (l Attempts) Spans(yield func(Span) bool) {
	l.All(func(a Attempt) bool { return a.Stored.Ref == 0 || yield(a.Stored) })
}

// FailureGone stands for the text of a failure that is no longer in the log, or cannot be read.
const FailureGone = "(the error is no longer available)"

// Moved returns l with another ref for each failure in the log. The ref 0 gives that text up.
func (l Attempts) Moved(to func(logapi.Ref) logapi.Ref) Attempts {
	return l.Change(func(a *Attempt) {
		if a.Stored.Ref == 0 {
			return
		}
		a.Stored.Ref = to(a.Stored.Ref)
		if a.Stored.Ref == 0 {
			a.Failure = FailureGone
		}
	})
}

// Valid reports whether l is a whole list within the limits.
func (l Attempts) Valid() bool {
	n := 0
	for a := range l.All {
		n++
		if n > MaxAttempts || a.End < AttemptDone || a.End >= AttemptRunning || len(a.Failure) > MaxFailureBytes {
			return false
		}
	}
	return l == l.Moved(sameRef)
}

// validCarried is Valid for the attempts in a message, where a ref would mean nothing.
func (l Attempts) validCarried() bool {
	return l.Valid() && len(slices.Collect(l.Spans)) == 0
}
