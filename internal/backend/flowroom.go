package backend

import (
	"context"

	"github.com/boursemq/bourse/internal/model"
)

// StepBackpressure lets the submitter of a flow wait for room in queues with model.Block. The wait is a call of its own, so that it holds
// no messages, and no budget that other callers need.
type StepBackpressure interface {
	// OfferSteps is AddSteps for the first steps that fit into their queues. It takes all or none of the steps of a flow with a Digest. It
	// does not wait for room, and may be repeated.
	OfferSteps(ctx context.Context, o StepOffer) (StepsTaken, error)
	// AwaitStepRoom returns when the queue had room for a moment, or the flow has ended. Meanwhile it keeps the flow open.
	AwaitStepRoom(ctx context.Context, w StepWait) error
}

// StepOffer is the argument of OfferSteps.
type StepOffer struct {
	Addition FlowAddition
	// Awaited is the queue for which AwaitStepRoom has just returned. It takes one step even if it is full again, or blocked publishers,
	// which are closer to the queue, could take all room for ever.
	Awaited model.QueueID
}

// StepsTaken is the result of OfferSteps.
type StepsTaken struct {
	Count int       // how many steps of the offer, from its start, the flow now has
	Full  *StepWait // what the next step has to wait for; nil if all steps were taken
}

// StepWait names a flow, and the full queue that its submitter waits for.
type StepWait struct {
	Flow    string
	Queue   string        // the declared name
	QueueID model.QueueID // the queue, or one of its shards
}
