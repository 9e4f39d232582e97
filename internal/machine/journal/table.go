package journal

import (
	"github.com/boursemq/bourse/internal/btree"
	"github.com/boursemq/bourse/internal/logapi"
	"github.com/boursemq/bourse/internal/machine/trees"
	"github.com/boursemq/bourse/internal/model"
)

// Table is what a queue knows about durable jobs.
//
// Invariants, tested by Check:
//  1. Each journal is valid, and belongs to a message that is in the queue.
//  2. A journal is suspended exactly if it has a pending entry. Its message is then delayed.
//  3. A journal is started only in a durable queue, and only if a handler has written to it.
//  4. suspended, suspendedBytes and suspendedIn are the sums over the suspended messages.
type Table struct {
	all *btree.Tree[Job]
	// durable says that a durable handler has run in this queue. It is set before the first step runs, and is never cleared. From then on
	// each dead letter gets a journal, which preserves the origin of a job that has died before its first commit.
	durable bool
	// extended says that the queue has had a journal that is model.Journal.Extended. It is never cleared, since the record of a message in
	// the log may hold such a journal for longer than the queue does.
	extended bool

	suspended      int
	suspendedBytes int64
	suspendedIn    suspendedGroups

	latest Changes // not part of the state
}

// Job is the journal of one message. It is never changed in place.
type Job struct {
	Number uint64 // of the message
	model.Journal
	// StartedHere is false in a dead-letter queue, whose TTL and length limits must apply to dead letters with journals too.
	StartedHere bool
	Suspended   bool
}

// Changes says what has to be durable before the journals of a queue may be shown.
type Changes struct {
	Command logapi.Ref    // the last command that wrote to a journal
	Timer   model.Instant // when a timer last ended a suspension, which any command may do
}

var (
	newJournals = btree.Maker(func(a, b Job) bool { return b.Number < a.Number }, journalBytes)
)

func journalBytes(j Job) int { return len(j.Journal) }

// Memory returns the memory that the journals take. s may be nil.
func (s *Table) Memory() int64 {
	if s == nil {
		return 0
	}
	return btree.Bytes(s.all) + s.suspendedIn.memory()
}

// New returns an empty table.
func New() *Table { return &Table{all: newJournals()} }

// Of returns the journal of the message with a number, which is "" if it has none.
func (s *Table) Of(number uint64) Job {
	j, _ := btree.Get(s.all, Job{Number: number})
	return j
}

// Set stores j. markExtended says that the table must remember a journal that is model.Journal.Extended.
func (s *Table) Set(j Job, markExtended bool) {
	btree.ReplaceOrInsert(s.all, j)
	if !s.extended && markExtended {
		s.extended = j.Extended()
	}
}

// Drop removes the journal of the message with a number.
func (s *Table) Drop(number uint64) { btree.Delete(s.all, Job{Number: number}) }

// CountSuspended adds a suspended message of that size and message group n times to the totals.
func (s *Table) CountSuspended(group string, size uint32, n int) {
	s.suspended += n
	s.suspendedBytes += int64(n) * int64(size)
	s.suspendedIn.add(group, n)
}

// SuspendedIn returns the number of suspended jobs of a message group.
func (s *Table) SuspendedIn(group string) int { return s.suspendedIn.of(group) }

// MarkDurable records that a durable handler runs in the queue.
func (s *Table) MarkDurable() { s.durable = true }

// MarkExtended restores IsExtended from a snapshot.
func (s *Table) MarkExtended() { s.extended = true }

// NoteCommand records that the command at ref has written to a journal.
func (s *Table) NoteCommand(ref logapi.Ref) { s.latest.Command = ref }

// NoteTimer records that a timer has ended a suspension.
func (s *Table) NoteTimer(now model.Instant) { s.latest.Timer = now }

// AfterPurge returns the table that replaces s. It has the journals of kept, none of which is suspended.
func (s *Table) AfterPurge(kept *Table) *Table {
	return &Table{all: kept.all, durable: s.durable, extended: s.extended, latest: s.latest}
}

// Len returns the number of journals.
func (s *Table) Len() int { return btree.Len(s.all) }

// Suspended returns the number of suspended messages.
func (s *Table) Suspended() int { return s.suspended }

// SuspendedBytes returns their total size.
func (s *Table) SuspendedBytes() int64 { return s.suspendedBytes }

// IsDurable reports whether a durable handler has run in the queue.
func (s *Table) IsDurable() bool { return s.durable }

// IsExtended reports whether the queue has had a journal that is model.Journal.Extended.
func (s *Table) IsExtended() bool { return s.extended }

// Latest returns the latest changes.
func (s *Table) Latest() Changes { return s.latest }

// suspendedGroups counts the suspended jobs of each message group, for its statistics. It is derived from the messages, and rebuilt as a
// snapshot is read.
type suspendedGroups struct {
	all *btree.Tree[suspendedGroup] // nil until a job with a group is suspended
}

type suspendedGroup struct {
	name string
	jobs int
}

var newSuspendedGroups = btree.Maker(func(a, b suspendedGroup) bool { return b.name < a.name }, nil)

// add changes the count of a group by n. The name "" stands for no group.
func (s *suspendedGroups) add(name string, n int) {
	if name == "" {
		return
	}
	trees.Make(&s.all, newSuspendedGroups)
	g := suspendedGroup{name: name, jobs: s.of(name) + n}
	if g.jobs == 0 {
		btree.Delete(s.all, g)
	} else {
		btree.ReplaceOrInsert(s.all, g)
	}
}

func (s *suspendedGroups) of(name string) int {
	g, _ := btree.Get(s.all, suspendedGroup{name: name})
	return g.jobs
}

func (s *suspendedGroups) memory() int64 { return btree.Bytes(s.all) }
