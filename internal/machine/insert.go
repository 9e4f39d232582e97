package machine

import (
	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/machine/status"
	"github.com/boursemq/bourse/internal/model"
	"github.com/boursemq/bourse/internal/wire"
)

// origin says where a message comes from, which decides what may refuse it.
type origin byte

const (
	fromPublish    origin = iota // every limit applies
	fromSchedule                 // the run of a schedule in another log; it is never blocked
	fromQueue                    // a dead letter; only a queue without any room refuses it
	fromCopy                     // like fromQueue, but from another log and without a receipt
	fromReplay                   // like fromQueue, but a duplicate refuses it too, see hasDuplicate
	fromReplayCopy               // like fromReplay, but from another log and without a receipt
	fromFlow                     // a step that is released or retried; nothing refuses it, because its flow was confirmed
	fromChecked                  // all its queues have been checked for room, or Repair has found it
)

func (o origin) isReplay() bool { return o == fromReplay || o == fromReplayCopy }

func (o origin) isCopy() bool { return o == fromCopy || o == fromReplayCopy }

// incoming is a message on its way into its queues.
type incoming struct {
	model.Attributes
	ref  engine.Ref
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
func (in *incoming) decode(ref engine.Ref, length int, r wire.Reader) {
	in.Attributes.Decode(&r)
	mustDecode(model.CmdEnqueue, r.Err())
	in.ref = ref
	in.size = in.UncompressedSize(length)
	in.rest = r
}

// incomingPart returns the message with the index i of the transaction at ref.
func incomingPart(ref engine.Ref, x *model.Transaction, i int) incoming {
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
	e := Entry{Seq: q.NextSeq, Ref: in.ref, Arrived: q.now, Size: in.size, Part: in.Part, Level: q.level(in.Priority)}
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

// level returns the level for a message of that priority.
func (q *Queue) level(priority uint8) uint8 {
	if q.Def.QuorumPriorities {
		return uint8(bit(priority >= model.QuorumHighPriority))
	}
	return uint8(min(int(priority), q.Def.Priorities-1))
}

// priorityFor returns a priority that gives a message that level.
func (q *Queue) priorityFor(level uint8) uint8 {
	if q.Def.QuorumPriorities && level > 0 && q.rules.restoresQuorumLevel() {
		return model.QuorumHighPriority
	}
	return level
}
