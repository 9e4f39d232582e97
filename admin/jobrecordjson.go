package admin

import (
	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/admin/internal/apijson"
)

// recordJSON is the JSON form of a bourse.JobRecord. The fields that a messageJSON has too mean the same, apart from the state.
type recordJSON struct {
	Queue      string       `json:"queue"`
	Ref        string       `json:"ref,omitempty"`
	Seq        uint64       `json:"seq,string"`
	State      string       `json:"state"`
	Finished   bool         `json:"finished"`
	EnqueuedAt apijson.Time `json:"enqueued_at"`
	At         apijson.Time `json:"at"`
	Due        apijson.Time `json:"due,omitzero"`

	Attempt     int  `json:"attempt,omitempty"`
	MaxAttempts int  `json:"max_attempts,omitempty"`
	UnknownKind bool `json:"unknown_kind,omitempty"`

	Attempts        []attemptJSON `json:"attempts,omitempty"`
	LastError       string        `json:"last_error,omitempty"`
	LastErrorBase64 string        `json:"last_error_base64,omitempty"`
	Reason          string        `json:"reason,omitempty"`
	DiedIn          string        `json:"died_in,omitempty"`
	Deaths          []deathJSON   `json:"deaths,omitempty"`

	Progress        *progressJSON `json:"progress,omitempty"`
	LastEntry       *entryJSON    `json:"last_entry,omitempty"`
	Journal         []entryJSON   `json:"journal,omitempty"`
	Result          string        `json:"result,omitempty"`
	ResultBase64    string        `json:"result_base64,omitempty"`
	ResultTruncated bool          `json:"result_truncated,omitempty"`

	storedJSON
}

type attemptJSON struct {
	Number      int             `json:"number"`
	Outcome     string          `json:"outcome"`
	Began       apijson.Time    `json:"began"`
	Ran         *apijson.Millis `json:"ran_ms,omitempty"`
	Worker      string          `json:"worker"`
	Error       string          `json:"error,omitempty"`
	ErrorBase64 string          `json:"error_base64,omitempty"`
	Stack       string          `json:"stack,omitempty"`
}

// recordToJSON converts r with up to preview bytes of its body and its result. It leaves out the longer values of its journal.
func recordToJSON(r *bourse.JobRecord, preview int) *recordJSON {
	j := &recordJSON{
		Queue: r.Queue, Seq: r.Seq, State: string(r.State),
		Finished: r.Finished, EnqueuedAt: apijson.Time(r.EnqueuedAt), At: apijson.Time(r.At), Due: apijson.Time(r.Due),
		Attempt: r.Attempt, MaxAttempts: r.MaxAttempts, UnknownKind: r.UnknownKind,
		Reason: r.Reason, DiedIn: r.DiedIn, Deaths: deathsToJSON(r.Deaths),
		Progress: progressToJSON(r.Progress), LastEntry: lastEntryToJSON(r.Journal), Journal: journalToJSON(r.Journal),
		ResultTruncated: len(r.Result) > preview, storedJSON: storedToJSON(&r.Message, preview),
	}
	if !r.Finished {
		j.Ref = r.Token()
	}
	j.LastError, j.LastErrorBase64 = apijson.TextOrBase64([]byte(r.Error))
	j.Result, j.ResultBase64 = apijson.TextOrBase64(previewOfBody(r.Result, preview))
	for i := range r.Attempts {
		j.Attempts = append(j.Attempts, attemptToJSON(&r.Attempts[i]))
	}
	for i := range j.Journal {
		if e := &j.Journal[i]; len(e.Value) > preview {
			e.Omitted = len(e.Value)
			e.Value = ""
		}
	}
	return j
}

func attemptToJSON(a *bourse.Attempt) attemptJSON {
	j := attemptJSON{Number: a.Number, Outcome: a.Outcome, Began: apijson.Time(a.Began), Worker: a.Worker, Stack: a.Stack}
	j.Error, j.ErrorBase64 = apijson.TextOrBase64([]byte(a.Error))
	if !a.Ended.IsZero() {
		j.Ran = new(apijson.Millis(a.Ended.Sub(a.Began)))
	}
	return j
}
