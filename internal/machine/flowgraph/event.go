package flowgraph

import (
	"time"
	"unsafe"

	"github.com/boursemq/bourse/internal/model"
	"github.com/boursemq/bourse/internal/wire"
)

// The graph and the queues of its steps communicate by events. The command that causes an event puts it into an outbox of its queue. In a
// single process the same command delivers it. In a cluster the outbox seals its first events as a batch, which the leader sends to the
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
)

// Event is what the graph and the queue of a step tell each other.
type Event struct {
	Flow     model.IDKey // its RunKey
	Step     model.StepKey
	Text     string      // the result, or why the step has ended
	Message  StepMessage // of EventRelease
	Kind     EventKind
	Replayed bool
}

func (n *Event) bytes() int64 {
	return int64(unsafe.Sizeof(*n)) + int64(len(n.Text)+len(n.Message.Head))
}

func (n *Event) appendTo(dst []byte) []byte {
	dst = wire.AppendBool(wire.AppendUvarint(n.Flow.AppendTo(append(dst, byte(n.Kind))), uint64(n.Step)), n.Replayed)
	return wire.AppendString(wire.AppendUvarint(wire.AppendString(dst, n.Text), uint64(n.Message.Delay)), n.Message.Kind)
}

// smallestEvent is the least number of bytes of an encoded notice.
const smallestEvent = 22

// decodeEvent reads an event for the queue to, without its message.
func decodeEvent(r *wire.Reader, to model.QueueID) Event {
	n := Event{Kind: EventKind(r.Byte()), Flow: model.DecodeIDKey(r), Step: model.StepKey(r.Uvarint()), Replayed: r.Bool(),
		Text: r.String()}
	delay := r.Uvarint()
	if n.Kind < EventRelease || n.Kind > EventReplayed || (n.Kind >= EventDone) != (to == model.ParkingID) || n.Flow == (model.IDKey{}) ||
		len(n.Text) > model.MaxResultBytes || delay > uint64(model.MaxDelay) {
		r.Fail()
	}
	n.Message.Kind = r.String()
	n.Message.Delay = time.Duration(delay)
	return n
}
