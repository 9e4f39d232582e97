package admin

import (
	"context"
	"errors"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/admin/internal/apierror"
	"github.com/boursemq/bourse/admin/internal/apijson"
	"github.com/boursemq/bourse/internal/backend"
	"github.com/boursemq/bourse/internal/finished"
)

// jobJSON is the JSON form of a bourse.Status. The result is a string, like a body, because a client that parsed it as JSON would round its
// numbers.
type jobJSON struct {
	MessageID string       `json:"message_id"`
	Kind      string       `json:"kind,omitempty"` // only in a list
	Shard     string       `json:"shard,omitempty"`
	State     string       `json:"state"`
	Attempt   int          `json:"attempt"`
	Since     apijson.Time `json:"since"`
	Place     int          `json:"place,omitempty"`
	Due       apijson.Time `json:"due,omitzero"`

	Progress  *progressJSON `json:"progress,omitempty"`
	LastEntry *entryJSON    `json:"last_entry,omitempty"`
	Journal   []entryJSON   `json:"journal,omitempty"`

	LastError       string `json:"last_error,omitempty"`
	LastErrorBase64 string `json:"last_error_base64,omitempty"`

	Reason     string   `json:"reason,omitempty"`
	Note       string   `json:"note,omitempty"`
	NoteBase64 string   `json:"note_base64,omitempty"`
	Where      []string `json:"where,omitempty"`

	Result       string `json:"result,omitempty"`
	ResultBase64 string `json:"result_base64,omitempty"`
}

func jobToJSON(id string, s *bourse.Status) *jobJSON {
	j := &jobJSON{
		MessageID: id, State: string(s.State), Attempt: s.Attempt, Since: apijson.Time(s.Since), Place: s.Place, Due: apijson.Time(s.Due),
		Reason: s.Reason, Where: s.Where, Shard: s.Shard, Progress: progressToJSON(s.Progress),
		LastEntry: lastEntryToJSON(s.Journal), Journal: journalToJSON(s.Journal),
	}
	j.LastError, j.LastErrorBase64 = apijson.TextOrBase64([]byte(s.LastError))
	j.Note, j.NoteBase64 = apijson.TextOrBase64([]byte(s.Note))
	j.Result, j.ResultBase64 = apijson.TextOrBase64(s.Result)
	return j
}

type progressJSON struct {
	Done             int64  `json:"done"`
	Total            int64  `json:"total,omitempty"`
	Checkpoint       string `json:"checkpoint,omitempty"`
	CheckpointBase64 string `json:"checkpoint_base64,omitempty"`
}

func progressToJSON(p bourse.Progress) *progressJSON {
	if p.IsZero() {
		return nil
	}
	j := &progressJSON{Done: p.Done, Total: p.Total}
	j.Checkpoint, j.CheckpointBase64 = apijson.TextOrBase64(p.Checkpoint)
	return j
}

// withStatusAdvice says what to do about a queue that lacks the setting for a call.
func withStatusAdvice(queue string, err error) error {
	switch bad, _ := errors.AsType[*bourse.InvalidError](err); {
	case bad == nil:
	case bad.Field == "Queue.Status":
		return errNoStatus(queue)
	case bad.Field == "Queue.Status.List":
		return apierror.Invalid("status.list", "is not set for the queue %.255q, so it keeps no list of finished jobs", queue)
	}
	return err
}

func errNoStatus(queue string) error {
	return apierror.Invalid("status",
		"is not set for the queue %.255q, so it keeps no status of jobs; declare it with status.window_ms", queue)
}

func (s *server) getJob(r *request) (any, error) {
	timeout := r.waitParam()
	if err := r.checkNoBody(); err != nil {
		return nil, err
	}
	var status bourse.Status
	ended, err := s.waitAtMost(r, timeout, func(ctx context.Context) (err error) {
		status, err = s.b.Wait(ctx, r.name, r.job)
		return err
	})
	if !ended {
		status, err = s.b.Status(r.ctx, r.name, r.job)
	}
	return jobToJSON(r.job, &status), withStatusAdvice(r.name, err)
}

func (s *server) listFinished(r *request) (any, error) {
	r.single("state")
	opts := finished.Options{
		State: bourse.JobState(r.choice("state", "", "done", "dead", "cancelled")), Kind: r.single("kind"), After: r.single("after"),
		Limit: r.number("limit", finished.DefaultLimit, 1, backend.MaxFinished),
	}
	if r.paramErr != nil {
		return nil, r.paramErr
	}
	page, err := finished.List(r.ctx, s.b, r.name, opts)
	list := make([]*jobJSON, len(page.Jobs))
	for i := range page.Jobs {
		job := &page.Jobs[i]
		list[i] = jobToJSON(job.ID, &job.Status)
		list[i].Kind = job.Kind
	}
	return struct {
		Now  apijson.Time `json:"now"`
		Jobs []*jobJSON   `json:"jobs"`
		Next string       `json:"next,omitempty"`
	}{apijson.Time(s.clock.Now()), list, page.Next}, withStatusAdvice(r.name, err)
}

func (s *server) abortJob(r *request) (any, error) {
	if err := r.checkNoBody(); err != nil {
		return nil, err
	}
	return nil, s.b.Abort(r.ctx, r.name, r.job)
}
