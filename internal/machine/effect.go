package machine

import (
	"github.com/boursemq/bourse/internal/logapi"
	"github.com/boursemq/bourse/internal/model"
)

// EffectKind says what an Effect asks the broker to do. Any effect may be repeated after a change of leader or a restart.
type EffectKind byte

const (
	EffectDeliver     EffectKind = iota + 1 // hand the message to the consumer
	EffectWithdraw                          // the consumer has lost the delivery; Ref is set if it missed its deadline
	EffectGone                              // the consumer's queue was deleted
	EffectForward                           // forward the dying message to its dead-letter queues
	EffectFree                              // the queue no longer refers to the message; Reason is set if it died and is dropped
	EffectWake                              // propose a tick no earlier than At, in place of the last wake; At 0: none
	EffectTopology                          // the topology has changed
	EffectScheduleDue                       // say what the schedule with the id Seq does at At; At 0: say when it first runs
	EffectActive                            // the consumer has become the single active one, with the epoch Seq
	EffectRetire                            // propose a CmdRetire for the queue to the metadata group
	// the deliveries from Tag on were requeued, and the prefetch was lowered by Seq
	EffectRecall
	EffectMembers    // the session of a node has begun or ended, or a node has confirmed its routing
	EffectPlaced     // queues may have entered or left the Raft group
	EffectAbort      // stop the handler of the delivery that was just withdrawn
	EffectHold       // the delivery just withdrawn blocks its message group until it is settled
	EffectEventBatch // send the batch of events for the queue with the id Seq, if there is one; Seq 0: see flowTaskEffect
	EffectFlowEnd    // the flow with the number Seq has ended; Tag is its model.FlowState
	EffectDeleted    // the queue named Note was deleted with Seq messages; Tag is the DeleteReason

	EffectFlowWarning // log the FlowWarning in Tag, about the flow with the id Note
	EffectFlowSync    // the flow with the number Seq is no longer FlowStatus.Syncing
	EffectOverdue     // answer with ConfirmMiss if the process that has the delivery is alive
	EffectDropped     // like an EffectFree with a Reason, for a message that the history keeps
	EffectRest        // propose Effect.Rest; it is only advice, in which replicas may differ
)

// ForConsumer reports whether an effect is meant for the broker that has the consumer.
func (k EffectKind) ForConsumer() bool {
	switch k {
	case EffectDeliver, EffectWithdraw, EffectGone, EffectActive, EffectRecall, EffectAbort, EffectHold, EffectOverdue:
		return true
	case EffectForward, EffectFree, EffectWake, EffectTopology, EffectScheduleDue, EffectRetire, EffectMembers, EffectPlaced,
		EffectEventBatch, EffectFlowEnd, EffectDeleted, EffectFlowWarning, EffectFlowSync, EffectDropped, EffectRest:
	}
	return false
}

func (k EffectKind) String() string {
	names := [...]string{"", "deliver", "withdraw", "gone", "forward", "free", "wake", "topology", "fire", "active", "retire", "recall",
		"members", "placed", "abort", "hold", "event batch", "flow ended", "deleted", "flow warning", "flow synced", "overdue", "dropped",
		"rest"}
	if int(k) < len(names) {
		return names[k]
	}
	return "unknown"
}

// Effect is one instruction to the broker. Which fields are set depends on Kind.
type Effect struct {
	Kind       EffectKind
	Reason     model.DeathReason
	Part       uint8 // which message of the command at Ref, from 1; 0 if it holds a single one
	Level      uint8 // deliver: the message's level; not in the answer to a Take
	CanWait    bool  // deliver: the consumer has a window, and the message may wait for a handler
	Crashes    uint8 // deliver: not 0 for a suspect, which the consumer must start before the program may see it; see Suspect
	NearLimit  bool  // deliver: the suspect has few attempts left
	Slot       model.SlotID
	Queue      model.QueueID
	Consumer   model.ConsumerID
	Tag        uint64
	Seq        uint64
	Ref        logapi.Ref
	Size       uint32
	Deliveries uint32
	Failures   uint32
	At         model.Instant // deliver: the deadline; forward: the time of death; wake: when to tick
	Arrived    model.Instant // deliver: when the message entered its queue; forward: not that, but when the death was due
	StaleAt    model.Instant // deliver: when its TTL ends, or 0, see Queue.staleAt; not in the answer to a Take
	Note       string
}

// FlowWarning is the Tag of an EffectFlowWarning.
type FlowWarning uint8

const (
	FlowAbandoned FlowWarning = iota // the flow is cancelled, because it was neither extended nor closed for FlowOpenTimeout
	FlowTrimmed
	FlowResultDropped
)
