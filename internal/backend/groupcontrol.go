package backend

import (
	"context"

	"github.com/boursemq/bourse/internal/model"
	"github.com/boursemq/bourse/internal/route"
)

// GroupController pauses single message groups, and sets their limits. Each call checks its arguments.
type GroupController interface {
	// ControlGroup is bourse.Broker.PauseGroup, ResumeGroup or SetGroupLimits.
	ControlGroup(ctx context.Context, queue string, c model.GroupChange) error
	// ConfiguredGroups is bourse.Broker.ConfiguredGroups.
	ConfiguredGroups(ctx context.Context, queue, after string, n int) ([]model.GroupStats, error)
}

// CheckGroupPage returns an *InvalidError for wrong arguments of ConfiguredGroups.
func CheckGroupPage(after string, n int) error {
	if err := route.ValidateKey("after", after); err != nil {
		return err
	}
	return CheckGroupCount(n)
}
