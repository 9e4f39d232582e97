package machine

import (
	"encoding/binary"
	"math"
	"strings"

	"github.com/boursemq/bourse/internal/btree"
	"github.com/boursemq/bourse/internal/machine/status"
	"github.com/boursemq/bourse/internal/machine/trees"
	"github.com/boursemq/bourse/internal/model"
)

// The signals of a step that is not in its queue yet belong to no message number. So the resultStore of ParkingQueue has their places,
// each under its handle and a serial. A signal owns any one place of its handle, and hands that reference to the queue of its step.

// lastSignal returns the place with the highest serial for a handle.
func (s *resultStore) lastSignal(handle string) (last storedResult, found bool) {
	if s.all == nil || !model.IsHandle(handle) {
		return last, false
	}
	btree.DescendLessOrEqual(s.all, storedResult{handle: signalKey(handle, math.MaxUint64)}, func(x storedResult) bool {
		last = x
		return false
	})
	return last, len(last.handle) > len(handle) && strings.HasPrefix(last.handle, handle)
}

const signalSerialBytes = 8

func signalKey(handle string, serial uint64) string {
	return string(binary.BigEndian.AppendUint64([]byte(handle), serial))
}

func isSignalKey(key string) bool { return model.IsHandle(key[:max(len(key)-signalSerialBytes, 0)]) }

// holdSignals returns j with a handle for the long signal that the present command has brought. q is ParkingQueue.
func (q *Queue) holdSignals(j model.Journal) model.Journal {
	s := &q.archive.results
	return j.ChangeValues(func(value string) string {
		if !q.rules.leavesValuesInLog() || len(value) <= model.MaxInlineBytes {
			return value
		}
		span, found := q.refs.take(value)
		if !found {
			return value
		}
		handle, serial := model.HandleOf(value), uint64(0)
		if last, has := s.lastSignal(handle); has {
			serial = binary.BigEndian.Uint64([]byte(last.handle[len(handle):])) + 1
		}
		trees.Make(&s.all, newStoredResults)
		btree.ReplaceOrInsert(s.all, storedResult{handle: signalKey(handle, serial), span: span, users: 1})
		return handle
	})
}

// takeSignals undoes holdSignals, and returns the pins, with their references. It leaves out the signals that Repair has given up.
func (q *Queue) takeSignals(j model.Journal) (_ model.Journal, pins model.Pins) {
	s := &q.archive.results
	j = j.ChangeValues(func(value string) string {
		x, held := s.lastSignal(value)
		if !held {
			return value
		}
		btree.Delete(s.all, x)
		if x.span.Ref == 0 {
			return ""
		}
		pins = pins.With(value, x.span)
		return value
	})
	return j, pins
}

func (f flowResults) DropSignals(j model.Journal) {
	_, pins := f.q.takeSignals(j)
	f.q.refs.freeRecord(status.Record{Pins: pins})
}

// SignalAt returns where the log has a signal in an EventBatch of q. The span has no ref if Repair has given the signal up.
func (q *Queue) SignalAt(handle string) (model.Span, bool) {
	x, held := q.archive.results.lastSignal(handle)
	return x.span, held
}

// setSavedJournal replaces the journal of a saved job, and leaves its long values in the log.
func (q *Queue) setSavedJournal(number uint64, j model.Journal) {
	if q.rules.leavesValuesInLog() {
		pins := q.archive.saved.PinsOf(number)
		j = j.ChangeValues(func(value string) string { return q.refs.store(value, &pins) })
		q.archive.saved.SetPins(number, pins) // one that a new signal has replaced goes when the job is restored
	}
	q.flows.SetSavedJournal(number, j)
}
