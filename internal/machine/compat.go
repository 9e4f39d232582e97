package machine

import (
	"github.com/boursemq/bourse/internal/model"
	"github.com/boursemq/bourse/internal/topology"
)

// The modules replicate and otelbourse are versioned apart from this one, and their releases must keep compiling with it. This file keeps
// the names that they use and that have moved or changed since. Nothing else may use these names.

// Used by the released replicate and otelbourse.
type (
	Instant = model.Instant
	Item    = model.Item
	Message = model.Message
	QueueID = model.QueueID
)

// OwnLog is used by the released replicate.
var OwnLog = topology.OwnLog
