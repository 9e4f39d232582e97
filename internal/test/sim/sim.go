// Package sim simulates a broker around its deterministic part. It plays the publishers, consumers that ack, fail, stall and vanish, the
// forwarder of dead letters, the timer, the log and the snapshots. The process may crash at any command. Everything follows from one seed,
// on a virtual clock and in one goroutine, so equal seeds give equal runs.
//
// The part under test is a System, and the package uses only that interface. An observer checks the invariants from outside. It sees what
// publishers and consumers see: commands with their answers, effects, and the counters that Stats shows. A failure names the invariant by
// its number. I1, I3 and I19 have no check of their own, because they follow from the others: a message that is lost, or present without a
// cause, breaks I5, I16, I17 or I21.
//
//	I1   an accepted message stays in the queue until it has an outcome, and each outcome is counted
//	I2   a delivery carries the bytes of a message that was published to that queue
//	I3   a refused message is not stored, and changes nothing
//	I4   a message is redelivered only for a cause, with its failures and deliveries counted
//	I5   a message that was acked, purged or moved, or that expired, does not come back
//	I6   a message is with one consumer at a time; a late ack or nack is stale and harmless
//	I7   deliveries rise by one, and failures stay within the retry limit
//	I8   within a priority level, messages are delivered in the order in which they arrived
//	I9   no message is delivered while one of a higher level is ready
//	I10  a dead letter is moved once, intact, to where its queue sends it; one that would go in a cycle is parked
//	I11  no consumer is sent more than its prefetch; the one with the fewest unacked messages is next
//	I12  nothing happens before it is due, and the timer is set for whatever is due next
//	I13  one answer for each command, of the right kind; tags go up by one
//	I14  of two publishes with the same id within the window, a queue takes only the first (reported as I22)
//	I16  messages, references to bodies and counters add up after each command
//	I17  a snapshot and the rest of the log give the same state as the whole log
//	I19  a restart finds a prefix of the log, with everything that was confirmed
//	I21  while a message is ready, no consumer has room; without faults all queues run empty
//	I22  a message for several queues is in all of them or in none
//	I23  a deleted queue has no more effects, and a new one starts empty
//	I24  a delivery has the progress that was last saved by a delivery that was not over, also after a death and a replay
//	I25  a queue has no more unacked messages than its concurrency
//	I26  a queue with a single active consumer delivers only to that one; its epochs rise, even across crashes and deletions
//	I27  beyond its prefetch a consumer gets messages up to its window, after all free handlers, and none on its last attempt
//	I28  a journal keeps each entry and the first value of each signal, also after a death and a replay; a wait ends once
//	I29  Promote ends a sleep, and no wait
//	I30  a paused message group gets no delivery, and one with limits stays within them; neither holds up another message (see I21)
package sim

import (
	"encoding/binary"
	"fmt"
	"time"
)

// System is the deterministic part of a broker. It is driven by one goroutine.
type System interface {
	// Reset returns the system to its initial state, without a history.
	Reset()
	// Encode appends a command in the format of the log.
	Encode(dst []byte, c *Command) []byte
	// Resend is Encode for a Replay. The message comes from read, an encoded command.
	Resend(dst []byte, c *Command, read []byte) []byte
	// Bury appends the command that moves a dead letter to its target queues, and returns their ids. order is the effect that requests the
	// move. dead is the command that holds the message.
	DeadLetter(dst []byte, at int64, order *Effect, dead []byte) (cmd []byte, targets []uint64)
	// Body returns the body of the message in a command.
	Body(cmd []byte) []byte
	// Apply applies the command at ref in the log, and fills out.
	Apply(ref uint64, cmd []byte, out *Outcome)
	// Lead fills out with the effects that must be carried out again after a start.
	Lead(out *Outcome)
	// Snapshot appends the state. Equal states give equal bytes.
	Snapshot(dst []byte) []byte
	// Restore loads the state from a snapshot, and calls keep for every reference in it.
	Restore(snapshot []byte, keep func(ref uint64)) error
	// QueueID returns the id of the queue with that name, or 0.
	QueueID(name string) uint64
	// Counts returns the public counters of a queue, or false if it does not exist.
	Counts(queue uint64) (Counts, bool)
	// Check walks through the data structures and panics if they are inconsistent.
	Check()
}

// Command is one entry of the log. Kind decides which fields are used.
type Command struct {
	Kind       Kind
	At         int64 // the proposer's clock
	Queue      uint64
	Consumer   uint64 // the session in the upper 32 bits
	Tag        uint64
	Slot       int32
	Settlement Settlement
	Pause      time.Duration // Settle: the delay or extension; below zero: the backoff from the queue's Retry
	Sync       bool          // the proposer waits until it is durable
	Lost       bool          // Detach, Open: the consumers vanished without a clean detach
	Prefetch   int
	Window     int      // Lookahead
	Rank       int      // Attach: with a single active consumer, the highest rank becomes active first
	Targets    []uint64 // Publish, Move; Change: of Replay
	Message    Message  // Publish; Change: of Edit; its Priority is that of Reprioritize; Save, Replay: its Progress
	Seq        uint64   // Move, Change: of the message in Queue, by its arrival from 1
	Change     ChangeKind
	Ref        uint64      // Edit, Replay: where the message was read
	Entry      Entry       // Record; Pause is how long it waits
	Name       int         // Record, Signal; the Message of a Signal has the Key or the Number of its id
	Value      byte        // Record, Signal
	Spec       Spec        // Declare, Delete: the name
	Unused     bool        // Delete: only without consumers
	Emptied    bool        // Delete: only without messages
	Action     GroupAction // Control; its Message has the Group
	Limits     GroupLimits // Control
}

// Kind is a kind of command.
type Kind byte

// Kinds of commands.
const (
	Publish Kind = iota
	Attach
	Detach
	Settle
	AckUpTo
	Take
	Tick
	Open
	Declare
	Delete
	Move
	Purge
	Change
	Save
	Lookahead
	Record
	Signal
	Control
)

func (k Kind) String() string {
	return [...]string{
		"publish", "attach", "detach", "settle", "ack up to", "take", "tick", "open", "declare", "delete", "move", "purge", "amend", "save",
		"lookahead", "record", "signal", "control",
	}[k]
}

// durable reports whether the command is on disk by the time the proposer gets its answer.
func (c *Command) durable() bool {
	switch c.Kind {
	case Publish, Declare, Delete, Move, Purge, Change, Save, Record, Signal, Control:
		return true
	case Attach, Detach, Settle, AckUpTo, Take, Tick, Open, Lookahead:
	}
	return c.Sync
}

// ChangeKind is a kind of change to one message that does not come from a consumer.
type ChangeKind byte

// Kinds of changes.
const (
	Cancel       ChangeKind = iota // remove it, in whatever state it is
	Promote                        // end its delay
	Reprioritize                   // give it another level
	Edit                           // put another message in its place
	Replay                         // put it at the end of another queue
)

// Settlement is how a consumer settles a delivery.
type Settlement byte

// Kinds of settlements.
const (
	Ack Settlement = iota
	Nack
	Reject
	Release
	Extend
)

func (v Settlement) String() string {
	return [...]string{"ack", "nack", "reject", "release", "extend"}[v]
}

// NoWait is the TTL of a message that is delivered at once or not at all.
const NoWait time.Duration = -1

// Message holds what a publisher sets on a message. The body is computed from Number, which is never used twice in a run.
type Message struct {
	Number   uint64
	Key      uint64 // its id; 0: the broker makes one
	Priority uint8
	TTL      time.Duration
	ReadyAt  int64   // 0: at once
	Retries  int     // its own retry limit, from 1; 0: that of its queue
	Progress int64   // the progress that it brings from another queue
	Journal  Journal // likewise
	Group    int     // its message group, from 1; 0: none
}

// AppendBody appends the body of message number.
func AppendBody(dst []byte, number uint64) []byte {
	x := number
	for range 2 + number%5 {
		dst = binary.LittleEndian.AppendUint64(dst, x)
		x = (x ^ x>>29) * 0xbf58476d1ce4e5b9
	}
	return dst
}

// Spec is the definition of a queue.
type Spec struct {
	Name     string
	Levels   int // of priority; from 1
	Retries  int // the retry limit, or Unlimited
	Deadline time.Duration
	TTL      time.Duration // 0: for ever; NoWait
	Retry    Retry
	Dead     Dead
	DeadTo   string        // DeadDirect: the name of the queue
	Window   time.Duration // how long message ids are remembered; 0: not at all
	Joined   bool          // the exchange of DeadFan is bound to this queue
	Single   bool          // one consumer at a time is active
	Tracked  bool          // it finds its messages by their ids
	Most     int           // limit on unacked messages; 0: none
}

// Unlimited is a Spec.Retries without a limit.
const Unlimited = -1

// Retry is the backoff after a failure.
type Retry struct {
	Min, Max time.Duration
	Percent  int // growth of the backoff; 200 doubles it
	Listed   int // how many of Pauses are used; if any, they replace Min and Max
	Pauses   [3]time.Duration
	Jitter   int // percent
}

// Dead says where a queue sends its dead letters.
type Dead byte

// Destinations of dead letters.
const (
	DeadParked  Dead = iota // to the parking queue; expired messages are dropped
	DeadDropped             // nowhere
	DeadDirect              // through an exchange to one queue, if it exists, else parked
	DeadFan                 // through an exchange to all queues bound to it, if any, else parked
	DeadMissing             // through an exchange that does not exist: parked
)

// Parking is the name of the queue that every system has.
const Parking = "parking"

// Code is the kind of an answer.
type Code byte

// Answers.
const (
	OK       Code = iota
	Number        // the answer is Outcome.Number
	Gone          // the queue does not exist
	Stale         // no such delivery, consumer or dead letter
	Empty         // nothing is ready
	Refused       // an error
	Absent        // no such message
	Busy          // the message is unacked or a dead letter
	Held          // the queue refuses takes, since it has a single active consumer, Spec.Most unacked messages or a paused group
	Conflict      // the job has that signal with another value
)

// Outcome is the result of a command.
type Outcome struct {
	Code     Code
	Number   uint64
	Entry    Entry  // of a Record
	Value    byte   // likewise
	Kept     int    // how many references to the command the queues hold
	Delivery Effect // the delivery in the answer to a take
	Wake     int64  // when to propose a tick, if Woken; 0: the timer is off
	Woken    bool   // Wake is set
	Effects  []Effect
}

// Clear empties the outcome and keeps its memory.
func (o *Outcome) Clear() { *o = Outcome{Effects: o.Effects[:0]} }

// Effect is something that the broker must do outside the system. Kind decides which fields are used.
type Effect struct {
	Kind       EffectKind
	Reason     Reason
	Queue      uint64
	Consumer   uint64
	Tag        uint64
	Slot       int32
	Seq        uint64
	Ref        uint64
	Deliveries uint32
	Failures   uint32
	At         int64 // Deliver: the deadline; Forward: the death
	Arrived    int64
	Progress   int64   // Deliver
	Journal    Journal // Deliver
	CanWait    bool    // Deliver
}

// EffectKind is a kind of effect.
type EffectKind byte

// Kinds of effects.
const (
	Deliver   EffectKind = iota // hand the message at Ref to the consumer
	Withdraw                    // the consumer's delivery was requeued
	QueueGone                   // the consumer's queue was deleted
	Forward                     // move the dead letter to its target queues
	Free                        // the queue no longer refers to Ref
	Active                      // the consumer is the single active one from now on, with the epoch Seq
)

// Reason is why a message was dead-lettered.
type Reason byte

// Reasons.
const (
	Rejected Reason = iota + 1
	Limit           // it failed once too often
	Expired
)

// Counts are the public counters of a queue: what it holds now, and totals since it was declared.
type Counts struct {
	Ready, Unacked, Delayed, Dying                                           int
	Enqueued, Delivered, Acked, Failed, Released, TimedOut                   uint64
	Dead, Expired, Discarded, Moved, Purged, Cancelled, Replayed, Duplicates uint64
}

// Failure is a broken invariant, with the commands that led to it.
type Failure struct {
	Rule string   // the invariant
	What string   // how it was broken
	Last []string // the last commands
}

func (f *Failure) Error() string { return fmt.Sprintf("%s: %s", f.Rule, f.What) }

func fail(rule, format string, args ...any) {
	panic(&Failure{Rule: rule, What: fmt.Sprintf(format, args...)})
}
