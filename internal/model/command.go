package model

import "github.com/boursemq/bourse/internal/wire"

// CommandKind is the first byte of a command, which is one entry of a log:
//
//	kind     1 byte
//	at       8 bytes   the proposer's clock, nanoseconds
//	...      by kind, see the append functions
//
// Kinds and layouts are part of the data format. New ones may be added, but none is ever changed or reused. Each kind has a
// row in commandtable.go.
type CommandKind byte

const (
	CmdEnqueue        CommandKind = 1  // publish a message to one or more queues
	CmdAttach         CommandKind = 2  // add a consumer
	CmdDetach         CommandKind = 3  // remove a consumer
	CmdSettle         CommandKind = 4  // ack, nack, reject, release or extend one delivery
	CmdAckUpTo        CommandKind = 5  // ack all deliveries up to a tag
	CmdTake           CommandKind = 6  // deliver one message to a consumer without prefetch, for Get
	CmdTick           CommandKind = 7  // advance the time, and fire the timers that are due
	CmdOpen           CommandKind = 8  // a broker begins to lead this log
	CmdDeclare        CommandKind = 9  // declare exchanges, queues, bindings and schedules
	CmdRemove         CommandKind = 10 // remove declarations
	CmdMove           CommandKind = 11 // move a dying message to its dead-letter queues
	CmdForwarded      CommandKind = 12 // drop a dying message that its dead-letter queues in other logs have stored
	CmdPurge          CommandKind = 13 // remove the ready and delayed messages of a queue
	CmdChange         CommandKind = 14 // cancel, promote, reschedule, edit or replay one message, or change its priority
	CmdUpdate         CommandKind = 15 // update a queue or a schedule
	CmdQueueUpdate    CommandKind = 16 // apply an update in the queue's own log
	CmdTransaction    CommandKind = 17 // publish several messages, and optionally ack a delivery
	CmdScheduleRun    CommandKind = 18 // run or skip a schedule that is due
	CmdPause          CommandKind = 19 // stop or start the deliveries of a queue
	CmdBlockedEnqueue CommandKind = 20 // retry a publish that was blocked by a full queue
	CmdRetire         CommandKind = 21 // remove from the metadata group a queue that has expired or lost its consumers
	CmdAcks           CommandKind = 22 // ack a list of deliveries of one consumer
	CmdRecall         CommandKind = 23 // requeue deliveries that consumers have not read, and tick
	CmdLead           CommandKind = 24 // a broker begins to lead this log, to which all nodes propose
	CmdMember         CommandKind = 25 // a node joins, renews its lease, or leaves
	CmdDropSession    CommandKind = 26 // remove the consumers of a node
	CmdPrepare        CommandKind = 27 // do one step of the preparation for a long command, on all replicas
	CmdPlace          CommandKind = 28 // add queues to their Raft group, or remove them
	CmdTransfer       CommandKind = 29 // store a message from another Raft group, exactly once
	CmdForget         CommandKind = 30 // drop the receipts of such messages
	CmdPace           CommandKind = 31 // from now on, do long work in steps
	CmdReconcile      CommandKind = 32 // make the topology match a list of declarations
	CmdRules          CommandKind = 33 // switch to another version of the rules

	CmdSeal         CommandKind = 34 // seal queues, so that they keep meeting the conditions of a deletion
	CmdRemoveSealed CommandKind = 35 // delete sealed queues in the metadata group
	CmdUnseal       CommandKind = 36 // abandon that deletion

	CmdFlowAdd    CommandKind = 37 // add steps to a flow, with their messages
	CmdFlow       CommandKind = 38 // cancel a flow, report a deleted queue to the flows, or confirm a batch of events
	CmdEventBatch CommandKind = 39 // apply events of flows from another Raft group, exactly once

	CmdProgress CommandKind = 40 // save the progress of a delivery
	CmdCancel   CommandKind = 41 // stop delivering to a consumer, which keeps its unacked messages

	CmdLookahead CommandKind = 42 // set the prefetch of a consumer, and the window in which it takes messages that may wait

	CmdRecord       CommandKind = 43 // write to the journal of a delivery, and perhaps suspend the job
	CmdSignal       CommandKind = 44 // give a signal to a job
	CmdDurableQueue CommandKind = 45 // tell a queue that it has durable jobs

	CmdFlowRecovery CommandKind = 46 // retry a flow, skip a step, or report on what those and OnFailure need
	CmdLocalEvents  CommandKind = 47 // apply events of flows between a single process and one of its transient queues

	CmdAttachLeased CommandKind = 49 // add a consumer that outlives its server
	CmdClaim        CommandKind = 50 // move such a consumer to another server
	CmdLeave        CommandKind = 51 // keep such a consumer for its lease, since its server stops

	CmdRevive CommandKind = 56 // begin a log that continues from one replica, and may have lost its end

	CmdControlGroup CommandKind = 57 // pause or resume one message group, or set its limits

	CmdSuspect CommandKind = 58 // start or postpone the delivery of a message that is suspected of crashes

	CmdContinue CommandKind = 59 // give the job of a delivery a new body and a new journal, and make it ready

	CmdControlSchedule CommandKind = 60 // pause or resume a schedule, or record a run that a caller has started

	CmdHistory CommandKind = 61 // name a worker, or trim or erase the history of a queue

	CmdDeadlines CommandKind = 62 // a tick of the leader, at which the deliveries of nodes miss their deadlines

	CmdSkipNumbers CommandKind = 63 // skip the numbers that the original of a restored log may have issued

	CmdCutOff CommandKind = 64 // one step in the removal of consumers whose node cannot reach their Raft group

	CmdRest CommandKind = 65 // put a job of an unknown kind to rest, or wake such jobs

	CmdNextTransfer CommandKind = 66 // a CmdTransfer that must not overtake another
	CmdNextMove     CommandKind = 67 // a CmdMove that must not overtake another
)

// CommandHeader is the length of the kind and the time, with which every command begins.
const CommandHeader = 1 + 8

// AppendHeader appends the kind and time of a command.
func AppendHeader(dst []byte, kind CommandKind, at Instant) []byte {
	return wire.AppendUint64(append(dst, byte(kind)), uint64(at))
}

// AppendParts appends the messages of a command that has parts: their count, and each with its length.
func AppendParts(dst []byte, parts [][]byte) []byte {
	dst = wire.AppendUvarint(dst, uint64(len(parts)))
	for _, p := range parts {
		dst = wire.AppendBytes(dst, p)
	}
	return dst
}

// PartOf returns message number n, counted from 1, of a command that has parts. It is encoded like a CmdEnqueue without the header.
func PartOf(cmd []byte, n uint8) ([]byte, error) {
	r := wire.NewReader(cmd)
	kind := CommandKind(r.Byte())
	r.Uint64()
	var count int
	if kind == CmdTransaction {
		_, count = decodeTransactionHead(&r)
	} else {
		r.Bytes()
		count = r.Count(1)
	}
	if !kind.HasParts() || n == 0 || int(n) > count {
		r.Fail()
	}
	for range n - 1 {
		r.Bytes()
	}
	return r.Bytes(), r.Err()
}

// MaxParts is the highest number of messages in a transaction: Entry.Part has one byte.
const MaxParts = 1<<8 - 1

// AppendMove appends the start of a command that moves a dying message: its queue and its seq. The targets and the message follow, as in a
// CmdEnqueue. One log entry thus removes the message from its source and adds it to its targets.
func AppendMove(dst []byte, at Instant, source QueueID, seq uint64) []byte {
	dst = AppendHeader(dst, CmdMove, at)
	dst = wire.AppendUvarint(dst, uint64(source))
	return wire.AppendUvarint(dst, seq)
}

// AppendNextMove is AppendMove for a dead letter that must not overtake another: its queue and seq, and those of the other. Its first
// target refuses it while the other is dying and has no copy there. It needs machine.RulesSafeDefaults.
func AppendNextMove(dst []byte, at Instant, letter, previous TransferID) []byte {
	dst = AppendHeader(dst, CmdNextMove, at)
	dst = wire.AppendUvarint(wire.AppendUvarint(dst, letter.From), letter.Which)
	return wire.AppendUvarint(wire.AppendUvarint(dst, previous.From), previous.Which)
}

// DecodeMove reads what a CmdMove or a CmdNextMove has before its targets. Only the latter has previous.
func (k CommandKind) DecodeMove(r *wire.Reader) (source QueueID, seq uint64, previous TransferID) {
	source = QueueID(r.Uvarint())
	seq = r.Uvarint()
	if k == CmdNextMove {
		previous = DeadLetterTransfer(QueueID(r.Uvarint()), r.Uvarint())
	}
	return source, seq, previous
}
