package protocol

import "github.com/boursemq/bourse/internal/backend"

// The calls of package flow.
var (
	AddSteps   = newCall[backend.FlowAddition, None]("addSteps")
	CancelFlow = newCall[backend.FlowQuery, None]("cancelFlow")
	Flow       = newCall[backend.FlowQuery, backend.FlowReport]("flow")
	WaitFlow   = newCall[backend.FlowQuery, backend.FlowReport]("waitFlow") // Flow with Wait; counts against MaxWatches
	ListFlows  = newCall[backend.FlowsQuery, backend.FlowsPage]("listFlows")
	RetryFlow  = newCall[backend.FlowQuery, None]("retryFlow")
	SkipStep   = newCall[backend.FlowStep, None]("skipStep")

	OfferSteps    = newCall[backend.StepOffer, backend.StepsTaken]("offerSteps")
	AwaitStepRoom = newCall[backend.StepWait, None]("awaitStepRoom") // counts against MaxWatches
)
