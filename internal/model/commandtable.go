package model

import "github.com/boursemq/bourse/internal/wire"

// commandTraits is what code outside Machine.Apply must know about a kind of command.
type commandTraits struct {
	repair   RepairPolicy // compulsory
	messages messageCount
	topology bool // it changes the declarations
	adds     bool // it may be a command that only adds messages, see Machine.OnlyAdds
}

type messageCount byte

const (
	noMessage messageCount = iota
	oneMessage
	manyMessages // PartOf finds them
)

// RepairPolicy says what Repair does with a command that follows a gap in the log.
type RepairPolicy byte

const (
	// RepairApplies is for a command that is harmless, or that does nothing unless it finds exactly what it names.
	RepairApplies RepairPolicy = iota + 1
	// RepairSkips is for a command that would cause deliveries, or might remove other messages than it once did.
	RepairSkips
	// RepairRenews is RepairApplies for a command that deletes expired queues. It restarts their lifetimes first.
	RepairRenews
	// RepairChecksQueue is RepairApplies for a command that begins with the id of a queue. It skips the command if that id is uncertain.
	RepairChecksQueue
	// RepairEnqueues enqueues the messages of the command, whatever has become of them originally.
	RepairEnqueues
	// RepairInspects is for a command that has a case of its own in machine.Salvager.
	RepairInspects
	// RepairNever is for a command that the log of a single process never has.
	RepairNever
)

// commands has a row for each kind.
var commands = [1 << 8]commandTraits{
	CmdEnqueue:        {repair: RepairEnqueues, messages: oneMessage, adds: true},
	CmdAttach:         {repair: RepairSkips},
	CmdDetach:         {repair: RepairInspects},
	CmdSettle:         {repair: RepairApplies},
	CmdAckUpTo:        {repair: RepairSkips},
	CmdTake:           {repair: RepairSkips},
	CmdTick:           {repair: RepairRenews},
	CmdOpen:           {repair: RepairRenews},
	CmdDeclare:        {repair: RepairRenews, topology: true},
	CmdRemove:         {repair: RepairInspects, topology: true},
	CmdMove:           {repair: RepairEnqueues, messages: oneMessage},
	CmdForwarded:      {repair: RepairSkips},
	CmdPurge:          {repair: RepairSkips},
	CmdChange:         {repair: RepairEnqueues, messages: oneMessage},
	CmdUpdate:         {repair: RepairRenews, topology: true},
	CmdQueueUpdate:    {repair: RepairSkips},
	CmdTransaction:    {repair: RepairEnqueues, messages: manyMessages, adds: true},
	CmdScheduleRun:    {repair: RepairEnqueues, messages: oneMessage},
	CmdPause:          {repair: RepairChecksQueue},
	CmdBlockedEnqueue: {repair: RepairEnqueues, messages: oneMessage, adds: true},
	CmdRetire:         {repair: RepairSkips, topology: true},
	CmdAcks:           {repair: RepairApplies},
	CmdRecall:         {repair: RepairInspects},
	CmdLead:           {repair: RepairNever},
	CmdMember:         {repair: RepairNever},
	CmdDropSession:    {repair: RepairNever},
	CmdPrepare:        {repair: RepairNever},
	CmdPlace:          {repair: RepairNever},
	CmdTransfer:       {repair: RepairEnqueues, messages: oneMessage},
	CmdForget:         {repair: RepairNever},
	CmdPace:           {repair: RepairSkips},
	CmdReconcile:      {repair: RepairRenews, topology: true},
	CmdRules:          {repair: RepairApplies},
	CmdSeal:           {repair: RepairNever},
	CmdRemoveSealed:   {repair: RepairSkips, topology: true},
	CmdUnseal:         {repair: RepairApplies},
	CmdFlowAdd:        {repair: RepairEnqueues, messages: manyMessages, adds: true},
	CmdFlow:           {repair: RepairApplies, adds: true},
	CmdEventBatch:     {repair: RepairNever, messages: manyMessages},
	CmdProgress:       {repair: RepairApplies},
	CmdCancel:         {repair: RepairSkips},
	CmdLookahead:      {repair: RepairSkips},
	CmdRecord:         {repair: RepairInspects},
	CmdSignal:         {repair: RepairApplies},
	CmdDurableQueue:   {repair: RepairApplies},
	CmdFlowRecovery:   {repair: RepairApplies},
	CmdLocalEvents:    {repair: RepairApplies},
	CmdAttachLeased:   {repair: RepairSkips},
	CmdClaim:          {repair: RepairSkips},
	CmdLeave:          {repair: RepairSkips},
	CmdRevive:         {repair: RepairNever},
	CmdControlGroup:   {repair: RepairChecksQueue},
	CmdSuspect:        {repair: RepairApplies},
	CmdContinue:       {repair: RepairEnqueues, messages: oneMessage},

	CmdControlSchedule: {repair: RepairApplies},
	CmdHistory:         {repair: RepairChecksQueue},
	CmdDeadlines:       {repair: RepairNever},
	CmdSkipNumbers:     {repair: RepairSkips},
	CmdCutOff:          {repair: RepairNever},
	CmdRest:            {repair: RepairSkips},
	CmdNextTransfer:    {repair: RepairEnqueues, messages: oneMessage},
	CmdNextMove:        {repair: RepairEnqueues, messages: oneMessage},
}

// HoldsMessage reports whether a command may hold a message. The log must keep such a command for as long as a queue refers to it.
func (k CommandKind) HoldsMessage() bool { return commands[k].messages != noMessage }

// HasParts reports whether a command holds several messages, which PartOf finds.
func (k CommandKind) HasParts() bool { return commands[k].messages == manyMessages }

// ChangesTopology reports whether a command changes the declarations.
func (k CommandKind) ChangesTopology() bool { return commands[k].topology }

// MayOnlyAdd reports whether Machine.OnlyAdds can be true for a command.
func (k CommandKind) MayOnlyAdd() bool { return commands[k].adds }

// Repair returns what Repair does with a command that follows a gap. It is 0 for an unknown kind.
func (k CommandKind) Repair() RepairPolicy { return commands[k].repair }

// SkipToTargets moves r from the end of the header to the targets of the command's single message. r fails if there is no such message.
func (k CommandKind) SkipToTargets(r *wire.Reader) {
	// This is no column of the table, because a call through a function value would move r to the heap for each delivery.
	//exhaustive:ignore
	switch k {
	case CmdEnqueue:
	case CmdMove, CmdNextMove:
		k.DecodeMove(r)
	case CmdChange:
		if c := DecodeChange(r); !c.What.HasMessage() {
			r.Fail()
		}
	case CmdScheduleRun:
		if DecodeScheduleRun(r).Outcome != OutcomeHere {
			r.Fail()
		}
	case CmdBlockedEnqueue:
		r.Uvarint()
		r.Byte()
	case CmdTransfer, CmdNextTransfer:
		k.DecodeTransfer(r)
	case CmdContinue:
		DecodeContinue(r)
	default:
		r.Fail()
	}
}
