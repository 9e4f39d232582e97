package machine

import (
	"time"

	"github.com/boursemq/bourse/internal/model"
	"github.com/boursemq/bourse/internal/wire"
)

// During a deploy, an older release of a program may disable Dedup, Inbox or Status, and the newer one enable them again. If the queue
// forgot their data in between, unique jobs would be stored twice and waiting jobs would have no status. So a disabled setting only stops
// acting. Its data is maintained under the old setting, gets new entries for RecordWhileOff, and is dropped when the last entry has
// expired. Enabling it again is an update from the old setting to the new one.

// RecordWhileOff is how long a queue keeps recording entries for a disabled setting. Logs depend on this value.
const RecordWhileOff = 24 * time.Hour

// retained has the disabled settings of a queue whose data is still kept. There is at least one.
type retained struct {
	dedup  switchedOff[model.Dedup]
	inbox  switchedOff[model.InboxMemory]
	status switchedOff[model.StatusMemory]
}

// switchedOff is a setting as it was when it was disabled. It is the zero value for a setting that is not retained.
type switchedOff[T comparable] struct {
	was   T
	until model.Instant // new entries are recorded before this time
}

// or returns the setting under which the data is maintained: the retained one, or else declared.
func (s *switchedOff[T]) or(declared *T) *T {
	if s.until != 0 {
		return &s.was
	}
	return declared
}

func (s *switchedOff[T]) records(now model.Instant) bool { return s.until == 0 || now < s.until }

// after returns what s becomes when an update of q changes the setting from had to next.
func (s switchedOff[T]) after(q *Queue, had, next T) switchedOff[T] {
	var off T
	switch {
	case next != off:
		return switchedOff[T]{}
	case had != off && q.rules.retainsDisabledSettings():
		return switchedOff[T]{had, q.now + model.Instant(RecordWhileOff)}
	}
	return s
}

// end clears s if it no longer records and has no entries left, and reports whether it did.
func (s *switchedOff[T]) end(now model.Instant, entries int) (ended bool) {
	ended = !s.records(now) && entries == 0
	if ended {
		*s = switchedOff[T]{}
	}
	return ended
}

// dedup, inboxMemory and statusMemory return the settings under which q maintains its data. q.Def decides whether q acts on that data.
func (q *Queue) dedup() *model.Dedup {
	if q.retained == nil {
		return &q.Def.Dedup
	}
	return q.retained.dedup.or(&q.Def.Dedup)
}

func (q *Queue) inboxMemory() *model.InboxMemory {
	if q.retained == nil {
		return &q.Def.Inbox
	}
	return q.retained.inbox.or(&q.Def.Inbox)
}

func (q *Queue) statusMemory() *model.StatusMemory {
	if q.retained == nil {
		return &q.Def.Status
	}
	return q.retained.status.or(&q.Def.Status)
}

// retainedAfter returns what q retains after an update to d.
func (q *Queue) retainedAfter(d *model.Settings) (r retained) {
	if q.retained != nil {
		r = *q.retained
	}
	status := q.Def.Status
	status.List = false // List only says whether new messages get a label
	return retained{r.dedup.after(q, q.Def.Dedup, d.Dedup), r.inbox.after(q, q.Def.Inbox, d.Inbox), r.status.after(q, status, d.Status)}
}

func (q *Queue) retain(r retained) {
	q.retained = nil
	if r != (retained{}) {
		kept := r // so that r does not escape where nothing is retained
		q.retained = &kept
	}
}

// endRetained drops the retained settings that have no entries left.
func (q *Queue) endRetained() {
	r := *q.retained
	r.dedup.end(q.now, q.ids.Len())
	r.inbox.end(q.now, q.inbox.Len())
	if q.status != nil && r.status.end(q.now, q.status.Len()+q.status.Messages()) {
		q.status = nil
		q.archive.results.clear(q.refs)
	}
	if r != *q.retained {
		q.unprepare()
		q.retain(r)
	}
}

// appendTo appends r for a snapshot: for each setting its until and, unless that is 0, the setting itself. r may be nil.
func (r *retained) appendTo(dst []byte) []byte {
	if r == nil {
		r = &retained{}
	}
	dst = r.dedup.appendTo(dst, model.Dedup.AppendTo)
	dst = r.inbox.appendTo(dst, model.InboxMemory.AppendTo)
	return r.status.appendTo(dst, model.StatusMemory.AppendTo)
}

func (s *switchedOff[T]) appendTo(dst []byte, setting func(T, []byte) []byte) []byte {
	dst = wire.AppendVarint(dst, int64(s.until))
	if s.until != 0 {
		dst = setting(s.was, dst)
	}
	return dst
}

func (q *Queue) decodeRetained(r *wire.Reader) {
	q.retain(retained{
		decodeSwitchedOff(r, q.Def.Dedup, model.DecodeDedup, func(d model.Dedup) bool {
			return d.Validate() == nil && d == d.WithDefaults()
		}),
		decodeSwitchedOff(r, q.Def.Inbox, model.DecodeInboxMemory, func(d model.InboxMemory) bool {
			return d.Validate() == nil && d == d.WithDefaults()
		}),
		decodeSwitchedOff(r, q.Def.Status, model.DecodeStatusMemory, func(d model.StatusMemory) bool {
			return d.Validate() == nil && d.MaxBytes != 0
		}),
	})
	q.updateStatus()
}

func decodeSwitchedOff[T comparable](r *wire.Reader, declared T, decode func(*wire.Reader) T, valid func(T) bool) (s switchedOff[T]) {
	s.until = model.Instant(r.Varint())
	if s.until == 0 {
		return s
	}
	var off T
	s.was = decode(r)
	if declared != off || s.was == off || !valid(s.was) {
		r.Fail()
		return switchedOff[T]{}
	}
	return s
}
