package protocol

import "github.com/boursemq/bourse/internal/model"

// The calls for message groups that are paused or have limits.
var (
	ControlGroup     = newCall[Controlling, None]("controlGroup")
	ConfiguredGroups = newCall[GroupPage, []model.GroupStats]("configuredGroups")
)

// Controlling is the argument of ControlGroup.
type Controlling struct {
	Queue  string
	Change model.GroupChange
}

// GroupPage is the argument of ConfiguredGroups.
type GroupPage struct {
	Queue, After string
	N            int
}
