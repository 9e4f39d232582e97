package admin

import (
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/admin/internal/apierror"
	"github.com/boursemq/bourse/admin/internal/apijson"
	"github.com/boursemq/bourse/internal/backend"
	"github.com/boursemq/bourse/internal/jobs/jobsearch"
	"github.com/boursemq/bourse/internal/jobs/orphan"
	"github.com/boursemq/bourse/internal/model"
)

// The route that searches, counts and selects the jobs of all queues.

const (
	jobSearchPath   = "job-records"
	jobFilterParams = "q queue state id seq kind group_id since until error arg shard dying " + sharedFilterParams
	// sharedFilterParams are those of filterParams that mean the same for jobs.
	sharedFilterParams = "text header routing_key waiting min_age_ms max_age_ms died_in reason note"
)

type recordListJSON struct {
	Now         apijson.Time    `json:"now"`
	Jobs        []listedJobJSON `json:"jobs,omitzero"`
	Next        string          `json:"next,omitempty"`
	Unreadable  int             `json:"unreadable,omitempty"`
	Unavailable []string        `json:"unavailable,omitempty"`

	Figures []figureJSON `json:"figures,omitzero"`
	Partial []string     `json:"partial,omitempty"`

	Selected *selectedJSON `json:"selected,omitempty"`
}

// listedJobJSON is a job in a list. Until it has finished, it also has what a client needs to act on it.
type listedJobJSON struct {
	*recordJSON
	Actions    []string      `json:"actions,omitempty"`
	Selection  string        `json:"selection,omitempty"`
	Waiting    string        `json:"waiting,omitempty"`
	Deliveries int           `json:"deliveries,omitempty"`
	Failures   int           `json:"failures,omitempty"`
	Shard      string        `json:"shard,omitempty"`
	Orphan     orphan.Reason `json:"orphan,omitempty"`
}

type figureJSON struct {
	Kind     string         `json:"kind"`
	State    string         `json:"state"`
	Jobs     int            `json:"jobs"`
	Failures int            `json:"failures"`
	Ran      apijson.Millis `json:"ran_ms"`
}

func (s *server) searchJobs(r *request) (any, error) {
	now := s.clock.Now()
	search := newJobSearch(r, now)
	after := r.single("after")
	limit := r.number("limit", defaultLimit, 1, backend.MaxJobsLimit)
	preview := r.number("preview", listPreviewBytes, 0, bourse.MaxBodyBytes)
	count := r.flag("count")
	action := r.choice("select", jobActions...)
	selects := r.query.Has("select")
	switch {
	case r.paramErr != nil:
		return nil, r.paramErr
	case count && after != "":
		return nil, apierror.Invalid("after", "cannot be combined with count")
	case selects && (count || r.query.Has("limit")):
		return nil, apierror.Invalid("select", "takes all jobs that match, so it cannot be combined with count or limit")
	}
	if err := search.connect(r, s.b); err != nil {
		return nil, err
	}
	list := &recordListJSON{Now: apijson.Time(now)}
	var page jobsearch.Page
	var err error
	switch {
	case count:
		list.Figures, list.Partial, err = countJobs(r, search)
		s.history.invalidate() // The next statistics tell a client whether jobs have moved during the count.
	case selects:
		list.Selected, page, err = s.selectJobs(r, search, action, after)
	default:
		page, err = search.Find(r.ctx, after, limit)
		list.Jobs = s.listJobs(r, search, page.Jobs, preview)
	}
	list.Next = page.Next
	list.Unreadable = page.Unreadable
	list.Unavailable = page.Unavailable
	return list, err
}

// jobSearch is the search that the parameters of a request describe.
type jobSearch struct{ jobsearch.Search }

// newJobSearch reads jobFilterParams. An error goes to r.paramErr.
func newJobSearch(r *request, now time.Time) *jobSearch {
	search := &jobSearch{}
	search.Queues = r.query["queue"]
	search.Filter = backend.JobFilter{
		States: r.query["state"], ID: r.single("id"), Seq: r.seqParam(), Kind: r.single("kind"), GroupID: r.single("group_id"),
		Since: jobsearch.InstantOf(r.timeParam("since", now)), Until: jobsearch.InstantOf(r.timeParam("until", now)),
		Error: r.single("error"), Args: r.query["arg"], Text: strings.TrimSpace(r.single("q")),
	}
	if r.query.Has("q") && search.Filter.Text == "" {
		r.reject(apierror.Invalid("q", "is empty"))
	}
	f := &filter{now: now}
	f.read(r, sharedFilterParams)
	shard := r.single("shard")
	dying := r.flag("dying")
	if !f.narrows && shard == "" && !r.query.Has("dying") {
		return search
	}
	search.Keep = func(j *backend.Job) bool {
		if shard != "" && search.shardOf(j) != shard || r.query.Has("dying") && dying != (j.Position.State == model.StateDying) {
			return false
		}
		_, m := viewsOf(j)
		return f.passesTests(m, true)
	}
	return search
}

// connect gives the search its broker.
func (search *jobSearch) connect(r *request, b *bourse.Broker) (err error) {
	broker := backend.PartsOf(b).Backend
	search.Backend = backend.VisibleIn(r.ctx, broker)
	search.Topology, err = broker.CurrentTopology(r.ctx)
	search.DeadLetterQueues = r.read.DeadLetterQueues()
	return err
}

// shardOf returns "" for a job of a queue without shards.
func (search *jobSearch) shardOf(j *backend.Job) string {
	for _, def := range search.Topology.QueuesOf(j.Queue) {
		if def.ID == j.QueueID {
			return def.ShardName()
		}
	}
	return ""
}

// viewsOf returns a job as a record, and as a message with the fields that filters and selections read.
func viewsOf(j *backend.Job) (*bourse.JobRecord, *bourse.Browsed) {
	record, _ := backend.RecordOf(j).(bourse.JobRecord)
	m := &bourse.Browsed{
		Message: record.Message, Locator: record.Locator, State: bourse.State(j.Position.State), EnqueuedAt: record.EnqueuedAt,
		Deaths: record.Deaths, LastError: record.Error, Journal: record.Journal,
	}
	if j.Tries != nil {
		m.Deliveries = int(j.Tries.Deliveries)
		m.Failures = int(j.Tries.Failures)
	}
	if j.State == backend.JobDead && j.DiedIn == "" { // It has not reached a dead-letter queue, so Deaths lacks the cause.
		m.State = bourse.StateDying
		m.Reason = j.Reason
		m.Note = j.Error
	}
	return &record, m
}

func (s *server) listJobs(r *request, search *jobSearch, jobs []backend.Job, preview int) []listedJobJSON {
	list := make([]listedJobJSON, len(jobs))
	var orphans orphanMarks
	for i := range jobs {
		job := &jobs[i]
		record, m := viewsOf(job)
		j := &list[i]
		j.recordJSON = recordToJSON(record, preview)
		if record.Finished {
			continue
		}
		j.Actions = slices.DeleteFunc(slices.Clone(jobActions), func(action string) bool { return !appliesTo(action, job, m) })
		alone := newSelection()
		alone.add(m)
		j.Selection = alone.encode(job.Queue)
		if job.Tries != nil {
			j.Waiting = waitOf(m)
		}
		j.Deliveries = m.Deliveries
		j.Failures = m.Failures
		j.Shard = search.shardOf(job)
		if job.State == backend.JobDead {
			orphans.add(m, &j.Orphan)
		}
	}
	orphans.set(s, r)
	return list
}

func countJobs(r *request, search *jobSearch) (_ []figureJSON, partial []string, _ error) {
	figures, partial, err := search.Count(r.ctx)
	list := []figureJSON{}
	for _, f := range figures {
		list = append(list, figureJSON{f.Kind, f.State, f.Jobs, f.Failures, apijson.Millis(f.Ran)})
	}
	return list, partial, err
}

// seqParam returns the parameter seq, or 0 if it is absent.
func (r *request) seqParam() uint64 {
	text := r.single("seq")
	seq, err := strconv.ParseUint(text, 10, 63)
	if text != "" && (err != nil || seq == 0) {
		r.reject(apierror.Invalid("seq", "is %.40q, want the seq of a job", text))
	}
	return seq
}

// timeParam returns a parameter that is a time, or a duration before now. The result is zero if it is absent.
func (r *request) timeParam(param string, now time.Time) time.Time {
	text := r.single(param)
	if ago, err := apijson.ParseDuration(text); err == nil && ago >= 0 {
		return now.Add(-ago)
	}
	at, err := time.Parse(time.RFC3339, strings.Replace(text, " ", "+", 1)) // The unescaped + of a zone arrives as a space.
	if text != "" && err != nil {
		r.reject(apierror.Invalid(param, "is %.40q, want a time such as 2030-01-31T09:00:00Z, or how long ago, such as 24h", text))
	}
	return at
}
