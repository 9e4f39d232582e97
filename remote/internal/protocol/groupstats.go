package protocol

import "github.com/boursemq/bourse/internal/model"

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
