package logapi

import (
	"context"
	"io"
)

// Engine provides ordered, durable logs, one per replica. Each replica holds some of the broker's queues.
type Engine interface {
	// Open recovers the state of the replica numbered shard into m, and returns its log, ready for proposals. Recovery calls m.Restore
	// with the latest snapshot, if there is one, and then m.Apply with the commands after it. ctx bounds only the recovery. Opening a
	// replica twice is an error. A clustered engine may return before the replica has caught up; Lead(true) signals that it has.
	Open(ctx context.Context, shard uint64, m Machine) (Log, error)

	// Placement says how the broker distributes its queues over replicas.
	Placement() Placement

	// Base returns the local engine or the node that this engine is, or embeds. Through it a broker finds the methods that a wrapper hides.
	Base() Engine

	// Close closes every open log and releases the engine's resources. Further calls do nothing.
	Close() error
}

// Placement says how a broker's queues are distributed over the replicas of an Engine.
type Placement int

const (
	// OneShard puts all queues into replica 1. A publish to several queues is then a single log entry, and so is the move of a dead
	// letter.
	OneShard Placement = iota
	// ShardPerQueue puts all declarations into Raft group 1, the metadata group, and each queue into a group of its own. Queues share
	// groups once there are direct.ClusterNode.Groups of them.
	ShardPerQueue
)

// Log is the ordered log of one replica. Its methods may be called concurrently.
type Log interface {
	// Propose asks the log to order p, make it durable if p requires that, and apply it. If Propose returns nil, p.Done is called exactly
	// once. If it returns an error, nothing was proposed and Done is not called.
	//
	// Accepted proposals from one goroutine are applied in call order. Propose may block briefly for buffer space, but never for an
	// fsync. An engine may reject an oversized command with an *InvalidError.
	Propose(p Proposal) error

	// Read appends the command at ref to dst and verifies its checksum. size is the command's length, which saves a second read; pass 0
	// if it is unknown. Only a ref with references (see Bodies.Keep) may be read. For any other ref the error depends on the engine.
	Read(ref Ref, size int, dst []byte) ([]byte, error)

	// Close shuts the log down gracefully. By the time it returns, every proposal has been applied or rejected, and its Done called.
	Close() error
}

// Proposal is a command submitted to a Log.
//
// # Optional methods
//
// A proposal may have the following methods, which a Log finds by type assertions. One that is missing counts as false, or as no limit.
// Both engines use these:
//
//   - Patience() context.Context limits how long Propose waits for room in the log; nil is no limit. Without it, a caller cannot give up
//     while the disk does not respond. See storage.Impatient.
//   - Frees() bool reports that the command frees space, or must not be refused. A full disk refuses every other durable command. See
//     storage.Freer.
//   - Moves() bool reports that the command copies a message whose original is removed next. A disk that is low on space still takes it,
//     and a full one does not. See storage.Mover.
//   - Refused(cmd []byte) is called before Done if the Code of the answer is not 0, with the command, which is valid only during the call.
//     Only a direct.Log does not call it.
//
// The engine of a single process also uses these:
//
//   - Early() bool reports that the command need not keep in step with the fsyncs, so that it holds up no ack behind it. A durable command
//     is then applied before its fsync, and only its Done waits. It must have no effect that a user could rely on, other than through the
//     messages that it stores. The Done of any other command does not wait for the fsyncs of earlier commands.
//   - Wakes() bool reports that Done wakes a publisher. The engine yields to the publishers after it has woken many.
//   - Seal(data []byte) fills in the bytes that AppendTo has reserved, just before they are written. One command can so collect all that
//     happens during the previous write. See storage.Sealer.
//
// A cluster also uses these:
//
//   - CanWait() bool reports that nothing waits for the command. A Log may then hold it back for some milliseconds, to commit it together
//     with later ones. The order of commands must not change.
//   - Confirmed() bool reports that the publisher has its confirm, or gets it, without waiting for Done.
//   - Yields() bool reports that the publisher has waited for room itself, so that Propose need not; see direct.Log.AwaitRoom.
//   - Park() is called if a publish has to wait for the node of an exclusive queue, so that it holds up no other publishes.
//   - AppendHead(dst []byte) (head, body []byte) may be called in place of AppendTo, and saves a copy of a large body. The command is then
//     what it has appended, followed by body, which stays valid until Propose returns or Done is called.
type Proposal interface {
	// AppendTo appends the encoded command to dst. It is called once, inside Propose.
	AppendTo(dst []byte) []byte

	// Durable reports whether the command must be fsynced before it is applied. Other commands are written before they are applied, and
	// fsynced with the next durable one.
	Durable() bool

	// Done receives the state machine's answer, or an error. If the error matches ErrUnknownOutcome, the command may be in the log or may
	// still enter it. After any other error, such as ErrNotLeader, it is not in the log and never will be.
	//
	// Done runs after Apply, in log order, on the log's goroutine. It must not block or call Propose. The answer's Data is valid only
	// during the call.
	Done(a Answer, err error)
}

// Ref is the address that a Log assigned to a command. Zero means none. Refs are stored in snapshots, so a replicated log must assign a
// command the same Ref on every replica.
type Ref uint64

// Answer is the state machine's result for a command. It is the same on every replica.
type Answer struct {
	Code uint64
	Data []byte // not changed by the machine before the next Apply
}

// Entry is a command at its position in a log.
type Entry struct {
	Index  uint64 // position in the log; increases, possibly with gaps
	Ref    Ref    // where the log stores Cmd, for Bodies and Log.Read
	Cmd    []byte // the command; valid during Apply only
	Answer Answer // set by Apply
}

// Bodies keeps reference counts for the commands in a log. A command is referenced while it holds the body of a message that still
// exists. A Bodies is passed to Apply and Restore, and is valid only during that call.
type Bodies interface {
	// Keep adds n references to the command at ref.
	Keep(ref Ref, n int)
	// Free removes one reference. The log may discard an unreferenced command once the removal itself is durable.
	Free(ref Ref)
}

// Weighed is the Bodies of a log that uses more than a few bytes of memory per command. That memory counts
// against the broker's limit.
type Weighed interface {
	// Memory returns the bytes used for the whole log, or 0 if there are no references.
	Memory() int64
}

// Machine is the state machine to which a Log applies its commands. The log calls its methods one at a time, in log order. Only a
// snapshot's WriteTo may run concurrently with later calls.
type Machine interface {
	// Apply applies entries and sets their answers. It must be deterministic: the same state and entries give the same state and answers
	// on every replica and after every restart.
	Apply(bodies Bodies, entries []Entry)

	// Lead tells the machine whether to perform side effects. It is called with true once recovery is complete and this replica is the
	// leader, and with false when the replica loses leadership or the log fails. The single-process log leads until it fails. No method
	// is called after Log.Close.
	Lead(leading bool)

	// Snapshot captures the state as of the last Apply, and must be fast. The result is written later, concurrently with further calls of
	// Apply.
	Snapshot() (io.WriterTo, error)

	// Restore replaces the state with a snapshot, and calls bodies.Keep for every reference in it.
	Restore(bodies Bodies, r io.Reader) error
}
