package flowgraph

import (
	"time"
	"unsafe"

	"github.com/boursemq/bourse/internal/model"
	"github.com/boursemq/bourse/internal/wire"
)

// The graph and the queues of its steps communicate by events. The command that causes an event puts it into an outbox of its queue. In a
// single process the same command delivers it. In a cluster the outbox freezes its first events as a batch, which the leader sends to the
// other Raft group, where a receipt makes it count once. An outbox has at most one batch in flight, so events keep their order.

// EventKind says what an Event reports or asks for.
type EventKind uint8

// The values are part of the format.
const (
	EventRelease    EventKind = iota + 1 // to a queue: the message of a released step
	EventCancelFlow                      // to a queue: cancel the steps of the flow

	EventDone      // from a queue, like all the following: the step was acked
	EventDead      // it is being dead-lettered
	EventDropped   // it has died, and the queue keeps no dead letter
	EventCancelled // it was removed in any other way
	EventReplayed  // its dead letter is in the queue again

	// The following kinds came with machine.RulesDurable. These are from a queue:
	EventLetter     // a dead letter of the step has arrived, or was edited
	EventLetterDies // it is being dead-lettered again
	EventLeft       // it has left, or a saved job has: for the queues in Text, or by Loss, and then Text may have a Fence
	EventReturned   // the handler of a cancelled delivery has returned, or has lost that delivery; see also ReportCutShort
	EventEcho       // the answer to EventStop or EventProbe

	// These are to a queue:
	EventStop       // cancel the steps of the flow, and save them with Keep
	EventProbe      // answer behind all earlier events; with Loss, raise the fences first
	EventCancelStep // cancel and save one step
	EventDiscard    // remove a dead letter or a saved job; the event names no flow
	EventReplay     // replay a dead letter to the queue in Text
	EventRestore    // enqueue a saved job, whose id is Text
	EventAdmit      // deliver a returned dead letter, see admission.go
	EventPark       // park it instead

	// These follow a revival, see audit.go.
	EventAudit   // to a queue: does it have what Text names?
	EventMissing // from a queue: it does not
	EventRevived // from a queue: its Raft group was revived; the event names no flow
)

// ForGraph reports whether events of this kind go from a queue to the graph.
func (k EventKind) ForGraph() bool { return k >= EventDone && k <= EventEcho || k >= EventMissing }

// Event is what the graph and the queue of a step tell each other.
type Event struct {
	Flow     model.IDKey // its RunKey
	Step     model.StepKey
	Text     string      // the result, or why the step has ended; in an EventRelease the journal with its signals, or ""
	Message  StepMessage // of EventRelease
	Kind     EventKind
	Replayed bool

	// The rest is set only in a tracked event.
	Keep    bool // the job is saved, and Message.Size is its size; to a queue: save the jobs, or a released one when it is acked
	Running bool // a handler may still have the cancelled job, and EventReturned follows
	Outcome model.StepOutcome
	Loss    model.LetterLoss
	Rank    Rank
	Number  uint64 // of the message in its queue
}

// tracked reports whether n has anything that came with machine.RulesDurable. A plain release and the first ack have not.
func (n *Event) tracked() bool {
	return n.Kind > EventReplayed || n.Number != 0 || n.Keep || n.Kind == EventRelease && n.Text != ""
}

// trackedBit is set in the encoded kind of a tracked event, which ends with keep, running, outcome, loss, rank, number and size.
const trackedBit = 0x80

func encodeQueues(ids ...model.QueueID) string { return string(model.AppendTargets(nil, ids)) }

func decodeQueues(text string) []model.QueueID {
	r := wire.NewReader([]byte(text))
	ids := model.DecodeTargets(&r)
	if r.Done() != nil {
		return nil
	}
	return ids
}

// Fence is an index in the log of a Raft group at which a dead letter had been lost there. A queue that has seen the fence refuses the
// transfers that were pending only before.
type Fence struct{ Source, Seen uint64 }

// SetFence stores f in an event that reports a loss.
func (n *Event) SetFence(f Fence) { n.Text = string(wire.AppendUvarints(nil, f.Source, f.Seen)) }

// Fence returns what SetFence has stored, for the probe that follows such an event.
func (n *Event) Fence() (_ Fence, ok bool) {
	r := wire.NewReader([]byte(n.Text))
	f := Fence{r.Uvarint(), r.Uvarint()}
	return f, r.Done() == nil
}

func (n *Event) bytes() int64 {
	return int64(unsafe.Sizeof(*n)) + int64(len(n.Text)+len(n.Message.Head))
}

func (n *Event) appendTo(dst []byte) []byte {
	kind := byte(n.Kind)
	if n.tracked() {
		kind |= trackedBit
	}
	dst = wire.AppendBool(wire.AppendUvarint(n.Flow.AppendTo(append(dst, kind)), uint64(n.Step)), n.Replayed)
	dst = wire.AppendString(wire.AppendUvarint(wire.AppendString(dst, n.Text), uint64(n.Message.Delay)), n.Message.Kind)
	if n.tracked() {
		dst = append(wire.AppendBool(wire.AppendBool(dst, n.Keep), n.Running), byte(n.Outcome), byte(n.Loss))
		dst = wire.AppendUvarints(dst, uint64(n.Rank), n.Number, uint64(n.Message.Size))
	}
	return dst
}

func decodeRank(r *wire.Reader) Rank {
	rank := r.Uvarint()
	if rank > uint64(newestRank) {
		r.Fail()
	}
	return Rank(rank)
}

// smallestEvent is the least number of bytes of an encoded event.
const smallestEvent = 22

// decodeEvent reads an event for the queue to, without its message.
func decodeEvent(r *wire.Reader, to model.QueueID) Event {
	kind := r.Byte()
	n := Event{Kind: EventKind(kind &^ trackedBit), Flow: model.DecodeIDKey(r), Step: model.StepKey(r.Uvarint()), Replayed: r.Bool(),
		Text: r.String()}
	delay := r.Uvarint()
	n.Message.Kind = r.String()
	n.Message.Delay = time.Duration(delay)
	if kind&trackedBit != 0 {
		n.Keep = r.Bool()
		n.Running = r.Bool()
		n.Outcome = model.StepOutcome(r.Byte())
		n.Loss = model.LetterLoss(r.Byte())
		n.Rank = decodeRank(r)
		n.Number = r.Uvarint()
		n.Message.Size = model.DecodeUint32(r)
	}
	if !n.validFor(to) || n.tracked() != (kind&trackedBit != 0) || delay > uint64(model.MaxDelay) {
		r.Fail()
	}
	return n
}

func (n *Event) validFor(to model.QueueID) bool {
	// ParkingQueue has dead letters too.
	aboutLetters := n.Kind == EventProbe || n.Kind == EventDiscard || n.Kind == EventReplay || n.Kind == EventAudit
	validText := len(n.Text) <= model.MaxLargeValueBytes
	if n.Kind == EventRelease && n.Text != "" {
		validText = onlySignals(model.Journal(n.Text))
	}
	return n.Kind >= EventRelease && n.Kind <= EventRevived && (aboutLetters || n.Kind.ForGraph() == (to == model.ParkingID)) &&
		(n.Flow == model.IDKey{}) == (n.Kind == EventDiscard || n.Kind == EventRevived) && validText &&
		n.Outcome <= model.StepRunFinished && n.Loss <= model.LossUnreplayable
}
