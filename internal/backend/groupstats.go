package backend

import (
	"context"

	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/model"
	"github.com/boursemq/bourse/internal/route"
)

// GroupReader reads the statistics of message groups. Each call checks its arguments.
type GroupReader interface {
	// LargestGroups is bourse.Broker.LargestGroups.
	LargestGroups(ctx context.Context, queue string, n int) ([]model.GroupStats, error)
	// GroupStats is bourse.Broker.GroupStats.
	GroupStats(ctx context.Context, queue, group string) (model.GroupStats, error)
}

// How many message groups are listed.
const (
	MaxListedGroups = 1000 // bourse.MaxListedGroups
	GroupsOfQueue   = 10   // in the statistics of one queue
	GroupsOfEach    = 1    // for each queue in the statistics of all
)

// CheckGroupCount returns an *InvalidError if a call asks for no message group, or for too many.
func CheckGroupCount(n int) error {
	if n < 1 || n > MaxListedGroups {
		return engine.Invalid("n", "is %d, want 1 to %d", n, MaxListedGroups)
	}
	return nil
}

// CheckGroupID returns an *InvalidError if no message group can have that ID.
func CheckGroupID(group string) error {
	if group == "" || len(group) > route.MaxNameBytes {
		return engine.Invalid("group", "has %d bytes, want 1 to %d", len(group), route.MaxNameBytes)
	}
	return nil
}
