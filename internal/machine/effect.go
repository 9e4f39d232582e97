package machine

import (
	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/model"
)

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

// FlowWarning is the Tag of an EffectFlowWarning.
type FlowWarning uint8

const (
	FlowAbandoned FlowWarning = iota // it is cancelled, since it was neither extended nor closed for FlowOpenTimeout
	FlowTrimmed
)
