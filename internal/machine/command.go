package machine

import (
	"encoding/binary"
	"errors"

	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/errtext"
	"github.com/boursemq/bourse/internal/model"
	"github.com/boursemq/bourse/internal/route"
	"github.com/boursemq/bourse/internal/topology"
	"github.com/boursemq/bourse/internal/wire"
)

// Attach adds a consumer to a queue. If it is there already, only its prefetch changes.
type Attach struct {
	Queue    model.QueueID
	Consumer model.ConsumerID
	Prefetch int32
	Priority int32

	Exclusive bool // it must be the only consumer; a last byte that is left out otherwise
}

// AppendTo appends the command.
func (c Attach) AppendTo(dst []byte, at model.Instant) []byte {
	dst = model.AppendHeader(dst, model.CmdAttach, at)
	dst = wire.AppendUvarint(dst, uint64(c.Queue))
	dst = wire.AppendUvarint(dst, uint64(c.Consumer))
	dst = wire.AppendUvarint(dst, uint64(c.Prefetch))
	dst = wire.AppendVarint(dst, int64(c.Priority))
	if c.Exclusive {
		dst = wire.AppendBool(dst, true)
	}
	return dst
}

func decodeAttach(r *wire.Reader) (c Attach) {
	c.Queue = model.QueueID(r.Uvarint())
	c.Consumer = model.ConsumerID(r.Uvarint())
	prefetch := r.Uvarint()
	if prefetch > model.MaxPrefetch {
		r.Fail()
	}
	c.Prefetch = int32(prefetch)
	c.Priority = decodeConsumerPriority(r)
	c.Exclusive = r.Len() > 0
	if c.Exclusive && !r.Bool() {
		r.Fail()
	}
	return c
}

// decodeConsumerPriority reads the priority of a consumer, which must be within MaxConsumerPriority.
func decodeConsumerPriority(r *wire.Reader) int32 {
	p := r.Varint()
	if p < -model.MaxConsumerPriority || p > model.MaxConsumerPriority {
		r.Fail()
		return 0
	}
	return int32(p)
}

// Detach removes a consumer. With Failed, each message that it held has failed once more.
type Detach struct {
	Queue    model.QueueID
	Consumer model.ConsumerID
	Failed   bool
}

// AppendTo appends the command.
func (c Detach) AppendTo(dst []byte, at model.Instant) []byte {
	dst = model.AppendHeader(dst, model.CmdDetach, at)
	dst = wire.AppendUvarint(dst, uint64(c.Queue))
	dst = wire.AppendUvarint(dst, uint64(c.Consumer))
	return wire.AppendBool(dst, c.Failed)
}

func decodeDetach(r *wire.Reader) Detach {
	return Detach{Queue: model.QueueID(r.Uvarint()), Consumer: model.ConsumerID(r.Uvarint()), Failed: r.Bool()}
}

// AckUpTo acks all deliveries of a consumer up to a tag.
type AckUpTo struct {
	Queue    model.QueueID
	Consumer model.ConsumerID
	Tag      uint64
}

// AppendTo appends the command.
func (c AckUpTo) AppendTo(dst []byte, at model.Instant) []byte {
	dst = model.AppendHeader(dst, model.CmdAckUpTo, at)
	dst = wire.AppendUvarint(dst, uint64(c.Queue))
	dst = wire.AppendUvarint(dst, uint64(c.Consumer))
	return wire.AppendUvarint(dst, c.Tag)
}

func decodeAckUpTo(r *wire.Reader) AckUpTo {
	return AckUpTo{Queue: model.QueueID(r.Uvarint()), Consumer: model.ConsumerID(r.Uvarint()), Tag: r.Uvarint()}
}

// AppendAcks appends a command that acks the deliveries in list: queue, consumer, two bytes for the length of the list, the list, and
// zeros up to room. So the length of the command does not depend on that of the list.
func AppendAcks(dst []byte, at model.Instant, queue model.QueueID, consumer model.ConsumerID, list []byte, room int) []byte {
	dst = model.AppendHeader(dst, model.CmdAcks, at)
	dst = wire.AppendUvarint(dst, uint64(queue))
	dst = wire.AppendUvarint(dst, uint64(consumer))
	dst = binary.LittleEndian.AppendUint16(dst, uint16(len(list)))
	dst = append(dst, list...)
	return append(dst, zeros[:room-len(list)]...)
}

// MaxAckListBytes is the highest room of AppendAcks.
const MaxAckListBytes = 1 << 10

var zeros [MaxAckListBytes]byte // for the room that a list does not fill

// AppendAck appends an element of a list: the difference of its tag to the one before, and its slot.
func AppendAck(dst []byte, tag, before uint64, slot model.SlotID) []byte {
	return wire.AppendUvarint(wire.AppendVarint(dst, int64(tag-before)), uint64(uint32(slot)))
}

// AckList is the decoded form of AppendAcks.
type AckList struct {
	queue    model.QueueID
	consumer model.ConsumerID
	List     []byte // as AppendAck wrote it
}

func decodeAcks(r *wire.Reader) (l AckList) {
	l.queue = model.QueueID(r.Uvarint())
	l.consumer = model.ConsumerID(r.Uvarint())
	rest := r.Rest()
	if len(rest) < 2 {
		r.Fail()
		return l
	}
	n := int(binary.LittleEndian.Uint16(rest))
	rest = rest[2:]
	if n > len(rest) {
		r.Fail()
		return l
	}
	for _, b := range rest[n:] {
		if b != 0 {
			r.Fail()
		}
	}
	list := wire.NewReader(rest[:n])
	for list.Len() > 0 {
		list.Varint()
		if list.Uvarint() > 1<<31-1 {
			list.Fail()
		}
	}
	if list.Err() != nil {
		r.Fail()
	}
	l.List = rest[:n]
	return l
}

// All calls yield with each ack. List must be valid, as it is after decoding.
func (l AckList) All(yield func(tag uint64, slot model.SlotID) bool) {
	tag := uint64(0)
	for rest := l.List; len(rest) > 0; {
		further, n := binary.Varint(rest)
		slot, k := binary.Uvarint(rest[n:])
		tag += uint64(further)
		rest = rest[n+k:]
		if !yield(tag, model.SlotID(slot)) {
			return
		}
	}
}

// Take asks for one message for a consumer. The answer holds the delivery, see DecodeDelivery.
type Take struct {
	Queue    model.QueueID
	Consumer model.ConsumerID
}

// AppendTo appends the command.
func (c Take) AppendTo(dst []byte, at model.Instant) []byte {
	dst = model.AppendHeader(dst, model.CmdTake, at)
	dst = wire.AppendUvarint(dst, uint64(c.Queue))
	return wire.AppendUvarint(dst, uint64(c.Consumer))
}

func decodeTake(r *wire.Reader) Take {
	return Take{Queue: model.QueueID(r.Uvarint()), Consumer: model.ConsumerID(r.Uvarint())}
}

// AppendTick appends a command that only lets time pass.
func AppendTick(dst []byte, at model.Instant) []byte {
	return model.AppendHeader(dst, model.CmdTick, at)
}

// AppendWallTick appends a tick that also sets Clock.Offset, since the clock on the wall was corrected.
func AppendWallTick(dst []byte, at, offset model.Instant) []byte {
	return wire.AppendUint64(AppendTick(dst, at), uint64(offset))
}

// AppendWallTickSince is AppendWallTick for a correction that was prepared, see Machine.PrepareWall.
// With 0 it is AppendWallTick.
func AppendWallTickSince(dst []byte, at, offset, since model.Instant) []byte {
	dst = AppendWallTick(dst, at, offset)
	if since != 0 {
		dst = wire.AppendUint64(dst, uint64(since))
	}
	return dst
}

// Recall takes back the deliveries of a consumer with the tag From or higher, see Queue.recall.
type Recall struct {
	Queue        model.QueueID
	Consumer     model.ConsumerID
	From         uint64
	FullPrefetch int32 // its full prefetch, for a consumer that has taken all its deliveries
}

// AppendRecalls appends a tick with recalls: count, then each. They are one command, so that none of the messages is delivered to another
// consumer before all are back. The tick comes last. So if the process was stopped for a while and both are late, deliveries that no
// consumer has taken do not miss their deadline.
func AppendRecalls(dst []byte, at model.Instant, list []Recall) []byte {
	dst = wire.AppendUvarint(model.AppendHeader(dst, model.CmdRecall, at), uint64(len(list)))
	for _, c := range list {
		dst = wire.AppendUvarint(dst, uint64(c.Queue))
		dst = wire.AppendUvarint(dst, uint64(c.Consumer))
		dst = wire.AppendUvarint(dst, c.From)
		dst = wire.AppendUvarint(dst, uint64(c.FullPrefetch))
	}
	return dst
}

func decodeRecalls(r *wire.Reader) []Recall {
	list := make([]Recall, r.Count(4))
	for i := range list {
		c := Recall{Queue: model.QueueID(r.Uvarint()), Consumer: model.ConsumerID(r.Uvarint()), From: r.Uvarint()}
		most := r.Uvarint()
		if most > model.MaxPrefetch {
			r.Fail()
			return nil
		}
		c.FullPrefetch = int32(most)
		list[i] = c
	}
	return list
}

// AppendOpen appends the command with which a broker begins to lead this log. Consumers of earlier sessions are gone. If they were lost
// with their process, each message that they held has failed once more. The answer is AnswerNumber and the number of the new session. A
// broker that closes sends it too, to end all consumers in one step.
func AppendOpen(dst []byte, at model.Instant, lost bool) []byte {
	return wire.AppendBool(model.AppendHeader(dst, model.CmdOpen, at), lost)
}

// AppendOpenWithClock is AppendOpen, and sets the clock of the machine if now differs from before.
func AppendOpenWithClock(dst []byte, at model.Instant, lost bool, before, now Clock) []byte {
	dst = AppendOpen(dst, at, lost)
	if now != before {
		dst = now.appendTo(dst)
	}
	return dst
}

// aheadOfOpen returns Clock.Ahead from an open command on. It applies to the time of that command already, so it is read first. r is
// behind the header.
func aheadOfOpen(r wire.Reader, before model.Instant) model.Instant {
	r.Bool()
	if r.Len() != clockBytes {
		return before
	}
	return decodeClock(&r).Ahead
}

// aheadOfLead is aheadOfOpen for the command of AppendLead.
func aheadOfLead(r wire.Reader) model.Instant { return decodeClock(&r).Ahead }

// AppendDeclare appends a command that declares ds: the limits of the proposer's broker, its session, declarations. The limits are in the
// command, since every replica must come to the same answer whatever options it was opened with. A Grouping may follow.
func AppendDeclare(dst []byte, at model.Instant, session model.SessionID, limits topology.Limits, ds []model.Declaration) []byte {
	return appendDeclared(model.AppendHeader(dst, model.CmdDeclare, at), session, limits, ds)
}

func appendDeclared(dst []byte, session model.SessionID, limits topology.Limits, ds []model.Declaration) []byte {
	dst = wire.AppendUvarint(dst, uint64(limits.Queues))
	dst = wire.AppendUvarint(dst, uint64(limits.Exchanges))
	dst = wire.AppendUvarint(dst, uint64(limits.Bindings))
	dst = wire.AppendUvarint(dst, uint64(limits.Schedules))
	dst = wire.AppendUint64(dst, uint64(session))
	return model.AppendDeclarations(dst, ds)
}

func DecodeLimits(r *wire.Reader) (l topology.Limits) {
	l.Queues = int(min(r.Uvarint(), model.MaxQueues))
	l.Exchanges = int(min(r.Uvarint(), route.MaxExchanges))
	l.Bindings = int(min(r.Uvarint(), route.MaxBindings))
	l.Schedules = int(min(r.Uvarint(), model.MaxSchedules))
	return l.WithDefaults()
}

// AppendRemove appends a command that removes ds: conditions, session, declarations.
func AppendRemove(dst []byte, at model.Instant, session model.SessionID, only model.RemoveOnly, ds []model.Declaration) []byte {
	dst = wire.AppendUint64(append(model.AppendHeader(dst, model.CmdRemove, at), byte(only)), uint64(session))
	names := make([]model.Declaration, len(ds))
	for i, d := range ds {
		names[i] = model.Identity(d)
	}
	return model.AppendDeclarations(dst, names)
}

// AppendBlockedEnqueue appends the beginning of a command for a publish that was told to wait: its turn, and whether it is the first of
// those that are proposed together. The target, which is one queue, and the message follow, as in an enqueue.
func AppendBlockedEnqueue(dst []byte, at model.Instant, turn uint64, first bool) []byte {
	return wire.AppendBool(wire.AppendUvarint(model.AppendHeader(dst, model.CmdBlockedEnqueue, at), turn), first)
}

// AppendForwarded appends a command that ends a dying message of source, since its dead-letter queues, in other logs, hold it.
// For a source with a StatusMemory the caller appends these, as the targets of an enqueue.
func AppendForwarded(dst []byte, at model.Instant, source model.QueueID, seq uint64) []byte {
	dst = model.AppendHeader(dst, model.CmdForwarded, at)
	dst = wire.AppendUvarint(dst, uint64(source))
	return wire.AppendUvarint(dst, seq)
}

// AppendPurge appends a command that removes what is ready or delayed in a queue. The answer is AnswerNumber and how many messages that
// were.
func AppendPurge(dst []byte, at model.Instant, queue model.QueueID) []byte {
	return wire.AppendUvarint(model.AppendHeader(dst, model.CmdPurge, at), uint64(queue))
}

// Answer codes. A command that answers with a number adds it to AnswerNumber.
const (
	AnswerOK         uint64 = iota
	AnswerGone              // the queue does not exist any more
	AnswerStale             // the delivery is over; or the command comes too late, and does nothing
	AnswerEmpty             // nothing is ready
	AnswerError             // Data is an error, see DecodeError
	AnswerTooMany           // a limit on consumers is reached
	AnswerAbsent            // the queue does not hold the message
	AnswerNotWaiting        // the message is unacked or dying
	AnswerTargetGone        // no queue of a message in a transaction exists any more
	AnswerHeld              // the queue delivers nothing now: it is paused, at a limit, or a consumer has it to itself
	AnswerFull              // not all queues took the message; Data says which, see DecodeRefused
	AnswerLater             // steps are left before a message can be delivered, or the queue is sealed: ask again
	AnswerNumber     uint64 = 1 << 32
)

// duplicateData is the Data of an AnswerOK to a publish that was a duplicate in all its queues. Nothing writes to it.
var duplicateData = []byte{1}

// IsDuplicate reports whether the answer to an enqueue or an enter says that no queue has added the message, because all knew its id.
func IsDuplicate(a engine.Answer) bool { return a.Code == AnswerOK && len(a.Data) > 0 }

// EffectKind says what an Effect orders. Any effect may come again, after a change of leaders or a restart.
type EffectKind byte

const (
	EffectDeliver     EffectKind = iota + 1 // hand the message to the consumer
	EffectWithdraw                          // the delivery was taken back from the consumer; with Ref: since it missed its deadline
	EffectGone                              // the consumer's queue was deleted
	EffectForward                           // forward the dying message to its dead-letter queues
	EffectFree                              // this queue does not refer to the message any more; with Reason: it died and is dropped
	EffectWake                              // propose a tick no earlier than At; this replaces the last wake; At 0: none
	EffectTopology                          // the topology has changed
	EffectScheduleDue                       // say what the schedule with the id Seq does at At; At 0: say when it runs first
	EffectActive                            // the consumer is the active one from now on, with the epoch Seq
	EffectRetire                            // propose to the metadata group that the queue retires
	// the consumer's deliveries from Tag on were taken back; Seq: by how much its prefetch was lowered
	EffectRecall
	EffectMembers    // a session of a node has begun or ended, or a node has said by what it routes
	EffectPlaced     // queues may have come into the Raft group, or left it
	EffectAbort      // the handler of the delivery that was just withdrawn is to stop
	EffectHold       // the delivery that was just withdrawn holds its message group until the consumer settles it
	EffectEventBatch // send the parcel for the queue with the id Seq, if there is one
	EffectFlowEnd    // the flow with the number Seq has ended
	EffectDeleted    // the queue with the name Note was deleted with Seq messages; Tag is its Ending

	EffectFlowWarning // log the FlowWarning in Tag, about the flow with the id Note
)

// ForConsumer reports whether an effect is for the broker that has the consumer.
func (k EffectKind) ForConsumer() bool {
	switch k {
	case EffectDeliver, EffectWithdraw, EffectGone, EffectActive, EffectRecall, EffectAbort, EffectHold:
		return true
	case EffectForward, EffectFree, EffectWake, EffectTopology, EffectScheduleDue, EffectRetire, EffectMembers, EffectPlaced,
		EffectEventBatch, EffectFlowEnd, EffectDeleted, EffectFlowWarning:
	}
	return false
}

func (k EffectKind) String() string {
	names := [...]string{"", "deliver", "withdraw", "gone", "forward", "free", "wake", "topology", "fire", "active", "retire", "recall",
		"members", "placed", "abort", "hold", "parcel", "flow ended", "deleted", "flow warning"}
	if int(k) < len(names) {
		return names[k]
	}
	return "unknown"
}

// Effect is one order to the broker. Which fields are set depends on Kind.
type Effect struct {
	Kind       EffectKind
	Reason     model.DeathReason
	Part       uint8 // which message of the command at Ref, from 1; 0: it holds one
	Level      uint8 // deliver: the level at which it waited; not in the answer to a take
	Slot       model.SlotID
	Queue      model.QueueID
	Consumer   model.ConsumerID
	Tag        uint64
	Seq        uint64
	Ref        engine.Ref
	Size       uint32
	Deliveries uint32
	Failures   uint32
	At         model.Instant // deliver: deadline; forward: death; wake: when
	Arrived    model.Instant // forward: when the death was due
	Note       string
}

// AppendTo encodes a delivery for the answer to a take.
func (e Effect) appendTo(dst []byte) []byte {
	dst = wire.AppendUint64(dst, uint64(e.Queue))
	dst = wire.AppendUint64(dst, uint64(e.Consumer))
	dst = wire.AppendUint64(dst, e.Tag)
	dst = wire.AppendUint32(dst, uint32(e.Slot))
	dst = wire.AppendUint64(dst, e.Seq)
	dst = wire.AppendUint64(dst, uint64(e.Ref))
	dst = wire.AppendUint32(dst, e.Size)
	dst = append(dst, e.Part)
	dst = wire.AppendUint32(dst, e.Deliveries)
	dst = wire.AppendUint32(dst, e.Failures)
	dst = wire.AppendUint64(dst, uint64(e.At))
	return wire.AppendUint64(dst, uint64(e.Arrived))
}

// DecodeDelivery reads the delivery in the answer to a Take.
func DecodeDelivery(b []byte) (Effect, error) {
	r := wire.NewReader(b)
	e := Effect{
		Kind: EffectDeliver, Queue: model.QueueID(r.Uint64()), Consumer: model.ConsumerID(r.Uint64()), Tag: r.Uint64(),
		Slot: model.SlotID(r.Uint32()), Seq: r.Uint64(), Ref: engine.Ref(r.Uint64()), Size: r.Uint32(), Part: r.Byte(),
		Deliveries: r.Uint32(), Failures: r.Uint32(), At: model.Instant(r.Uint64()), Arrived: model.Instant(r.Uint64()),
	}
	return e, r.Done()
}

// wireSentinels are the errors that a refusal in an answer can match. It is encoded as kind, then text or fields. A sentinel keeps its
// index for ever.
var wireSentinels = []error{
	engine.ErrInvalid, engine.ErrNotFound, engine.ErrNoExchange, engine.ErrInUse, engine.ErrNotEmpty, engine.ErrTooMany,
	engine.ErrQueueGone, engine.ErrPrecondition, engine.ErrLocked, engine.ErrNoQuorum,
}

const (
	errorText byte = iota // a text, and the sentinel that it matches, if any
	errorInvalid
	errorPrecondition
)

// sentinelError is a refusal that was read from an answer. It has the text of the original, and matches its sentinel.
type sentinelError struct {
	text string
	is   error
}

func (e *sentinelError) Error() string { return e.text }

func (e *sentinelError) Unwrap() error { return e.is }

func appendError(dst []byte, err error) []byte {
	var invalid *engine.InvalidError
	var pre *engine.PreconditionError
	switch {
	case errors.As(err, &invalid):
		dst = append(dst, errorInvalid)
		dst = wire.AppendString(dst, invalid.Field)
		return wire.AppendString(dst, invalid.Reason)
	case errors.As(err, &pre):
		dst = append(dst, errorPrecondition)
		return model.AppendFieldDiffs(wire.AppendString(dst, pre.Object), pre.Fields)
	}
	is := len(wireSentinels)
	for i, s := range wireSentinels {
		if errors.Is(err, s) {
			is = i
			break
		}
	}
	dst = append(dst, errorText, byte(is))
	return wire.AppendString(dst, err.Error())
}

// DecodeError reads the data of an answer with the code AnswerError. The result matches the same errors as the original. If the data does
// not decode, the result says so.
func DecodeError(b []byte) error {
	r := wire.NewReader(b)
	var err error
	switch r.Byte() {
	case errorInvalid:
		err = &engine.InvalidError{Field: r.String(), Reason: r.String()}
	case errorPrecondition:
		err = &engine.PreconditionError{Object: r.String(), Fields: model.DecodeFieldDiffs(&r)}
	case errorText:
		is := int(r.Byte())
		text := &sentinelError{text: r.String()}
		if is < len(wireSentinels) {
			text.is = wireSentinels[is]
		}
		err = text
	default:
		r.Fail()
	}
	if bad := r.Done(); bad != nil {
		return errtext.Errorf("decode an error answer: %w", bad)
	}
	return err
}

// FlowWarning is the Tag of an EffectFlowWarning.
type FlowWarning uint8

const (
	FlowAbandoned FlowWarning = iota // it is cancelled, since it was neither extended nor closed for FlowOpenTimeout
	FlowTrimmed
)
