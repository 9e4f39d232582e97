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

// OwnLog is topology.OwnLog.
func OwnLog(id model.QueueID) uint64 { return topology.OwnLog(id) }

// Used by the tests of replicate.
type (
	CommandKind    = model.CommandKind
	Receipt        = model.Receipt
	TopologyLimits = topology.Limits
)

// Used by the tests of replicate.
const (
	CmdChange       = model.CmdChange
	CmdFire         = model.CmdScheduleRun
	CmdForwarded    = model.CmdForwarded
	CmdReconcile    = model.CmdReconcile
	CmdRemoveSealed = model.CmdRemoveSealed
	CmdRules        = model.CmdRules
	CmdUnseal       = model.CmdUnseal
	NoticeBegin     = DraftBegin
	NoticePiece     = DraftChunk
	NoticeStep      = DraftStep
	ParkingID       = model.ParkingID
)

// NewTopology is topology.New.
func NewTopology(limits topology.Limits) *topology.Topology { return topology.New(limits) }

// NoticeOf is DraftEventOf.
func NoticeOf(cmd []byte) (DraftEvent, bool) { return DraftEventOf(cmd) }
