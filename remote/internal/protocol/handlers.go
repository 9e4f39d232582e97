package protocol

import "github.com/boursemq/bourse/internal/model"

// FeatureHandlers is among Welcome.Features if the server reads the following frames.
const FeatureHandlers = "handlers"

// These are FramePublish and FrameCall for the request of a handler, see backend.ForHandler.
const (
	FrameHandlerPublish = 20
	FrameHandlerCall    = 21
)

// Lane is a set of publishes that keep their order while they are blocked, and hold up no others. Handlers have lanes of their own, since
// the other publishes may be waiting for them.
type Lane struct {
	Destination
	ByHandler bool
}

// LaneOf returns the lane of m.
func LaneOf(m *model.Message, byHandler bool) Lane {
	return Lane{Destination: DestinationOf(m), ByHandler: byHandler}
}
