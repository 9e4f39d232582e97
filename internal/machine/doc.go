// Package machine is the state of one shard: its queues and the messages in them, consumers and what they hold,
// schedules, and what is declared. Machine.Apply takes the next command of the shard's log. It returns an answer for
// the caller, and effects, which are orders to the outside: deliver this message to that consumer, forward this dead
// one, wake me at that time, free this body.
//
// The package reads no clock, does no I/O, starts no goroutine, draws no random number and never lets the order of a Go
// map show. So equal logs give an equal state on every replica and after every restart, and a test can drive a machine
// alone.
//
// # Where to change what
//
// queue.go, acknack.go and dyingstate.go have the life of a message in a queue. What belongs to one feature is in a file of
// its name, such as messagettl.go or ratelimit.go: its settings, their checks, encoding and defaults, and what it does.
// DESIGN.md has a line for each file. A new field of a queue also needs a line in queuesettings.go (checks, encoding),
// in redeclare.go, in queueupdate.go (may it change?) and in Queue and its conversion in queue.go of the root.
//
// A new command gets a new number in command.go; no number is ever reused, since logs hold them. Machines of earlier
// releases panic at a command that they do not know (NewerCommand), which the broker reports as a directory of a newer
// version. New state needs snapshot.go, and a check in invariants.go.
//
// # Messages in memory
//
// A queue knows a message as an Entry of 40 bytes; body, headers and names stay in the log, at Entry.Ref. What only
// some messages have, such as a TTL or a group, is kept apart (optionalattributes.go). Where more than a thousand wait at a
// priority level, entries are packed in blocks, at some 8 bytes each, until it is nearly their turn (packedbacklog.go). The
// blocks hold the chain of differences that a snapshot has too, and a chain does not show where a block begins. So
// replicas whose blocks differ, since one was restored from a snapshot, still write equal bytes.
//
// A message has a sequence number, which orders it, and a number, which names it. They differ only after
// Backoff.AtTail: the message gets a new sequence number, which puts it behind all others wherever they are compared,
// and keeps its number. Browse and remembered ids find it by that.
//
// An unacked message has a slot in the ledger, which the consumer sends back with its verdict, so that settling needs
// no search. Slots, and the order in which free ones are used, are part of the snapshot.
//
// The id of a message is in its record in the log only. So finding a message by id reads the whole queue, unless that
// has an index (status.go). A caller that has seen a message names it by queue and number, with the place where it was
// seen, and the machine looks there first (browsecursor.go).
//
// A page of Browse goes on behind such a place. A view of the queue in its stead would share every block,
// and make each later change of a message copy one. A place stays good when its message is gone, since all orders that
// are walked are total.
//
// # Time
//
// Time comes in with commands. The machine counts elapsed time, and commands tell it how far the computer's clock is
// from that (clockcorrection.go). When the clock is corrected, messages and schedules that wait for a time of day move, and
// durations go on. Times in snapshots of format 1 count as durations.
//
// The timer of a queue may be too early and never too late, since it is not moved by each ack. A tick that finds
// nothing due costs at most one log entry per ack deadline.
//
// A schedule is declared here, and the machine knows no calendar. When a schedule is due it asks the outside, by an
// effect, what to do at that time. The answer is a command with the message, its queues and the next time. It does
// nothing if that time is not due any more. So time zones and cron expressions concern only the broker that answers,
// and a schedule fires once for each time, whichever broker answers and however often. Updating a schedule gives it a
// new id and keeps its state: an answer that is on its way was found by the old times, so it must not fit any more.
//
// # Limits
//
// The limits of this package are constants, and those of the broker's Options travel in the declare command. A replay
// must come to the same answer, whatever options the broker was opened with.
//
// Dead messages that wait to be forwarded count against the length limit of their queue, except where the limit evicts:
// there an eviction would make no room.
//
// A publish that has to wait for room (Overflow Block) is answered with a turn. While turns are out, all later
// publishes to that queue wait too, or one that was in the log already would overtake. Turns of publishers that gave
// up, or were lost in a crash, are not taken back: the next publish waits, is let in at once, and ends them.
//
// The token bucket of a rate limit is one time, at which it is full again, with a fraction of a nanosecond. A delivery
// moves it on and time alone changes nothing, so no rounding adds up.
//
// Memory is weighed by what a command changes, from sums that the queues have anyway (memoryaccounting.go). It is what messages
// and ids take of the heap, within 15 percent.
//
// # Ids that a queue remembers
//
// An id of Dedup or Inbox counts until its time has come. A later command removes it or, at the latest, a tick a
// sixteenth of the window later. A tick for each id would double the log.
//
// In a transaction that acks a message and publishes it again, that part is marked, with the queues where it comes
// back. There its id is no duplicate.
//
// # Consumers
//
// The epoch of a single active consumer is a fencing token, so one that was seen outside must not come again after a
// power cut. For these queues the broker has attach and detach synced before they are applied; for others it does not.
//
// The machine does not know which deliveries a consumer has taken from its buffer. The broker does, and sends a recall
// when some wait there for too long. The consumer then gets about half as much, until it has taken everything.
// Otherwise a deep backlog with a short deadline would fill the log with messages that go to and fro. One command
// carries both the recall and the tick, and applies the recall first. So if the process was stopped for longer than a
// deadline, deliveries that were never taken go back without a failure.
//
// # Repair
//
// Salvager applies a log with gaps. Behind a gap it lends nothing, and ignores verdicts on deliveries that were made
// after it: a message that comes twice is better than one that is missing. A publish with a wrong checksum is applied
// if its queues, times and flags make sense, so that later acks mean what they meant.
package machine
