package bourse

import (
	"cmp"
	"context"
	"encoding/json"
	"time"
	"unicode/utf8"

	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/backend"
	"github.com/boursemq/bourse/internal/chans"
	"github.com/boursemq/bourse/internal/clock"
	"github.com/boursemq/bourse/internal/jobs/jobsearch"
	"github.com/boursemq/bourse/internal/model"
	"github.com/boursemq/bourse/internal/topology"
)

// JobState is the state or outcome of a job.
type JobState string

const (
	JobWaiting   JobState = "waiting"   // ready or delayed
	JobRunning   JobState = "running"   // delivered; a prefetched job may not have started yet
	JobDone      JobState = "done"      // acked
	JobDead      JobState = "dead"      // rejected, over the retry limit, expired or evicted
	JobCancelled JobState = "cancelled" // removed by Cancel or Abort

	// A JobRecord tells these two from JobWaiting. A Status does not.

	JobScheduled JobState = "scheduled" // delayed or suspended
	JobRetrying  JobState = "retrying"  // in the backoff after a failure
)

// JobRecord is all that a broker knows about a job. The caller owns it.
type JobRecord struct {
	Message // with the arguments in Body
	// Locator says where the job is, or has finished. For a dead letter that is its dead-letter queue, such as ParkingQueue.
	Locator

	State      JobState
	Finished   bool      // it has left its queue, so only the history has it
	EnqueuedAt time.Time // when it arrived in this queue, so for a dead letter when it died
	At         time.Time // its latest event: the arrival, the start or failure of an attempt, or its end
	Due        time.Time // JobScheduled, JobRetrying: when it becomes ready

	// Attempt is the attempt that runs or comes next, as in "attempt 7 of 21". It is Delivery.Failures plus one, so it counts neither
	// interrupted attempts nor those before a Replay. MaxAttempts is the last one that the retry limit allows, or 0 without a limit. Both
	// are 0 for a dead or finished job.
	Attempt, MaxAttempts int
	// UnknownKind says that the job waits because the worker that last got it had no handler for its kind; see Mux. A queue knows that of
	// resting jobs, and of the 25,000 or more that came back last. After a restart it learns the latter at their next delivery.
	UnknownKind bool

	// Attempts needs Queue.History. It has the first 5 attempts and the latest 20, oldest first, also those before a Replay.
	Attempts []Attempt
	Error    string  // of the latest failed attempt, or the note of its death
	Reason   string  // JobDead: such as ReasonRejected
	DiedIn   string  // of a dead letter: the queue to which Replay would return it
	Deaths   []Death // dead-letter history, newest first

	Result   []byte   // JobDone: see Delivery.SetResult
	Progress Progress // until it has finished
	Journal  Journal  // of a durable job
}

// Attempt is one delivery of a job. A delivery that ends with a Release, or suspends a durable job, is no attempt.
type Attempt struct {
	Number int `json:"number"` // from 1; unlike Delivery.Failures, it never starts again
	// Outcome is "running", "done", "failed", "rejected", "timed_out" (it missed its ack deadline), "lost" (its worker died),
	// "cancelled" or "interrupted". The last is no failure: the Work stopped, or its broker closed, before the Handler had finished.
	Outcome string `json:"outcome"`
	// Began is when a Handler started, and otherwise when the job was delivered. A lost attempt lasts until the broker notices.
	Began  time.Time `json:"began"`
	Ended  time.Time `json:"ended,omitzero"`
	Worker string    `json:"worker"`         // its program, host and PID
	Error  string    `json:"error,omitzero"` // up to 4 KiB; a longer one loses its middle
	Stack  string    `json:"stack,omitzero"` // of a panic; up to 8 KiB
}

// History makes a queue record the attempts of its jobs, and keep its finished jobs for Broker.Job and Broker.Jobs. Their arguments then
// outlive the ack. A finished job is never delivered again, and takes about 30 bytes of memory.
//
// When disk or memory are short, history is trimmed and at last erased, so that publishers have room. All queues of a broker keep at most
// 1 GiB together, or twice the largest MaxBytes if that is more. Purged messages and transient ones leave no record.
//
// In memory, history takes at most an eighth of Options.MemoryLimit, and only what messages leave free. Each failed attempt takes about 60
// bytes, and without Options.Dir the bodies count too. If less than 128 MiB is free above MinFreeDisk, history keeps at most half of that
// space. On a full disk it is erased, and a publish waits up to 10 seconds for that space before it fails with ErrDiskFull.
//
// A corrupt record of history holds up no job, and searches count it in JobPage.Unreadable. A backup that meets one fails once, and erases
// it. Repair removes it too.
type History struct {
	// Window is how long a finished job is kept, at least a second. NoHistory switches the history off, which erases it.
	Window time.Duration
	// MaxBytes limits the finished jobs of the queue with their errors, results and journals. The oldest are forgotten first, and a job
	// that alone exceeds the share of its shard is not kept. It is at least 64 KiB.
	MaxBytes int64
}

// NoHistory is the History.Window of a queue that keeps none. Unlike 0, it makes Reconcile switch off the history of an existing queue.
const NoHistory time.Duration = -1

// Job returns the record of the job with an ID, which may be in the queue, a dead letter of it, or finished. With the queue "" it searches
// all queues. Of several jobs with the ID it prefers one that is still to run, and otherwise the latest.
//
// Its cost does not depend on the backlog. The first call that names a job by ID reads the queue once, to build an index of about 20 bytes
// per message, and later calls read only what has arrived since. The index is dropped after 10 to 20 minutes without use, or when
// publishers need its memory; while it has no room, each call scans the queue. For a dead, finished or unknown job, Job also reads the
// Queue.History, which has no index.
//
// Errors: those of Jobs; ErrNotFound, or ErrStorage or ErrNoQuorum if the job may be where it could not look.
func (b *Broker) Job(ctx context.Context, queue, id string) (JobRecord, error) {
	var best *backend.Job
	var missed, err error
	const tries = 3 // a job that is retried or dead-lettered during a search can move to where that has already been
	for try := 0; try < tries && best == nil && err == nil; try++ {
		missed, err = b.eachJob(ctx, queue, id, func(j *backend.Job) bool {
			dead := j.State == backend.JobDead
			if best == nil || j.At >= best.At || j.Serial == 0 && !dead {
				best = j
			}
			return j.Serial == 0 && dead
		})
	}
	if err != nil || best == nil {
		return JobRecord{}, errorf("job %.255q in %.255q: %w", id, queue, cmp.Or(err, missed, ErrNotFound))
	}
	return recordOf(best), nil
}

// Jobs searches the jobs that are in queues, and the finished ones that a Queue.History keeps. The former come first, by queue and in the
// order of Browse. The finished jobs of all queues follow, newest first. A job that changes its state meanwhile may appear twice or not
// at all. All that Jobs shows is durable.
//
// Only JobQuery.ID has an index; see Job. One call examines about 250,000 small jobs and returns about 4 MiB at most, and holds up no
// publisher or consumer. A client needs the right to consume from each queue, also from the dead-letter queue of a dead job.
//
// Errors: ErrNotFound for a queue that does not exist, an *InvalidError, ErrNoQuorum, ErrClosed or ctx.Err().
func (b *Broker) Jobs(ctx context.Context, q JobQuery) (JobPage, error) {
	found, err := b.findJobs(ctx, &q)
	if err != nil {
		return JobPage{}, errorf("search jobs: %w", err)
	}
	page := JobPage{Next: found.Next, Unreadable: found.Unreadable, Unavailable: found.Unavailable}
	for i := range found.Jobs {
		page.Jobs = append(page.Jobs, recordOf(&found.Jobs[i]))
	}
	return page, nil
}

// JobQuery selects the jobs that match all its fields. The zero value of a field selects all, and a list that is empty but not
// nil selects none.
type JobQuery struct {
	// Queues includes the dead letters of these queues. Without it, a client searches all queues from which it may consume.
	Queues  []string
	States  []JobState
	ID      string // with an ID, journals have all their values; see JournalEntry.Omitted
	Seq     uint64 // Locator.Seq, which tells apart jobs with the same ID, and finds one without reading the others
	Kind    string
	GroupID string // the tenant

	Since, Until time.Time // JobRecord.At, or the end of an attempt, is not before Since, and is before Until
	Error        string    // a part of the error of any attempt, in upper or lower case

	// Args has up to 16 conditions on a JSON body, such as "Customer=42" or "order.items.sku=A-7". The whole value must match, as a number
	// or as a string. The case of names does not matter, and in a list any element counts.
	Args []string

	Limit int    // of the jobs in a page; 0: 100; at most 1,000
	After string // the Next of the previous page of the same query
}

// JobPage is a page of a search.
type JobPage struct {
	Jobs []JobRecord
	// Next is JobQuery.After for the next page, or "" at the end. A page may be short or empty before the end.
	Next string
	// Unreadable counts the jobs that are left out, or lack a value, because the log cannot be read there.
	Unreadable int
	// Unavailable lists the queues that are left out, because they have no majority. A queue in JobQuery.Queues gives ErrNoQuorum instead.
	Unavailable []string
}

// EraseJob erases the history of each job with an ID, in a queue or with "" in all queues. A finished job is forgotten. A job that is still
// in a queue, or is a dead letter, only loses its attempts; to be rid of it, Cancel it first. Queue.Status keeps its outcome and result.
//
// The erasure is durable when EraseJob returns, and no later backup has the bytes. A minute later each running node removes them from its
// directory, and any other node when it starts. They leave a bucket within Keep + Keep/12 after that. See "Arguments outlive the ack" in
// docs/guide/find-and-fix.md for what can delay this. The errors are those of Job.
func (b *Broker) EraseJob(ctx context.Context, queue, id string) error {
	failed := ErrNotFound
	missed, err := b.eachJob(ctx, queue, id, func(j *backend.Job) bool {
		failed = b.backend.EraseHistory(ctx, backend.Erasure{Queue: j.Queue, QueueID: j.QueueID, Number: j.Position.Number(), Serial: j.Serial})
		return failed == nil
	})
	if err := cmp.Or(err, missed, failed); err != nil {
		return errorf("erase job %.255q in %.255q: %w", id, queue, err)
	}
	return nil
}

// EraseHistory is EraseJob for all jobs in a queue and in its history. Dead letters belong to their dead-letter queue here.
func (b *Broker) EraseHistory(ctx context.Context, queue string) error {
	if err := b.backend.EraseHistory(ctx, backend.Erasure{Queue: queue}); err != nil {
		return errorf("erase the history of %.255q: %w", queue, err)
	}
	return nil
}

func (b *Broker) findJobs(ctx context.Context, q *JobQuery) (jobsearch.Page, error) {
	t, err := b.askTopology(ctx)
	if err != nil {
		return jobsearch.Page{}, err
	}
	s := jobsearch.Search{Backend: b.visible(ctx), Topology: t, DeadLetterQueues: b.deadLetterQueuesIn(t), Queues: q.Queues}
	s.Filter = backend.JobFilter{
		ID: q.ID, Seq: q.Seq, Kind: q.Kind, GroupID: q.GroupID, Error: q.Error, Args: q.Args,
		Since: jobsearch.InstantOf(q.Since), Until: jobsearch.InstantOf(q.Until),
	}
	if q.States != nil {
		s.Filter.States = make([]backend.JobState, len(q.States))
	}
	for i, state := range q.States {
		s.Filter.States[i] = string(state)
	}
	return s.Find(ctx, q.After, cmp.Or(q.Limit, 100))
}

// eachJob calls f with the jobs that have an ID, until it returns false. missed says why there may be more of them.
func (b *Broker) eachJob(ctx context.Context, queue, id string, f func(*backend.Job) bool) (missed, _ error) {
	if id == "" {
		return nil, engine.Invalid("id", "is empty")
	}
	q := JobQuery{ID: id, Limit: 1}
	if queue != "" {
		q.Queues = []string{queue}
	}
	for {
		page, err := b.findJobs(ctx, &q)
		missed = cmp.Or(missedBy(&page), missed)
		if err != nil || len(page.Jobs) > 0 && !f(&page.Jobs[0]) || page.Next == "" {
			return missed, err
		}
		q.After = page.Next
	}
}

// missedBy returns why a search may have left out a job, or nil.
func missedBy(page *jobsearch.Page) error {
	switch {
	case len(page.Unavailable) > 0:
		return errorf("the queue %q may have a job with this ID: %w", page.Unavailable[0], ErrNoQuorum)
	case page.Unreadable > 0:
		return errorf("some jobs cannot be read, and may have this ID: %w", ErrStorage)
	}
	return nil
}

var attemptOutcomes = map[model.AttemptEnd]string{
	model.AttemptRunning: "running", model.AttemptDone: "done", model.AttemptFailed: "failed", model.AttemptRejected: "rejected",
	model.AttemptTimedOut: "timed_out", model.AttemptLost: "lost", model.AttemptCancelled: "cancelled",
}

func recordOf(j *backend.Job) JobRecord {
	r := JobRecord{
		Message: *messageOf(&j.Message), Locator: locatorAt(j.Queue, j.QueueID, j.Position, j.Origin),
		State: JobState(j.State), Finished: j.Serial != 0, EnqueuedAt: clock.WallTime(j.Arrived, 0), At: clock.WallTime(j.At, 0),
		Error: j.Error, Reason: j.Reason, DiedIn: j.DiedIn, Deaths: deathsOf(j.Deaths),
		Progress: progressOf(j.Progress), Journal: journalOf(j.Journal, j.Position, j.Offset),
		Attempt: j.Attempt, MaxAttempts: j.MaxAttempts, UnknownKind: j.UnknownKind,
	}
	if j.Position.State == model.StateDelayed {
		r.Due = clock.WallTime(j.Position.At, j.Offset)
	}
	if j.Result != "" {
		r.Result = []byte(j.Result)
	}
	for a := range j.Attempts.All {
		shown := Attempt{Number: int(a.Number), Outcome: attemptOutcomes[a.End], Began: clock.WallTime(a.Began, 0), Worker: a.Worker}
		shown.Error, shown.Stack = a.Error()
		if a.Interrupted() {
			shown.Outcome = "interrupted"
		}
		if a.End != model.AttemptRunning {
			shown.Ended = shown.Began.Add(a.Ran)
		}
		if a.End.Failed() && (j.Error == "" || j.Error == model.ClipError(shown.Error)) { // the queue's note may say more
			r.Error = shown.Error
		}
		r.Attempts = append(r.Attempts, shown)
	}
	return r
}

// Status is the state or outcome of a job in one queue. Fields that do not apply to its State are zero and omitted from its JSON. It has
// the job's errors and result, so show it only to the job's owner. Message.ID says which IDs a stranger can guess.
type Status struct {
	State JobState `json:"state"`
	// Attempt counts the failed deliveries, plus the one that is running or that finished the job.
	Attempt int `json:"attempt,omitzero"`
	// Since is when the job entered its State: when it arrived, was delivered or finished. While it awaits a retry, it is the arrival.
	Since time.Time `json:"since"`

	// Place is the job's position among the ready messages of its queue or shard, from 1 and in the order of Browse, or 0 if the job is
	// delayed. Groups and Fairness may change the actual order. Above 10,000 it may be too low.
	Place int `json:"place,omitzero"`
	// Due is when the delay or backoff ends.
	Due time.Time `json:"due,omitzero"`

	// LastError is Browsed.LastError, for a job that awaits or runs a retry.
	LastError string `json:"last_error,omitzero"`

	// Progress is what a handler has saved with Delivery.SaveProgress, while the job is in the queue.
	Progress Progress `json:"progress,omitzero"`
	// Journal is the timeline of a durable job, while it is in the queue. A suspended job is JobWaiting, and Due is when it wakes up.
	Journal Journal `json:"journal,omitzero"`
	// Shard is the ShardName of the job's shard, in a queue with Queue.Shards.
	Shard string `json:"shard,omitzero"`

	Reason string `json:"reason,omitzero"` // JobDead: such as ReasonRejected
	Note   string `json:"note,omitzero"`   // JobDead: the error of the handler, see Death.Note
	// Where lists up to 64 existing queues that received the dead letter. It is empty while the message is dying, or if it was dropped.
	Where []string `json:"where,omitzero"`

	Result []byte `json:"result_base64,omitzero"` // JobDone: see Delivery.SetResult; the caller owns it
}

// StatusMemory configures how long a queue retains the outcomes of its messages for Broker.Status. The zero value disables that, and costs
// nothing. Otherwise the index by ID takes about 45 bytes of Options.MemoryLimit per queued message.
type StatusMemory struct {
	// Window is how long an outcome is retained after its message has left the queue, at most MaxStatusWindow.
	Window time.Duration
	// MaxBytes limits the memory for outcomes: 8 KiB to 4 GiB, by default DefaultStatusBytes. Each takes 128 bytes plus its result or note.
	// Beyond the limit, the oldest is evicted and counted in QueueStats.Forgotten. With Queue.Shards the limit is per shard, and the
	// default is divided among the shards.
	//
	// The outcomes of all queues count for at most half of Options.MemoryLimit, so that they alone never block publishers. Any excess is
	// used in addition to the limit, and is logged. The disk needs space for two copies of the outcomes.
	MaxBytes int64
	// List also keeps the ID and the kind of each job that arrives, so that the HTTP API and the command "bourse finished" can list the
	// outcomes.
	//
	// A queued job then takes about 80 more bytes, and its outcome 64 more, each plus the length of the ID and the kind. For Broker.Jobs,
	// set Queue.History instead.
	List bool
}

// Limits of a StatusMemory and of a Status.
const (
	MaxStatusWindow    = 90 * 24 * time.Hour
	DefaultStatusBytes = 32 << 20 // about 250,000 outcomes without results
	ResultBytesLimit   = 1 << 20  // of Delivery.SetResult
)

// Status looks up a job by Message.ID in a queue that has Queue.Status. It reads no message from disk.
//
// An outcome is committed atomically with the end of its message, and is reported only once it is durable, which may take an fsync.
// JobDone, JobDead and JobCancelled therefore hold after any crash. Every cluster node reflects all that was confirmed before the call.
//
// If several queued messages have the ID, Status reports the newest, and it reports an outcome only if there is none. A new or replayed
// message replaces the outcome, but a duplicate (see Dedup) does not.
//
// The error is ErrNotFound if the queue or the ID is unknown. An ID is unknown after StatusMemory.Window, after Purge, Replay or Repair
// removed its message, and if the message arrived before Queue.Status was first set. Other errors: an *InvalidError if Queue.Status is not
// set, ErrClosed, ErrStorage, ErrNoQuorum or ctx.Err().
func (b *Broker) Status(ctx context.Context, queue, id string) (Status, error) {
	t, err := b.backend.Track(ctx, queue, id, true)
	s, err := b.statusOf(ctx, &t, err)
	if err != nil {
		return s, errorf("status of %.255q in %.255q: %w", id, queue, err)
	}
	return s, nil
}

// Wait blocks until a job is JobDone, JobDead or JobCancelled, and returns its Status once that is durable. It returns at once if the job
// has already ended. The queue needs Queue.Status. A dead or cancelled job is not an error; see ResultKind for a typed result.
//
// Wait does not poll, needs no goroutine of its own, and works at any node and through package remote. It continues across retries, leader
// changes and reconnections. As Status does, it follows the newest message with the ID. Use ctx to bound it. A Handler that waits keeps its
// place in its pool, so if all handlers wait for jobs of their own pool, none can run.
//
// Errors: those of Status; ErrNotFound also if Purge or Replay removes the job meanwhile; ErrQueueGone if the queue is deleted; ErrClosed.
func (b *Broker) Wait(ctx context.Context, queue, id string) (Status, error) {
	type outcome struct {
		tracked backend.Tracked
		err     error
	}
	ended := make(chan outcome, 1)
	watch := b.backend.Watch(ctx, queue, id, func(t backend.Tracked, err error) { ended <- outcome{t, err} })
	defer watch.Abandon(context.Canceled) // also if ctx panics
	got, known := chans.Await(ctx, ended)
	if !known {
		got.err = backend.Explain(b.backend, queue, ctx.Err())
	}
	s, err := b.statusOf(ctx, &got.tracked, got.err)
	if err != nil {
		return s, errorf("wait for %.255q in %.255q: %w", id, queue, err)
	}
	return s, nil
}

var errNoStatus = engine.Invalid("Queue.Status", "is not set")

// statusOf converts the result of Track or Watch.
func (b *Broker) statusOf(ctx context.Context, t *backend.Tracked, err error) (Status, error) {
	switch {
	case err != nil:
		return Status{}, err
	case !t.Tracks:
		return Status{}, errNoStatus
	case !t.Found:
		return Status{}, ErrNotFound
	}
	var names *topology.Topology
	if len(t.Where) > 0 { // over a connection this is another round trip
		names, err = b.backend.Topology(ctx)
		if err != nil {
			return Status{}, err
		}
	}
	return statusOf(t, names), nil
}

func statusOf(t *backend.Tracked, names *topology.Topology) Status {
	s := Status{Attempt: int(t.Attempts), Since: clock.WallTime(t.At, t.Offset), Progress: progressOf(t.Progress), Shard: t.Shard}
	s.Journal = journalOf(t.Journal, t.Position, t.Offset)
	switch at := t.Position.State; {
	case at == model.StateReady || at == model.StateDelayed:
		s.State = JobWaiting
		s.Place = t.Place
		s.Due = s.Since
		s.Since = clock.WallTime(t.Arrived, t.Offset)
		s.LastError = t.Error
	case at == model.StateUnacked:
		s.State = JobRunning
		s.LastError = t.Error
	case at == model.StateDying || t.Fate == model.FateDead:
		s.Reason = t.Reason.String()
		s.State = JobDead
		s.Note = t.Text
		for _, id := range t.Where {
			if def, ok := names.QueueByID(id); ok {
				s.Where = append(s.Where, def.DeclaredName())
			}
		}
	case t.Fate == model.FateCancelled:
		s.State = JobCancelled
	default:
		s.State = JobDone
		if t.Text != "" {
			s.Result = []byte(t.Text)
		}
	}
	return s
}

// statusFields is Status without its methods.
type statusFields Status

// statusJSON embeds a result that is valid JSON instead of encoding it in base64.
type statusJSON struct {
	statusFields
	Value json.RawMessage `json:"result,omitzero"`
}

// MarshalJSON writes Result as "result" if it is valid JSON, as with WithResult, and otherwise as "result_base64".
func (s Status) MarshalJSON() ([]byte, error) {
	j := statusJSON{statusFields: statusFields(s)}
	if json.Valid(s.Result) && utf8.Valid(s.Result) {
		j.Value = s.Result
		j.Result = nil
	}
	return json.Marshal(j)
}

// UnmarshalJSON is the inverse of MarshalJSON.
func (s *Status) UnmarshalJSON(text []byte) error {
	j := statusJSON{statusFields: statusFields(*s)}
	if err := json.Unmarshal(text, &j); err != nil {
		return err
	}
	*s = Status(j.statusFields)
	if j.Value != nil {
		s.Result = j.Value
	}
	return nil
}

// Journal is the timeline of a job of package durable, oldest entry first. Other messages have none.
type Journal []JournalEntry

// JournalEntry is a step, a sleep, a wait, a signal or a version of a durable job.
type JournalEntry struct {
	Kind  EntryKind       `json:"kind"`
	Name  string          `json:"name"`
	At    time.Time       `json:"at"`             // when the entry got its Kind, to the millisecond
	Until time.Time       `json:"until,omitzero"` // EntrySleeping, EntryAwaiting: when the sleep ends, or the wait times out
	Value json.RawMessage `json:"value,omitzero"` // EntryStep, EntryReceived, EntrySignal, EntryFailed, EntryVersion; the caller owns it
	// Omitted is the length of a Value that is left out. Only Broker.Job, and Broker.Jobs with an ID, return values above 4 KiB.
	Omitted int `json:"omitted_bytes,omitzero"`
	// Signals is set for a wait of durable.AwaitAny, whose Name is not that of a signal. It has the signals that can end the wait, or in an
	// EntryReceived the one that has.
	Signals []string `json:"signals,omitzero"`
}

// EntryKind says what a JournalEntry records.
type EntryKind string

const (
	EntryStep     EntryKind = "step"      // a finished step
	EntrySleeping EntryKind = "sleeping"  // a sleep for which the job is suspended
	EntrySlept    EntryKind = "slept"     // a sleep that is over
	EntryAwaiting EntryKind = "awaiting"  // a wait for a signal, for which the job is suspended
	EntryReceived EntryKind = "received"  // a wait that has got its signal
	EntryTimedOut EntryKind = "timed_out" // a wait that has timed out
	EntrySignal   EntryKind = "signal"    // a signal that the job has not awaited yet
	EntryFailed   EntryKind = "failed"    // a failed step after which the handler has gone on; Value is the text of the error
	EntryVersion  EntryKind = "version"   // a result of durable.Version
)

// entryKinds has the kinds that a timeline shows. The others are bookkeeping, or come from the server of a later release.
var entryKinds = map[model.EntryKind]EntryKind{
	model.EntryStep: EntryStep, model.EntrySleeping: EntrySleeping, model.EntrySlept: EntrySlept, model.EntryAwaiting: EntryAwaiting,
	model.EntryReceived: EntryReceived, model.EntryTimedOut: EntryTimedOut, model.EntrySignal: EntrySignal,
	model.EntryAwaitingAny: EntryAwaiting, model.EntryReceivedAny: EntryReceived, model.EntryTimedOutAny: EntryTimedOut,
	model.EntryFailed: EntryFailed, model.EntryVersion: EntryVersion,
}

// Suspension returns the sleep or the wait for which the job is suspended, and false if it is not.
func (j Journal) Suspension() (JournalEntry, bool) {
	for _, e := range j {
		if e.Kind == EntrySleeping || e.Kind == EntryAwaiting {
			return e, true
		}
	}
	return JournalEntry{}, false
}

// journalOf converts the journal of the message at p. offset converts the instants of p to wall-clock time.
func journalOf(stored model.Journal, p model.Position, offset model.Instant) (j Journal) {
	for e := range stored.All {
		kind, shown := entryKinds[e.Kind]
		if !shown {
			continue
		}
		entry := JournalEntry{Kind: kind, Name: e.Name, At: clock.WallTime(e.At, 0)}
		if model.IsHandle(e.Payload()) {
			entry.Omitted = model.ValueBytes(e.Payload())
		} else {
			entry.Value = shownValue(e)
		}
		if e.Kind.Pending() {
			entry.Until = clock.WallTime(p.At, offset)
		}
		if e.Kind.Request() == model.EntryAwaitingAny {
			entry.Signals = e.Signals()
		}
		j = append(j, entry)
	}
	return j
}

// shownValue returns the JSON of an entry's value, or nil. The fields of a stored error may hold secrets, so only its text is shown.
func shownValue(e model.JournalEntry) json.RawMessage {
	switch _, value, taken := e.Taken(); {
	case taken:
		return json.RawMessage(value)
	case e.Kind == model.EntryFailed:
		text, _ := e.Failure()
		quoted, _ := backend.EncodeValue(text) // a string always encodes
		return quoted
	case e.Value == "" || e.Kind.Request() == model.EntryAwaitingAny:
		return nil
	}
	return json.RawMessage(e.Value)
}
