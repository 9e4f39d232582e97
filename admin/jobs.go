package admin

import (
	"errors"

	"github.com/boursemq/bourse"
)

// jobJSON is a bourse.Status. A result is a string like a body, since a client that parses JSON would round its numbers.
type jobJSON struct {
	MessageID string   `json:"message_id"`
	State     string   `json:"state"`
	Attempt   int      `json:"attempt"`
	Since     timeJSON `json:"since"`
	Place     int      `json:"place,omitempty"`
	Due       timeJSON `json:"due,omitzero"`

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
		MessageID: id, State: string(s.State), Attempt: s.Attempt, Since: timeJSON(s.Since), Place: s.Place, Due: timeJSON(s.Due),
		Reason: s.Reason, Where: s.Where,
	}
	j.LastError, j.LastErrorBase64 = textOrBase64([]byte(s.LastError))
	j.Note, j.NoteBase64 = textOrBase64([]byte(s.Note))
	j.Result, j.ResultBase64 = textOrBase64(s.Result)
	return j
}

// withStatusAdvice says what to do about a queue that has no Queue.Status.
func withStatusAdvice(queue string, err error) error {
	if wrong, ok := errors.AsType[*bourse.InvalidError](err); ok && wrong.Field == "Queue.Status" {
		return invalid("status", "is not set for the queue %.255q, so it keeps no status of jobs; declare it with status.window_ms", queue)
	}
	return err
}

func (s *server) getJob(r *request) (any, error) {
	if err := r.checked(); err != nil {
		return nil, err
	}
	status, err := s.b.Status(r.ctx, r.name, r.job)
	return jobToJSON(r.job, &status), withStatusAdvice(r.name, err)
}

func (s *server) abortJob(r *request) (any, error) {
	if err := r.checked(); err != nil {
		return nil, err
	}
	return nil, s.b.Abort(r.ctx, r.name, r.job)
}
