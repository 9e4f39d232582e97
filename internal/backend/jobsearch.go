package backend

import (
	"cmp"
	"context"
	"fmt"
	"math"
	"slices"
	"strings"
	"time"

	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/model"
)

// Clients and nodes exchange the types of this file, so the names of their fields must not change.

// Records reads and erases the records of jobs.
type Records interface {
	// SearchJobs returns a page of the jobs in one queue. All that it shows is durable.
	SearchJobs(ctx context.Context, s JobSearch) (FoundJobs, error)
	// EraseHistory returns when the erasure is durable.
	EraseHistory(ctx context.Context, e Erasure) error
}

// JobState is a bourse.JobState.
type JobState = string

// The values of JobState.
const (
	JobScheduled = "scheduled"
	JobWaiting   = "waiting"
	JobRunning   = "running"
	JobRetrying  = "retrying"
	JobDead      = "dead"
	JobDone      = "done"
	JobCancelled = "cancelled"
)

// JobStates lists them.
var JobStates = []JobState{JobScheduled, JobWaiting, JobRunning, JobRetrying, JobDead, JobDone, JobCancelled}

// JobSearch asks for one page.
type JobSearch struct {
	Queue  string
	Filter JobFilter
	// DeadLetters says that other queues dead-letter to this one. With DiedIn, only the dead letters of those queues are wanted.
	DeadLetters bool
	DiedIn      []string

	// Finished, unless 0, is the shard whose history is read, backwards from Before. Otherwise the messages are read from Cursor on.
	Finished model.QueueID
	Before   JobPosition
	Cursor   Cursor

	Limit int  // of the jobs to return
	Scan  int  // about how many jobs to examine at most; 0: only say where the history begins
	Count bool // return Figures in place of Jobs
}

// The limits of a JobSearch.
const (
	MaxJobsLimit = 1000
	MaxJobScan   = 4096
)

// Check returns an *InvalidError if s breaks a rule.
func (s *JobSearch) Check() error {
	switch after := s.Cursor.After; {
	case s.Limit < 1 || s.Limit > MaxJobsLimit || s.Scan < 0 || s.Scan > MaxJobScan:
		return engine.Invalid("JobQuery.Limit", "is %d, want 0 to %d", s.Limit, MaxJobsLimit)
	case after.Seq > math.MaxInt64 || after.Slot < model.NoSlot || after.Slot == math.MaxInt32:
		return ErrJobCursor
	}
	return s.Filter.Check()
}

// ErrJobCursor is the error for a cursor that no search has returned.
var ErrJobCursor = engine.Invalid("JobQuery.After", "is not the Next of an earlier page")

// JobPosition orders the finished jobs of all queues.
type JobPosition struct {
	At     model.Instant // wall-clock time
	Queue  model.QueueID
	Serial uint64
}

// AfterAllJobs is later than any job, and far from an overflow.
var AfterAllJobs = JobPosition{At: math.MaxInt64 / 8 * 7}

// Compare orders positions from the oldest.
func (p JobPosition) Compare(o JobPosition) int {
	return cmp.Or(cmp.Compare(p.At, o.At), cmp.Compare(p.Queue, o.Queue), cmp.Compare(p.Serial, o.Serial))
}

// FoundJobs is one page.
type FoundJobs struct {
	Jobs    []Job
	Figures JobFigures

	Cursor Cursor      // for the next page of messages
	Before JobPosition // for the next page of a history; zero at its end

	Scanned    int // the work of this page, in jobs
	Unreadable int
}

// Job is the record of a job. Its instants are wall-clock times, apart from that in Position.
type Job struct {
	Queue    string // where it is
	DiedIn   string // for a dead letter
	QueueID  model.QueueID
	Position model.Position // of a finished job, only Seq is set
	Serial   uint64         // of a finished job
	Origin   uint64         // see Locator.Origin
	Offset   model.Instant  // converts the instant in Position

	State       JobState
	Arrived, At model.Instant
	Message     model.Message
	Deaths      []model.Death
	Attempts    model.Attempts
	Error       string
	Reason      string
	Result      string
	Progress    string
	Journal     model.Journal
	Tries       *JobTries // nil for a finished job

	Attempt, MaxAttempts int // these three are as in bourse.JobRecord
	UnknownKind          bool
}

// JobTries counts the deliveries of a job in its present queue, and those that have failed.
type JobTries struct{ Deliveries, Failures uint32 }

// Finished returns the position of a finished job.
func (j *Job) Finished() JobPosition {
	return JobPosition{At: j.At, Queue: j.QueueID, Serial: j.Serial}
}

// Bytes returns about how much memory j takes.
func (j *Job) Bytes() int {
	const fixed = 512
	return fixed + j.Message.Size() + len(j.Attempts) + len(j.Result) + len(j.Progress) + len(j.Journal)
}

// Figure counts j alone.
func (j *Job) Figure() JobFigure {
	f := JobFigure{Kind: strings.Clone(model.ClipNote(j.Message.Kind())), State: j.State, Jobs: 1}
	interrupted := 0
	for a := range j.Attempts.All {
		if a.Interrupted() {
			interrupted++
		}
		if a.End.Failed() {
			f.Failures = int(a.Number) - interrupted
		}
		if a.End == model.AttemptDone {
			f.Ran = a.Ran
		}
	}
	return f
}

// JobFigure counts the jobs of one kind and state.
type JobFigure struct {
	Kind     string
	State    JobState
	Jobs     int
	Failures int           // their failed attempts
	Ran      time.Duration // the sum over their successful attempts
}

// JobFigures is sorted by kind and state.
type JobFigures []JobFigure

// OtherKinds stands for the kinds beyond the limit of JobFigures.
const OtherKinds = "(other kinds)"

// Add counts the jobs of f.
func (all *JobFigures) Add(f JobFigure) {
	const most = 1000
	i, found := slices.BinarySearchFunc(*all, f, func(a, b JobFigure) int {
		return cmp.Or(cmp.Compare(a.Kind, b.Kind), cmp.Compare(a.State, b.State))
	})
	switch {
	case found:
		sum := &(*all)[i]
		sum.Jobs += f.Jobs
		sum.Failures += f.Failures
		sum.Ran += f.Ran
	case len(*all) >= most && f.Kind != OtherKinds:
		f.Kind = OtherKinds
		all.Add(f)
	default:
		*all = slices.Insert(*all, i, f)
	}
}

// Erasure names the whole history of a queue, or with a QueueID the record of one Job.
type Erasure struct {
	Queue          string
	QueueID        model.QueueID
	Number, Serial uint64
}

// Worker is implemented by the Listener of a consumer that serves another process.
type Worker interface {
	// Client returns how that process has introduced itself.
	Client() ClientStats
}

// ProcessName describes a process for people.
func ProcessName(program, host string, pid int) string {
	return fmt.Sprintf("%s on %s, PID %d", program, host, pid)
}
