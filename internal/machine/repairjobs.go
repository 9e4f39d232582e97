package machine

import (
	"slices"

	"github.com/boursemq/bourse/internal/btree"
	"github.com/boursemq/bourse/internal/logapi"
	"github.com/boursemq/bourse/internal/machine/flowgraph"
	"github.com/boursemq/bourse/internal/machine/history"
	"github.com/boursemq/bourse/internal/model"
	"github.com/boursemq/bourse/internal/wire"
)

// Behind a gap in the log nothing is delivered, so the delivery that a CmdRecord names does not exist. The job is then found by the place
// of its message in the log. Repair delivers such a job again, and its finished steps must not run again.

// storedAt is the place of a message of a queue in the log.
type storedAt struct {
	queue model.QueueID
	ref   logapi.Ref
	part  uint8
}

// jobIndex finds messages by their place in the log. It is built when it is first needed. The maps are for lookup only.
type jobIndex struct {
	numbers map[storedAt]uint64
	next    map[model.QueueID]uint64 // the first seq of each queue that is not indexed yet
}

// find returns the message that job refers to, if it is in q.
func (x *jobIndex) find(q *Queue, job model.JobRef) (model.Position, Entry, bool) {
	if x.numbers == nil {
		x.numbers = map[storedAt]uint64{}
		x.next = map[model.QueueID]uint64{}
	}
	id := q.Def.ID
	if x.next[id] == 0 {
		for m := range q.Messages {
			x.numbers[storedAt{id, m.Entry.Ref, m.Entry.Part}] = m.Position.Number()
		}
		x.next[id] = q.NextSeq
	}
	for ; x.next[id] < q.NextSeq; x.next[id]++ {
		if _, e, ok := q.searchIndexed(x.next[id]); ok {
			x.numbers[storedAt{id, e.Ref, e.Part}] = q.number(e)
		}
	}
	number, ok := x.numbers[storedAt{id, job.Ref, job.Part}]
	if !ok {
		return model.Position{}, Entry{}, false
	}
	return q.Locate(model.Position{Seq: number})
}

// salvageRecord applies a CmdRecord that follows a gap. It returns false if the command names a delivery from before the gap, and can be
// applied as it is.
func (s *Salvager) salvageRecord(c *Record, out []Effect) (bool, []Effect) {
	q := s.M.queue(c.Queue)
	if q == nil || q.ledger.Find(c.Consumer, c.Tag, c.Slot) != model.NoSlot {
		return false, out
	}
	out = q.fireTimers(out)
	p, e, ok := s.jobs.find(q, c.Job)
	if ok && p.State != model.StateDying && c.Job.Origin != 0 {
		q.recordAt(p, e, &c.JournalWrite)
	}
	return true, s.M.advance(q, out)
}

// recordAt writes to the journal of the message e at p, whose delivery is not known.
func (q *Queue) recordAt(p model.Position, e Entry, w *model.JournalWrite) {
	q.restoreOrigin(&e, w.Job.Origin)
	if p.State == model.StateUnacked { // its delivery has ended in the gap
		dv := q.ledger.At(p.Slot)
		q.recordUnacked(&Record{Consumer: dv.Holder().ID(), Tag: dv.Tag(), Slot: p.Slot, JournalWrite: *w})
		return
	}
	e = q.takeOutAsDelivered(p)
	if entry, err := q.record(&e, w); err == nil && entry.Kind.Pending() {
		q.suspend(e, w.Wait)
	} else {
		q.insertReady(e)
	}
}

// restoreOrigin gives e the origin that its handler has seen. The message may have another number now.
func (q *Queue) restoreOrigin(e *Entry, origin uint64) {
	j := q.journalOrNew(e)
	j.Journal = j.WithOrigin(origin)
	q.setJournal(j)
}

// takeOutAsDelivered is takeOut for a message that was delivered in the gap, or behind it.
func (q *Queue) takeOutAsDelivered(p model.Position) Entry {
	e := q.takeOut(p)
	if j := q.journalOf(&e); j.Suspended { // what has ended the wait is in the gap, so the handler will wait again
		pending, _ := j.Pending()
		j.Journal = j.Without(pending.Kind, pending.Name)
		j.Suspended = false
		j.StartedHere = j.Started()
		q.setJournal(j)
	}
	if p.State == model.StateDelayed && e.Deliveries == 0 {
		x := q.optionalOf(e)
		x.timed = false
		q.setOptional(x)
	}
	e.Deliveries = max(e.Deliveries, 1)
	return e
}

// salvageContinue applies a CmdContinue that follows a gap. If the job's earlier message was in the gap, the command brings the job back.
func (s *Salvager) salvageContinue(ref logapi.Ref, cmd []byte, r wire.Reader, out []Effect) (kept int, _ []Effect) {
	c, content := decodeContinue(ref, len(cmd), r)
	q := s.M.queue(c.Queue)
	if q == nil || c.Queue >= s.known {
		return s.enqueue(content, []model.QueueID{c.Queue}, fromChecked, out)
	}
	out = q.fireTimers(out)
	p, e, ok := s.jobs.find(q, c.Job)
	if !ok || p.State == model.StateDying {
		return s.enqueue(content, []model.QueueID{c.Queue}, fromChecked, out)
	}
	if c.Job.Origin != 0 {
		q.restoreOrigin(&e, c.Job.Origin)
	}
	if p.State == model.StateUnacked {
		e = q.endForProgress(p.Slot)
	} else {
		e = q.takeOutAsDelivered(p)
	}
	s.jobs.numbers[storedAt{queue: c.Queue, ref: ref}] = q.number(e)
	return 1, s.M.advance(q, q.beginAnew(e, &content, out))
}

// requeueSteps requeues the unacked steps when a gap begins. The gap may hold steps that they have added, so their acks must not release
// the steps that wait for them. They run again instead, and add the missing steps again.
func (s *Salvager) requeueSteps() {
	for _, q := range s.M.Order {
		q = s.M.queue(q.Def.ID)
		for slot, dv := range q.ledger.Slots() {
			if dv != nil && q.isStep(dv.Entry) {
				q.settle(model.Settle{Consumer: dv.Holder().ID(), Tag: dv.Tag(), Slot: model.SlotID(slot), Kind: model.SettleRelease}, nil)
			}
		}
		q.consumers.Stop()
		s.M.arm(q)
	}
}

// salvageSteps applies a CmdFlowAdd that follows a gap. If the flow cannot accept the steps, for example because their dependencies are
// missing, their messages are parked. They must neither be lost nor run too early.
func (s *Salvager) salvageSteps(ref logapi.Ref, cmd []byte, r wire.Reader, out []Effect) (int, []Effect) {
	_, messages := flowgraph.DecodeAddition(ref, &r)
	mustDecode(model.CmdFlowAdd, r.Done())
	if !slices.ContainsFunc(messages, func(m flowgraph.StepMessage) bool { return m.Queue >= s.known }) {
		var res Applied
		res, out = s.M.Apply(ref, cmd, out)
		if res.Answer.Code == AnswerOK {
			return res.Kept, out
		}
	}
	for i := range messages {
		out = s.park(incomingStep(&messages[i], new(messageState)), out)
	}
	return len(messages), out
}

// discardSteps is Discard for the steps that are not in their queues yet, or are kept for a retry. A discarded step fails when it
// would be released.
func (s *Salvager) discardSteps(read func(*model.Item) error, lost func(queue string, m *model.Item), free func(logapi.Ref)) {
	discard := func(m *flowgraph.StepMessage) {
		item := model.Item{Entry: model.Entry{Ref: m.Ref, Part: m.Part, Size: m.Size}}
		if m.Ref != 0 && read(&item) != nil {
			lost(s.M.Topology.NameOf(m.Queue), &item)
			free(m.Ref)
			m.Ref = 0
		}
	}
	for _, q := range s.M.Order {
		q.flows.EachMessage(q.Def.ID, discard)
	}
}

// HeldSteps returns where the log has the messages of the steps that are not in their queues yet, or are kept for a retry.
func (q *Queue) HeldSteps() (all []model.Entry) {
	q.flows.EachMessage(q.Def.ID, func(m *flowgraph.StepMessage) {
		if m.Ref != 0 {
			all = append(all, model.Entry{Ref: m.Ref, Part: m.Part, Size: m.Size})
		}
	})
	return all
}

// DiscardRecords gives up the values, errors and finished jobs whose commands are not intact, and passes their refs to free. No live job
// is removed: it repeats a step whose value is lost, as it does one that was in a gap.
func (s *Salvager) DiscardRecords(intact func(logapi.Ref) bool, free func(logapi.Ref)) {
	unlessLost := func(ref logapi.Ref) logapi.Ref {
		if ref == 0 || intact(ref) {
			return ref
		}
		free(ref)
		return 0
	}
	for _, q := range s.M.Order {
		s.M.markMemoryStale(q)
		q.discardValues(unlessLost)
		q.discardHistory(unlessLost, intact, free)
		results := q.archive.results.all
		for x := range btree.All(btree.Clone(results)) {
			x.span.Ref = unlessLost(x.span.Ref)
			btree.ReplaceOrInsert(results, x)
		}
	}
}

func (q *Queue) discardHistory(unlessLost relocation, intact func(logapi.Ref) bool, free func(logapi.Ref)) {
	for _, t := range q.recordTables() {
		for number, x := range t.Attempts().All {
			t.SetAttempts(number, x.Attempts.Moved(unlessLost))
		}
	}
	q.archive.finished.Change(func(j *history.Job) {
		j.Attempts = j.Attempts.Moved(unlessLost)
		had := j.Pins
		j.Pins = had.Moved(unlessLost)
		j.Text = lostValues(had, j.Pins)(j.Text)
		j.Journal = j.Journal.ChangeValues(lostValues(had, j.Pins))
		if intact(j.Ref) {
			return
		}
		for _, ref := range j.AppendRefs(nil) {
			free(ref)
		}
		*j = history.Job{}
	})
}

// lostValues returns a function that maps a handle to "" if it has lost its pin, and any other value to itself.
func lostValues(had, has model.Pins) func(string) string {
	return func(value string) string {
		_, before := had.Find(value)
		if _, after := has.Find(value); before && !after {
			return ""
		}
		return value
	}
}

func (q *Queue) discardValues(unlessLost func(logapi.Ref) logapi.Ref) {
	for number, x := range q.records.Pins().All {
		left := x.Pins.Moved(unlessLost)
		if left == x.Pins {
			continue
		}
		q.records.SetPins(number, left)
		_, e, _ := q.Locate(model.Position{Seq: number})
		own := q.extraOf(&e)
		own.progress = lostValues(x.Pins, left)(own.progress)
		q.setExtra(own)
		if j := q.journalOf(&e); j.Journal != "" {
			j.Journal = j.ChangeValues(lostValues(x.Pins, left))
			j.StartedHere = j.StartedHere && j.Started()
			q.setJournal(j)
		}
	}
	saved := &q.archive.saved
	for number, x := range saved.Pins().All {
		left := x.Pins.Moved(unlessLost)
		saved.SetPins(number, left)
		q.flows.ChangeSavedValues(number, lostValues(x.Pins, left))
	}
}
