package protocol

import "github.com/boursemq/bourse/internal/model"

// FeatureGroupMaxMessages is among Hello.Features if the client knows Queue.GroupMaxMessages. Without it, a zero in a declaration does not
// mean that the limit is to be removed.
const FeatureGroupMaxMessages = "groupMaxMessages"

// The queries for the statistics of message groups.
var (
	LargestGroups = newCall[Largest, []model.GroupStats]("largestGroups")
	GroupStats    = newCall[Group, model.GroupStats]("groupStats")
)

// Largest is the argument of LargestGroups.
type Largest struct {
	Queue string
	N     int
}

// Group names a message group of a queue.
type Group struct{ Queue, Group string }
