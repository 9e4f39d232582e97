package cli

import (
	"cmp"
	"errors"
	"fmt"
	"math"
	"net/url"
	"slices"
	"strconv"
	"strings"

	"github.com/boursemq/bourse"
)

// jobRecord is the record of a job in a response of the API.
type jobRecord struct {
	apiMessage
	Queue, At, Due, Reason string
	DiedIn                 string `json:"died_in"`
	Attempt                int
	MaxAttempts            int  `json:"max_attempts"`
	UnknownKind            bool `json:"unknown_kind"`
	Attempts               []jobAttempt
	Result                 string
	ResultBase64           []byte `json:"result_base64"`
}

type jobAttempt struct {
	Number                               int
	Outcome, Began, Worker, Error, Stack string
	ErrorBase64                          []byte   `json:"error_base64"`
	Ran                                  *float64 `json:"ran_ms"`
}

var jobFilterFlags = []Flag{
	{Name: "search", Arg: "TEXT", Default: repeated{convert: filterText}, parameter: "q",
		Usage: "filter: its whole ID, or a part of its kind, of an error or of a value in its body; case is ignored"},
	{Name: "queue", Arg: "NAME", Default: repeated{convert: filterText},
		Usage: "only this queue, with its dead letters; several: any of them; default: all that you may consume from"},
	{Name: "state", Arg: "STATE", Default: repeated{convert: filterText},
		Usage: "filter: scheduled, waiting, running, retrying, dead, done or cancelled; several: any of them"},
	{Name: "kind", Arg: "KIND", Default: repeated{convert: filterText}, Usage: "filter: a job of this kind"},
	{Name: "group", Arg: "GROUP", Default: repeated{convert: filterText}, parameter: "group_id",
		Usage: "filter: its tenant, or message group"},
	{Name: "arg", Arg: "FIELD=VALUE", Default: repeated{convert: filterText},
		Usage: "filter: a field of its JSON body has this whole value, such as Customer=42 or order.sku=A-7; several: all of them"},
	{Name: "error", Arg: "TEXT", Default: repeated{convert: filterText}, Usage: "filter: in the error of any attempt; case is ignored"},
	{Name: "since", Arg: "WHEN", Default: repeated{convert: filterText},
		Usage: "filter: its latest event or an attempt is not before WHEN: how long ago, such as 24h, or a date such as 2030-01-31T09:00:00Z"},
	{Name: "until", Arg: "WHEN", Default: repeated{convert: filterText}, Usage: "filter: that event or attempt is before WHEN"},
}

var jobsCommand = Command{
	Name: "jobs",
	Args: "[options] DIR [ID...]",
	Does: "searches waiting and finished jobs, shows one, or runs, replays or cancels them",
	Flags: slices.Concat([]Flag{
		{Name: "limit", Arg: "N", Default: 50, Usage: "at most N jobs; 0: all; default 50, and all with -json"},
	}, jobFilterFlags, jobActionFlags),
	More: `The jobs in queues come first, and then the finished ones, newest first. Attempts and finished jobs need Queue.History.
Without an ID the command reads all jobs. With -json each job is one line, with its whole body and result.

With an ID it shows that job in full: attempts, errors, stacks, timeline, arguments and result. Of several jobs with
the ID it prefers one that is still to run, and otherwise the latest. With an ID and a filter it lists all that match.

An action is for the jobs with these IDs, or for all that match the filters. The command counts those to which it
applies, asks for a confirmation, and changes only the counted jobs, so later arrivals are spared. Without a terminal
and without -yes it only prints the count. The exit status is 2 then, and if the action fails for a job. Nothing is
changed unless the action applies to a job with each ID.
`,
	target: targetAPI,
	run:    searchJobs,
}

func searchJobs(c *call) error {
	query := c.filterOf(jobFilterFlags)
	action, err := c.chosenJobAction()
	if err := firstError(err, c.target(0, math.MaxInt)); err != nil {
		return err
	}
	if action != nil {
		return c.actOnJobs(action, query)
	}
	if len(c.args) > 1 {
		return errors.New("too many arguments: several IDs need an action, such as -run")
	}
	whole := strconv.Itoa(bourse.MaxBodyBytes)
	if len(c.args) == 1 {
		if len(query) == 0 || len(query) == 1 && len(query["queue"]) == 1 {
			query.Set("job", c.args[0])
			query.Set("preview", whole)
			return c.scanning(func(api *apiClient) error { return c.showRecord(api, query) })
		}
		query.Set("id", c.args[0])
	}
	if c.json {
		query.Set("preview", whole)
	}
	heads := []any{"time", "queue", "id", "kind", "state", "attempts", "error", "arguments"}
	return listPages(c, "/job-records", query, "jobs", heads, jobRecord.cells)
}

func (j jobRecord) cells() []any {
	attempts := "-"
	if n := len(j.Attempts); n > 0 {
		attempts = strconv.Itoa(j.Attempts[n-1].Number)
	}
	return []any{
		localTime(j.At), quoteName(cmp.Or(j.DiedIn, j.Queue)), quoteName(j.ID), cmp.Or(quoteName(j.Kind), "-"), j.stateText(), attempts,
		j.errorText(), j.preview(),
	}
}

func (j jobRecord) stateText() string {
	if j.UnknownKind {
		return j.State + " (unknown kind)"
	}
	return j.State
}

func (j jobRecord) attemptText() string {
	if j.MaxAttempts == 0 {
		return ""
	}
	return fmt.Sprintf("%d of %d", j.Attempt, j.MaxAttempts)
}

func (c *call) showRecord(api *apiClient, query url.Values) error {
	var answer withJSON[jobRecord]
	if err := api.getKnown("/job-records/-", query, "state", &answer); err != nil {
		return err
	}
	if c.json {
		return c.printJSON(answer)
	}
	j := answer.v
	arrival := j.arrivalLabel()
	if j.DiedIn != "" {
		arrival = "died"
	}
	t := newTable(c.out)
	for _, field := range [][2]string{
		{"id", quoteName(j.ID)}, {"state", j.stateText()}, {"attempt", j.attemptText()},
		{"queue", quoteName(j.Queue)}, {"seq", j.Seq}, {"died in", quoteName(j.DiedIn)},
		{"kind", quoteName(j.Kind)}, {"group", quoteName(j.Group)}, {"flow", quoteName(j.Flow)}, {arrival, j.EnqueuedAt},
		{"latest event", j.At}, {"due", j.Due}, {"reason", j.Reason}, {"last error", j.lastError()},
		{"progress", j.Progress.counts()}, {"checkpoint", j.Progress.checkpoint()},
	} {
		if field[1] != "" {
			t.row(field[0], field[1])
		}
	}
	err := t.flush()
	for _, a := range j.Attempts {
		err = firstError(err, c.printAttempt(a))
	}
	return firstError(err, c.printTimeline(j.Journal),
		c.printTitled("arguments", append(j.Base64, j.Body...)), c.printTitled("result", append(j.ResultBase64, j.Result...)))
}

// printAttempt indents the error and the stack, so that no text of a handler can pass for another attempt.
func (c *call) printAttempt(a jobAttempt) error {
	outcome := a.Outcome
	if a.Ran != nil {
		outcome += " after " + formatAge(*a.Ran)
	}
	err := firstError(c.printLine(""), c.printLine("attempt %d at %s: %s; %s", a.Number, localTime(a.Began), outcome, a.Worker))
	for line := range strings.Lines(strings.TrimSpace(a.Error + string(a.ErrorBase64) + "\n" + a.Stack)) {
		err = firstError(err, c.printLine("  %s", strings.ReplaceAll(strings.TrimSuffix(line, "\n"), "\t", "    ")))
	}
	return err
}

func (c *call) printTitled(title string, body []byte) error {
	if len(body) == 0 {
		return nil
	}
	return firstError(c.printLine(""), c.printLine("%s:", title), c.printBody(body))
}
