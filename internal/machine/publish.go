package machine

import (
	"github.com/boursemq/bourse/internal/logapi"
	"github.com/boursemq/bourse/internal/machine/status"
	"github.com/boursemq/bourse/internal/model"
	"github.com/boursemq/bourse/internal/wire"
)

// A message begins here: enqueue puts it into each of its queues, and insert makes it ready or delayed. deliver.go is next.

// enqueue puts a message into the queues that the command names.
func (m *Machine) enqueue(ref logapi.Ref, size int, r *wire.Reader, from origin, out []Effect) (Applied, []Effect) {
	// The ids precede the attributes, which are needed first. So a list of several ids is read twice.
	n := r.Count(1)
	var id uint64
	var ids wire.Reader
	if n == 1 {
		id = r.Uvarint()
	} else {
		ids = *r
		for range n {
			r.Uvarint()
		}
	}
	var in incoming
	in.decode(ref, size, *r)
	if in.ReadyAt != 0 {
		m.onMachineTime(&in.Attributes)
	}
	if from == fromPublish && in.Flags&model.FlagDeaths != 0 {
		from = fromCopy
	}
	var res Applied
	taken := 0 // queues that have stored the message, now or before
	duplicates := uint64(0)
	var refused []Refusal
	var accepted model.Acceptance
	for range n {
		if n > 1 {
			id = ids.Uvarint()
		}
		q := m.queue(model.QueueID(id))
		if q == nil {
			continue
		}
		before := q.Count.Duplicates
		var no Refusal
		var kept int
		if q.Def.Limited() || q.holdsPublishes() || q.limitsGroupOf(&in) || q.keepsUnique(from) {
			kept, no, out = m.acceptLimited(q, &in, from, out)
		} else {
			kept, out = q.accept(&in, from, out)
			out = m.advance(q, out)
		}
		res.Kept += kept
		if no.Why != 0 {
			refused = append(refused, no)
			continue
		}
		taken++
		duplicates += q.Count.Duplicates - before
		if q.Def.Dedup.EndsWithMessage() && q.rules.namesUniqueQueues() && kept > 0 && q.Count.Duplicates == before {
			accepted.AddedTo = append(accepted.AddedTo, q.Def.ID)
		}
	}
	switch {
	case len(refused) > 0:
		res.Answer = refusedAnswer(taken, refused)
	case taken > 0:
		res.Answer.Code = AnswerOK
		res.Answer.Data = accepted.AppendTo(nil)
		if duplicates == uint64(taken) {
			res.Answer.Data = duplicateData
		}
	default:
		res.Answer.Code = AnswerGone
	}
	return res, out
}

// accept inserts a message, unless it is a duplicate. kept is how many references to its command the queue has taken.
func (q *Queue) accept(in *incoming, from origin, out []Effect) (kept int, _ []Effect) {
	if in.Flags&model.FlagStamp != 0 {
		if in.Stamp.IsOfRow() && q.dedup().EndsWithMessage() && q.rules.forgetsDroppedRows() {
			return q.acceptUniqueRow(in, from, out)
		}
		if !q.senders.Add(q.Def.ID, in.Stamp, q.now) {
			return 0, out
		}
	}
	if q.dedup().Enabled() {
		var again bool
		again, kept, out = q.handleDuplicate(in, out)
		if again {
			return kept, out
		}
	}
	q.insert(in, from)
	return 1, out
}

// acceptUniqueRow is accept for a row of an outbox. The stamp is not recorded if the row is dropped as a duplicate. A relay that has lost
// that answer counts on its next try, and lets the job that holds the id be skipped meanwhile.
func (q *Queue) acceptUniqueRow(in *incoming, from origin, out []Effect) (kept int, _ []Effect) {
	if q.senders.Has(q.Def.ID, in.Stamp) {
		return 0, out
	}
	again, kept, out := q.handleDuplicate(in, out)
	if !again {
		q.insert(in, from)
		kept = 1
	}
	if kept > 0 {
		q.senders.Add(q.Def.ID, in.Stamp, q.now)
	}
	return kept, out
}

// origin says where a message comes from, which decides what may refuse it.
type origin byte

const (
	fromPublish    origin = iota // every limit applies
	fromSchedule                 // the run of a schedule in another log; it is never blocked
	fromQueue                    // a dead letter; only a queue without any room refuses it
	fromCopy                     // like fromQueue, but from another log and without a receipt
	fromReplay                   // like fromQueue, but it evicts nothing, and a duplicate refuses it too, see hasDuplicate
	fromReplayCopy               // like fromReplay, but from another log and without a receipt
	fromFlow                     // a released or retried step; only replayWouldEvict refuses it, because its flow was confirmed
	fromChecked                  // all its queues have been checked for room, or Repair has found it
)

func (o origin) isReplay() bool { return o == fromReplay || o == fromReplayCopy }

func (o origin) isCopy() bool { return o == fromCopy || o == fromReplayCopy }

// incoming is a message on its way into its queues.
type incoming struct {
	model.Attributes
	ref  logapi.Ref
	size uint32      // see Entry.Size
	rest wire.Reader // at the id, behind the attributes
	key  model.IDKey // caches idKey

	// known is set for a step. The machine cannot read its command any more, so rest has at most the id, and known has what the flow or the
	// saved job has kept in place of the other fields.
	known *messageState
	// anonymous hides the id from Dedup and Status, for a message that enters its queue only to become a dead letter.
	anonymous bool
}

// decode reads the message of the command at ref, which has length bytes. r is behind the targets, and in is the zero value.
func (in *incoming) decode(ref logapi.Ref, length int, r wire.Reader) {
	in.Attributes.Decode(&r)
	mustDecode(model.CmdEnqueue, r.Err())
	in.ref = ref
	in.size = in.UncompressedSize(length)
	in.rest = r
}

// incomingPart returns the message with the index i of the transaction at ref.
func incomingPart(ref logapi.Ref, x *model.Transaction, i int) incoming {
	p := &x.Parts[i]
	in := incoming{Attributes: p.Attributes, ref: ref, size: p.Size, rest: p.Rest}
	in.Part = uint8(i + 1)
	return in
}

// envelope decodes the fields behind the attributes. Most queues need none of them.
func (in *incoming) envelope() model.Envelope {
	e := model.Envelope{Attributes: in.Attributes}
	rest := in.rest
	e.DecodeAfterAttributes(&rest)
	return e
}

// idKey returns the key of the message's id as consumers see it, whether given or generated.
func (in *incoming) idKey() model.IDKey {
	if in.key == (model.IDKey{}) {
		in.key = idKey(&in.Attributes, in.rest)
	}
	return in.key
}

// overhead returns the part of the size that is not the body, or 0 if that is unknown.
func (in *incoming) overhead() uint32 {
	if in.known != nil {
		return in.known.overhead
	}
	return in.Overhead(in.size, in.rest)
}

// label returns the label under which the outcome of the message is listed.
func (in *incoming) label() string {
	if in.known != nil {
		return in.known.extra.label
	}
	e := in.envelope()
	return status.EnvelopeLabel(&e)
}

// insert is the only way into a queue. It gives the message its size, level, group, id, status and expiry, and returns its number. The
// message becomes ready at once, or when its delay is over. The caller has decided that nothing refuses it.
func (q *Queue) insert(in *incoming, from origin) uint64 {
	e := Entry{Seq: q.NextSeq, Ref: in.ref, Arrived: q.now, Size: in.size, Part: in.Part, Level: q.levelOf(in)}
	q.NextSeq++
	q.Count.Enqueued++
	q.bytesIn += uint64(in.size)
	q.sawAMQP.note(&in.Attributes)

	var state messageState
	q.describe(&state, &e, in)
	if in.Flags&model.FlagDeaths != 0 {
		q.linkLetter(&state, e.Seq, in, from)
	}
	if !in.anonymous {
		q.remember(&e, in, from)
		q.track(&state, in)
	}

	due := state.optional.start
	suspended := state.journal.Suspended
	if due <= q.now || suspended {
		state.optional.start = 0
		state.optional.timed = false
	}
	state.optional.start = min(state.optional.start, q.now+model.Instant(model.MaxDelay))
	state.journal.Suspended = false
	q.putState(&e, &state)
	if in.Flags&model.FlagJob != 0 || in.known != nil {
		q.storeValues(e.Seq)
	}

	if state.optional.start != 0 {
		q.delay(e, state.optional.start)
		return e.Seq
	}
	q.pushReady(&e)
	if suspended {
		q.suspendAgain(e, due)
	}
	return e.Seq
}

// describe fills state with what the message brings along, and what q records of its size.
func (q *Queue) describe(state *messageState, e *Entry, in *incoming) {
	if in.known != nil {
		state.optional = in.known.optional
		state.extra = in.known.extra
		state.extra.label = "" // track decides whether it has one
		state.journal = in.known.journal
		state.record = in.known.record
	}
	if in.TTL != 0 || in.ReadyAt != 0 || len(in.Group) > 0 {
		state.optional = optional{ttl: in.TTL, start: in.ReadyAt, timed: in.Flags&model.FlagTimeOfDay != 0, group: q.groups.Intern(in.Group)}
	}
	if q.delays {
		q.applyDelayHeader(&state.optional, in)
	}
	if in.Flags&model.FlagJob != 0 {
		state.extra.takeJob(&in.Attributes)
		state.record.Attempts = q.takeAttempts(in)
		if carried := model.CarriedJournal(in.Job); carried != "" {
			state.journal.Journal = carried
		}
	}
	if state.journal.Journal != "" {
		state.journal = q.arrivingJournal(e, state.journal.Journal)
	}
	if q.measuresBodies() {
		state.overhead = in.overhead()
	}
}
