package cli

import (
	"cmp"
	"net/url"
	"strings"
	"time"
)

// job is the status of a job as the API has it.
type job struct {
	ID                              string `json:"message_id"`
	State, Since, Due, Reason, Note string
	Kind, Shard                     string
	Attempt, Place                  int
	LastError                       string `json:"last_error"`
	LastErrorBase64                 []byte `json:"last_error_base64"`
	NoteBase64                      []byte `json:"note_base64"`
	Where                           []string
	Result                          string
	ResultBase64                    []byte `json:"result_base64"`
}

// outcome is the result or the error of j, on one line.
func (j job) outcome() string {
	text := j.Result + string(j.ResultBase64) + j.Note + string(j.NoteBase64)
	if j.Reason != "" {
		text = strings.TrimSuffix(j.Reason+": "+text, ": ")
	}
	return cmp.Or(shortened(harmless(text), 60), "-")
}

// ofJob returns the query of a request whose path has - for both the queue and the id.
func ofJob(queue, id string) url.Values { return ofQueue(queue, url.Values{"job": {id}}) }

const statusHelp = `The state is waiting, running, done, dead or cancelled. The result of a job that is done follows the table.
The queue must have Queue.Status. The exit status is 2 if the id is unknown.
`

func jobStatus(c *call) error {
	if err := c.target(2, 2); err != nil {
		return err
	}
	return c.reading(func(api *client) error {
		var answer kept[job]
		if err := api.getKnown("/queues/-/jobs/-", ofJob(c.args[0], c.args[1]), "state", &answer); err != nil {
			return err
		}
		return c.printJob(answer)
	})
}

// await repeats a long poll until ask reports the end, or the polls have waited for wait in all. In a closed directory nothing runs, so
// there it asks once.
func (api *client) await(wait time.Duration, query url.Values, ask func(url.Values) (ended bool, err error)) error {
	longest := 20 * time.Second // less than proxies allow
	if api.timeout > 0 {
		longest = min(longest, api.timeout/2+1)
	}
	for {
		if wait > 0 && !api.offline {
			query.Set("wait_ms", milliseconds(min(wait, longest)))
		}
		ended, err := ask(query)
		if wait -= longest; err != nil || ended || wait <= 0 || api.offline {
			return err
		}
	}
}

func (c *call) printJob(answer kept[job]) error {
	if c.json {
		return c.printJSON(answer)
	}
	j, t := answer.v, newTable(c.out)
	for _, field := range [][2]any{
		{"id", plain(j.ID)}, {"state", j.State}, {"since", j.Since}, {"attempt", j.Attempt}, {"place", j.Place}, {"due", j.Due},
		{"last error", j.LastError + string(j.LastErrorBase64)}, {"reason", j.Reason}, {"note", j.Note + string(j.NoteBase64)},
		{"dead letter in", plainList(j.Where)},
	} {
		if field[1] != "" && field[1] != 0 {
			t.row(field[0], field[1])
		}
	}
	if result := append(j.ResultBase64, j.Result...); len(result) > 0 {
		return first(t.flush(), c.printBody(result))
	}
	return t.flush()
}
