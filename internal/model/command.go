package model

import "github.com/boursemq/bourse/internal/wire"

// CommandKind is the first byte of a command, which is one entry of a log:
//
//	kind     1 byte
//	at       8 bytes   the proposer's clock, nanoseconds
//	...      by kind, see the append functions
//
// Kinds and layouts are part of the data format: they are never changed or used again, only added to.
type CommandKind byte

const (
	CmdEnqueue        CommandKind = 1  // a message to one or more queues
	CmdAttach         CommandKind = 2  // a consumer comes
	CmdDetach         CommandKind = 3  // and goes
	CmdSettle         CommandKind = 4  // a verdict on one delivery
	CmdAckUpTo        CommandKind = 5  // acks of all deliveries up to a tag
	CmdTake           CommandKind = 6  // one message for a consumer without prefetch
	CmdTick           CommandKind = 7  // time passes
	CmdOpen           CommandKind = 8  // a broker begins to lead this log
	CmdDeclare        CommandKind = 9  // declarations to make
	CmdRemove         CommandKind = 10 // declarations to undo
	CmdMove           CommandKind = 11 // a dying message into its dead-letter queues
	CmdForwarded      CommandKind = 12 // a dying message is in other logs
	CmdPurge          CommandKind = 13 // remove what is ready or delayed
	CmdChange         CommandKind = 14 // cancel, promote, edit or replay one message, or change its priority
	CmdUpdate         CommandKind = 15 // change a queue or a schedule
	CmdQueueUpdate    CommandKind = 16 // bring that change into the queue's own log
	CmdTransaction    CommandKind = 17 // several messages, and perhaps the ack of a delivery
	CmdScheduleRun    CommandKind = 18 // what a schedule that is due does
	CmdPause          CommandKind = 19 // stop or start the deliveries of a queue
	CmdBlockedEnqueue CommandKind = 20 // a message that was told to wait for room, to one queue
	CmdRetire         CommandKind = 21 // a queue that is ending in its own log leaves the metadata group
	CmdAcks           CommandKind = 22 // acks of some deliveries of one consumer
	CmdRecall         CommandKind = 23 // time passes, and deliveries that consumers have not taken go back
	CmdLead           CommandKind = 24 // a broker begins to lead this log, to which all nodes propose
	CmdMember         CommandKind = 25 // a node joins, stays or leaves
	CmdDropSession    CommandKind = 26 // the consumers of a node go
	CmdPrepare        CommandKind = 27 // all replicas do a step of the work for a long command that is to come
	CmdPlace          CommandKind = 28 // queues come into their Raft group, or leave it
	CmdTransfer       CommandKind = 29 // a message of another Raft group, to be taken once
	CmdForget         CommandKind = 30 // receipts of such messages are not needed any more
	CmdPace           CommandKind = 31 // from now on long work goes in steps
	CmdReconcile      CommandKind = 32 // declarations that the topology is to match
	CmdRules          CommandKind = 33 // from now on the machine follows other rules

	CmdSeal         CommandKind = 34 // queues keep meeting the conditions of a deletion
	CmdRemoveSealed CommandKind = 35 // that deletion, in the metadata group
	CmdUnseal       CommandKind = 36 // it is given up

	CmdFlowAdd    CommandKind = 37 // steps of a flow, with their messages
	CmdFlow       CommandKind = 38 // a flow is cancelled, a queue of steps is gone, or a parcel has arrived
	CmdEventBatch CommandKind = 39 // released steps, or what became of steps, from another Raft group, to be taken once

	CmdProgress CommandKind = 40 // a consumer saves the progress of a delivery
	CmdCancel   CommandKind = 41 // a consumer gets no more messages, and keeps those that it holds
)

// HoldsMessage reports whether a command may hold a message. The log must keep such a command for as long as a queue refers to it.
func (k CommandKind) HoldsMessage() bool {
	// The others hold none.
	//exhaustive:ignore
	switch k {
	case CmdEnqueue, CmdMove, CmdBlockedEnqueue, CmdChange, CmdTransaction, CmdScheduleRun, CmdTransfer, CmdFlowAdd, CmdEventBatch:
		return true
	}
	return false
}

// ChangesTopology reports whether a command changes the topology.
func (k CommandKind) ChangesTopology() bool {
	return k == CmdDeclare || k == CmdRemove || k == CmdUpdate || k == CmdReconcile
}

// HasParts reports whether a command holds several messages, which PartOf finds.
func (k CommandKind) HasParts() bool {
	return k == CmdTransaction || k == CmdFlowAdd || k == CmdEventBatch
}

// CommandHeader is the length of what is the same in all commands: kind and time.
const CommandHeader = 1 + 8

// AppendHeader appends the kind and time of a command.
func AppendHeader(dst []byte, kind CommandKind, at Instant) []byte {
	return wire.AppendUint64(append(dst, byte(kind)), uint64(at))
}

func AppendParts(dst []byte, parts [][]byte) []byte {
	dst = wire.AppendUvarint(dst, uint64(len(parts)))
	for _, p := range parts {
		dst = wire.AppendBytes(dst, p)
	}
	return dst
}

// PartOf returns message number n, from 1, of a command that has parts. It is encoded as an enqueue without header.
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

// AppendMove appends the beginning of a command that moves a dying message: source queue, and seq of the message. Targets and message
// follow, as in an enqueue. So one log entry takes the message out of its source and puts it into its targets.
func AppendMove(dst []byte, at Instant, source QueueID, seq uint64) []byte {
	dst = AppendHeader(dst, CmdMove, at)
	dst = wire.AppendUvarint(dst, uint64(source))
	return wire.AppendUvarint(dst, seq)
}
