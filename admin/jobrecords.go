package admin

import (
	"cmp"
	"slices"
	"time"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/admin/internal/apierror"
	"github.com/boursemq/bourse/internal/jobs/identity"
	"github.com/boursemq/bourse/internal/model"
)

// The routes that read or erase the record of a job, and enqueue a finished job again.

// findRecord returns the job that r names. With seq it is exactly that job of that queue, and no other job is read.
func (s *server) findRecord(r *request) (bourse.JobRecord, error) {
	queue := model.DeclaredName(r.single("queue"))
	seq := r.seqParam()
	switch {
	case r.paramErr != nil:
		return bourse.JobRecord{}, r.paramErr
	case seq == 0:
		return s.b.Job(r.ctx, queue, r.job)
	case queue == "":
		return bourse.JobRecord{}, apierror.Invalid("queue", "is required with seq, since each queue numbers its own jobs")
	}
	q := bourse.JobQuery{Queues: []string{queue}, ID: r.job, Seq: seq, Limit: 1}
	for {
		page, err := s.b.Jobs(r.ctx, q)
		switch {
		case err != nil:
			return bourse.JobRecord{}, err
		case len(page.Jobs) > 0 && page.Jobs[0].Queue == queue: // A dead letter of the queue may have the same ID and seq.
			return page.Jobs[0], nil
		case page.Next == "" && page.Unreadable > 0:
			return bourse.JobRecord{}, apierror.New("storage", "job %d of the queue %.255q cannot be read", seq, queue)
		case page.Next == "":
			return bourse.JobRecord{}, apierror.New("not_found", "there is no job %.255q with seq %d in the queue %.255q", r.job, seq, queue)
		}
		q.After = page.Next
	}
}

func (s *server) getRecord(r *request) (any, error) {
	preview := r.number("preview", singlePreviewBytes, 0, bourse.MaxBodyBytes)
	job, err := s.findRecord(r)
	if err != nil {
		return nil, err
	}
	return recordToJSON(&job, preview), nil
}

func (s *server) eraseRecord(r *request) (any, error) {
	queue := model.DeclaredName(r.single("queue"))
	if err := r.checkNoBody(); err != nil {
		return nil, err
	}
	return nil, s.b.EraseJob(r.ctx, queue, r.job)
}

func (s *server) eraseHistory(r *request) (any, error) {
	if err := r.checkNoBody(); err != nil {
		return nil, err
	}
	return nil, s.b.EraseHistory(r.ctx, r.name)
}

// insteadOfEnqueue says what runs a job that has not finished.
var insteadOfEnqueue = map[bourse.JobState]string{
	bourse.JobDead: "replay it instead", bourse.JobScheduled: "promote it instead", bourse.JobRetrying: "promote it instead",
}

func (s *server) enqueueAgain(r *request) (any, error) {
	r.reject(r.checkNoBody())
	job, err := s.findRecord(r)
	if err := cmp.Or(err, s.checkUserID(&job.Message)); err != nil {
		return nil, err
	}
	if !job.Finished {
		return nil, apierror.New("precondition", "the job %.255q is %s and still in the queue %.255q; %s", r.job, job.State, job.Queue,
			cmp.Or(insteadOfEnqueue[job.State], "it runs without being enqueued again"))
	}
	m := job.Message
	m.ID = "" // Dedup.Window and Inbox remember the old ID, and would drop the copy.
	m.Delay = 0
	m.DeliverAt = time.Time{}
	identity.Drop(m.Headers) // No flow waits for the copy, and it has no row in an outbox.
	return confirmToJSON(s.b.Submit(r.ctx, r.queueToRun(&job), m))
}

// queueToRun returns the queue for the copy of a finished job. A dead letter that was cancelled has finished in its dead-letter queue,
// where a copy would not run.
func (r *request) queueToRun(job *bourse.JobRecord) string {
	replayed := slices.ContainsFunc(job.Deaths, func(d bourse.Death) bool { return d.Queue == job.Queue })
	if job.State != bourse.JobCancelled || len(job.Deaths) == 0 || replayed {
		return job.Queue
	}
	death := job.Deaths[0]
	source, _ := r.read.Queue(death.Queue)
	if death.Reason == bourse.ReasonExpired && source.History.Window <= 0 { // It has only waited there, as for RabbitMQ's delays.
		return job.Queue
	}
	return death.Queue
}
