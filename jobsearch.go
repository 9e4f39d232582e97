package bourse

import (
	"cmp"
	"context"
	"time"

	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/backend"
	"github.com/boursemq/bourse/internal/jobsearch"
)

// JobQuery selects the jobs that match all its fields. The zero value of a field selects all.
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

// Jobs searches the jobs that are in queues, and the finished ones that a Queue.History keeps. The former come first, by queue and in the
// order of Browse. The finished jobs of all queues follow, newest first. A job that changes its state meanwhile may appear twice or not
// at all. All that Jobs shows is durable.
//
// There is no index. One call examines about 250,000 small jobs and returns about 4 MiB at most, and holds up no publisher or consumer. A
// client needs the right to consume from each queue, also from the dead-letter queue of a dead job.
//
// Errors: ErrNotFound for a queue that does not exist, an *InvalidError, ErrOldMember, ErrNoQuorum, ErrClosed or ctx.Err().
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

func (b *Broker) findJobs(ctx context.Context, q *JobQuery) (jobsearch.Page, error) {
	t, err := b.askTopology(ctx)
	if err != nil {
		return jobsearch.Page{}, err
	}
	s := jobsearch.Search{Backend: b.backend, Topology: t, DeadLetterQueues: b.deadLetterQueuesIn(t), Queues: q.Queues}
	s.Filter = backend.JobFilter{
		ID: q.ID, Seq: q.Seq, Kind: q.Kind, GroupID: q.GroupID, Error: q.Error, Args: q.Args,
		Since: jobsearch.InstantOf(q.Since), Until: jobsearch.InstantOf(q.Until),
	}
	for _, state := range q.States {
		s.Filter.States = append(s.Filter.States, string(state))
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

// Job returns the record of the job with an ID, which may be in the queue, a dead letter of it, or finished. With the queue "" it searches
// all queues. Of several jobs with the ID it prefers one that is still to run, and otherwise the latest. It may have to read all jobs;
// Status is the quick lookup.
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

// EraseJob erases the history of each job with an ID, in a queue or with "" in all queues. A finished job is forgotten. A job that is still
// in a queue, or is a dead letter, only loses its attempts; to be rid of it, Cancel it first. Queue.Status keeps its outcome and result.
//
// The erasure is durable when EraseJob returns. The bytes stay in the log's files until their space is reused, and in earlier backups.
// The errors are those of Job.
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
