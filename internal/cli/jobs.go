package cli

import (
	"cmp"
	"errors"
	"fmt"
	"net/url"
	"strconv"
	"strings"
	"time"
)

// job is the status of a job in a response of the API.
type job struct {
	ID                              string `json:"message_id"`
	State, Since, Due, Reason, Note string
	Kind, Shard                     string
	Progress                        *progress
	LastEntry                       *journalEntry `json:"last_entry"`
	Journal                         []journalEntry
	Attempt, Place                  int
	LastError                       string `json:"last_error"`
	LastErrorBase64                 []byte `json:"last_error_base64"`
	NoteBase64                      []byte `json:"note_base64"`
	Where                           []string
	Result                          string
	ResultBase64                    []byte `json:"result_base64"`
}

// progress is the progress that a handler has saved. Its methods accept nil.
type progress struct {
	Done, Total      int64
	Checkpoint       string
	CheckpointBase64 []byte `json:"checkpoint_base64"`
}

func (p *progress) counts() string {
	switch {
	case p == nil:
		return ""
	case p.Total == 0:
		return strconv.FormatInt(p.Done, 10)
	}
	return fmt.Sprintf("%d/%d", p.Done, p.Total)
}

func (p *progress) checkpoint() string {
	if p == nil {
		return ""
	}
	return p.Checkpoint + string(p.CheckpointBase64)
}

// outcome returns the result or the error of j, on one line.
func (j job) outcome() string {
	text := j.Result + string(j.ResultBase64) + j.Note + string(j.NoteBase64)
	if j.Reason != "" {
		text = strings.TrimSuffix(j.Reason+": "+text, ": ")
	}
	return cmp.Or(shortened(escapeText(text), 60), "-")
}

// ofJob returns the query that names a job, for a request whose path has "-" in place of both the queue and the ID.
func ofJob(queue, id string) url.Values { return ofQueue(queue, url.Values{"job": {id}}) }

var statusCommand = Command{
	Name: "status",
	Args: "[options] DIR QUEUE ID",
	Does: "shows the state, the timeline or the result of a job",
	Flags: []Flag{
		{Name: "wait", Arg: "TIME", Default: time.Duration(0),
			Usage: "wait up to this long for the job to end; the exit status is then 0 only if the job is done"},
	},
	More: `The state is waiting, running, done, dead or cancelled. The result of a job that is done follows the table, as does
the timeline of a durable job. That of a dead job is read from its dead letter.
The queue must have Queue.Status. The exit status is 2 if the id is unknown.
`,
	target: targetAPI,
	run:    jobStatus,
}

func jobStatus(c *call) error {
	wait := option[time.Duration](c, "wait")
	if err := firstError(c.target(2, 2), checkRange("wait", wait, 0, 1000*time.Hour)); err != nil {
		return err
	}
	return c.reading(func(api *apiClient) error {
		var answer withJSON[job]
		err := api.await(wait, ofJob(c.args[0], c.args[1]), func(query url.Values) (bool, error) {
			answer = withJSON[job]{}
			err := api.getKnown("/queues/-/jobs/-", query, "state", &answer)
			return answer.v.State != "waiting" && answer.v.State != "running", err
		})
		if err != nil {
			return err
		}
		if !c.json && len(answer.v.Where) > 0 {
			answer.v.Journal = c.journalOfDeadLetter(api, c.args[0], &answer.v)
		}
		err = c.printJob(answer)
		if err == nil && c.given("wait") && answer.v.State != "done" {
			return errors.New("the job is " + answer.v.State)
		}
		return err
	})
}

// await repeats a long poll until ask reports the end, or the polls have taken wait in total. Nothing runs in a closed directory, so there
// it asks only once.
func (api *apiClient) await(wait time.Duration, query url.Values, ask func(url.Values) (ended bool, err error)) error {
	longest := 20 * time.Second // below the usual timeouts of proxies
	if api.timeout > 0 {
		longest = min(longest, api.timeout/2+1)
	}
	for {
		if wait > 0 && !api.offline {
			query.Set("wait_ms", milliseconds(min(wait, longest)))
		}
		ended, err := ask(query)
		wait -= longest
		if err != nil || ended || wait <= 0 || api.offline {
			return err
		}
	}
}

func (c *call) printJob(answer withJSON[job]) error {
	if c.json {
		return c.printJSON(answer)
	}
	j, t := answer.v, newTable(c.out)
	for _, field := range [][2]any{
		{"id", quoteName(j.ID)}, {"state", j.State}, {"since", j.Since}, {"attempt", j.Attempt}, {"place", j.Place}, {"due", j.Due},
		{"last error", j.LastError + string(j.LastErrorBase64)}, {"reason", j.Reason}, {"note", j.Note + string(j.NoteBase64)},
		{"dead letter in", quoteNames(j.Where)}, {"shard", quoteName(j.Shard)}, {"progress", j.Progress.counts()},
		{"checkpoint", j.Progress.checkpoint()}, {"suspended", j.LastEntry.suspension()},
	} {
		if field[1] != "" && field[1] != 0 {
			t.row(field[0], field[1])
		}
	}
	if result := append(j.ResultBase64, j.Result...); len(result) > 0 {
		return firstError(t.flush(), c.printBody(result))
	}
	return firstError(t.flush(), c.printTimeline(j.Journal))
}

var finishedCommand = Command{
	Name: "finished",
	Args: "[options] DIR QUEUE",
	Does: "lists the jobs that have finished, with their results",
	Flags: []Flag{
		{Name: "state", Arg: "STATE", Default: repeated{}, Usage: "only done, dead or cancelled jobs"},
		{Name: "kind", Arg: "KIND", Default: repeated{}, Usage: "only jobs of this kind"},
		{Name: "limit", Arg: "N", Default: 50, Usage: "at most N jobs; 0: all; default 50, and all with -json"},
	},
	More: `The newest job comes first. With -json each job is one line, with its whole result. The queue must have the
setting Status.List. For other queues, use bourse jobs -state done, which reads Queue.History.
`,
	target: targetAPI,
	run:    finished,
}

func finished(c *call) error {
	query := c.queryOf("state", "kind")
	if err := c.target(1, 1); err != nil {
		return err
	}
	query.Set("name", c.args[0])
	heads := []any{"finished", "id", "kind", "state", "attempts", "result"}
	return listPages(c, "/queues/-/jobs", query, "jobs", heads, func(j job) []any {
		return []any{localTime(j.Since), quoteName(j.ID), cmp.Or(quoteName(j.Kind), "-"), j.State, j.Attempt, j.outcome()}
	})
}
