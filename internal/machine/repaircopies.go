package machine

import (
	"crypto/sha256"
	"maps"
	"slices"

	"github.com/boursemq/bourse/internal/logapi"
	"github.com/boursemq/bourse/internal/machine/dedup"
	"github.com/boursemq/bourse/internal/machine/status"
	"github.com/boursemq/bourse/internal/model"
	"github.com/boursemq/bourse/internal/wire"
)

// Behind a gap it is unknown which publishes were duplicates, so all are enqueued. At the end of the repair, one of the messages with an id
// stays as the job. Of the others, those with the same content are dropped, because the job's run stands for theirs. One with other content
// may have been a job of its own, and is kept: in ParkingQueue if UntilDone forbids that both run, and otherwise in its queue.

// copySet is the messages of one queue with the same id, of which Dedup would have stored one at a time.
type copySet struct {
	queue   model.QueueID
	key     model.IDKey
	until   model.Instant    // the end of Dedup.Window for the first message; 0 without a window
	numbers []uint64         // ascending
	job     uint64           // the number of the message that most likely held the id
	hidden  []status.Tracked // the copies that were removed from the index of Status, so that signals reach the job
}

type queueKey struct {
	queue model.QueueID
	key   model.IDKey
}

// copySets has the sets in the order of their creation.
type copySets struct {
	all    []*copySet
	latest map[queueKey]*copySet // for lookup only
}

// insert adds a message to q, and records whether another one has its id.
func (s *Salvager) insert(q *Queue, in *incoming, from origin) {
	if !q.Def.Dedup.Enabled() {
		q.insert(in, from)
		return
	}
	key := in.idKey()
	held, isHeld := q.ids.Find(key)
	number := q.insert(in, from)
	if !q.ids.Has(number) {
		return // it is a dead letter
	}
	set := s.copies.latest[queueKey{q.Def.ID, key}]
	if q.Def.Dedup.Window != 0 {
		isHeld = isHeld && held.Until > q.now && (set == nil || set.until > q.now)
		if !isHeld {
			delete(s.copies.latest, queueKey{q.Def.ID, key})
			return
		}
	}
	if set == nil && !isHeld {
		return
	}
	if set == nil {
		set = &copySet{queue: q.Def.ID, key: key, until: held.Until, numbers: []uint64{held.Number}, job: held.Number}
		s.copies.all = append(s.copies.all, set)
		s.copies.latest[queueKey{q.Def.ID, key}] = set
	}
	set.numbers = append(set.numbers, number)
	if !s.keepsID(q, set.job) {
		set.job = number
	} else if q.status != nil {
		if t, ok := q.status.Remove(number); ok {
			set.hidden = append(set.hidden, t)
		}
	}
}

// keepsID reports whether the message with that number stays the job when another one with its id arrives.
func (s *Salvager) keepsID(q *Queue, number uint64) bool {
	_, e, ok := q.locateCopy(number)
	switch d := &q.Def.Dedup; {
	case !ok:
		return false
	case !q.journalOf(&e).IsEmpty(): // a copy would repeat its steps, and lack its signals
		return true
	case d.OnDuplicate.Replaces():
		return false
	default:
		return d.Window != 0 || !s.unmatched.mayHaveLeft(q, number)
	}
}

// locateCopy finds a message that still counts as a holder of its id.
func (q *Queue) locateCopy(number uint64) (model.Position, Entry, bool) {
	p, e, ok := q.Locate(model.Position{Seq: number})
	if ok && q.Def.Dedup.UntilStarted {
		ok = p.State != model.StateUnacked && e.Failures == 0 && q.extraOf(&e).progress == "" && !q.started(&e)
	}
	return p, e, ok && p.State != model.StateDying
}

// MergeCopies leaves one job for each id that Dedup has seen more than once behind the gap. It passes to free each ref that a queue has
// given up, and stops at the first error of read.
func (s *Salvager) MergeCopies(read func(model.Entry, *model.Message) error, free func(logapi.Ref)) error {
	for _, set := range s.copies.all {
		q := s.M.queue(set.queue)
		if q == nil || !q.Def.Dedup.Enabled() {
			continue
		}
		if q.status != nil {
			for _, t := range set.hidden {
				if _, _, ok := q.Locate(model.Position{Seq: t.Number}); ok {
					q.status.Add(t)
				}
			}
		}
		if err := s.merge(q, set, read, free); err != nil {
			return err
		}
	}
	return nil
}

// survivors returns the numbers of the messages of the set that are left, with the job first.
func (set *copySet) survivors(q *Queue) (numbers []uint64) {
	job := 0
	for _, number := range set.numbers {
		_, e, ok := q.locateCopy(number)
		if !ok {
			continue
		}
		if number <= set.job || q.started(&e) { // a later copy that has started was no duplicate
			job = len(numbers)
		}
		numbers = append(numbers, number)
	}
	if job > 0 {
		numbers = slices.Concat(numbers[job:job+1], numbers[:job], numbers[job+1:])
	}
	return numbers
}

func (s *Salvager) merge(q *Queue, set *copySet, read func(model.Entry, *model.Message) error, free func(logapi.Ref)) error {
	numbers := set.survivors(q)
	if len(numbers) == 0 {
		return nil
	}
	d := q.Def.Dedup
	job := numbers[0]
	kept := map[[sha256.Size]byte]bool{} // the contents that will run or are parked; for lookup only
	for _, number := range numbers {
		p, e, _ := q.locateCopy(number)
		var m model.Message
		if err := read(e.Public(), &m); err != nil {
			return err
		}
		content := contentOf(&m)
		switch {
		case number == job:
			// A job that has started may have finished too. It would then skip the steps that a later copy has to run.
			kept[content] = !q.started(&e) || q.isSuspended(&e) || !s.unmatched.mayHaveLeft(q, job)
		case kept[content] || number < job && d.OnDuplicate.Replaces():
			q.bumpTo(job, e.Level)
			q.Count.Duplicates++
			s.removeCopy(q, p, 0, free)
		case d.UntilDone:
			kept[content] = true
			s.removeCopy(q, p, e.Ref, free)
			s.park(incomingOf(&e, &m), nil)
		default:
			kept[content] = true
		}
	}
	if d.EndsWithMessage() && !q.ids.Has(job) {
		id, _ := q.ids.Find(set.key)
		q.ids.Forget(set.key)
		q.Count.Forgotten += q.ids.Add(dedup.ID{Key: set.key, Number: job, Generated: id.Generated}, d.MaxIDs)
	}
	return nil
}

// bumpTo does to the message with that number what a duplicate at level does with BumpWaiting.
func (q *Queue) bumpTo(number uint64, level uint8) {
	p, e, _ := q.locateCopy(number)
	if q.Def.Dedup.OnDuplicate == model.BumpWaiting && p.State != model.StateUnacked && level > e.Level {
		q.move(p, level)
	}
}

// removeCopy removes the message at p as if it had never arrived, so that neither Status nor History shows an end of its id. The caller
// takes over one reference to keep, unless that is 0.
func (s *Salvager) removeCopy(q *Queue, p model.Position, keep logapi.Ref, free func(logapi.Ref)) {
	q.untrack(p)
	e, out := q.withdraw(p, nil)
	q.Count.Enqueued--
	_, out = s.M.endRefs(q.free(e, out))
	for _, effect := range out {
		switch {
		case effect.Kind != EffectFree:
		case effect.Ref == keep:
			keep = 0
		default:
			free(effect.Ref)
		}
	}
}

// contentOf returns a digest of what a handler acts on. The headers of a trace are left out, since they differ for each publish.
func contentOf(m *model.Message) [sha256.Size]byte {
	content := model.Message{ID: m.ID, GroupID: m.GroupID, Headers: maps.Clone(m.Headers), Body: m.Body, Properties: m.Properties}
	delete(content.Headers, "traceparent")
	delete(content.Headers, "tracestate")
	return sha256.Sum256(model.AppendMessage(nil, &content, model.MessageID{}, nil))
}

// incomingOf returns the message m, which the log has at e, for another queue.
func incomingOf(e *Entry, m *model.Message) incoming {
	var in incoming
	in.decode(e.Ref, int(e.Size), wire.NewReader(model.AppendMessage(nil, m, model.MessageID{}, nil)))
	in.Part = e.Part
	return in
}
