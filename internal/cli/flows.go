package cli

import (
	"cmp"
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"slices"
	"strings"
	"time"

	"github.com/boursemq/bourse/flow"
)

// flowRow is a flow in a response of the API.
type flowRow struct {
	ID, Name, State         string
	Started, Ended, Expires string
	OnDead                  string `json:"on_dead"`
	Open, Stopping          bool
	Counts                  flow.Counts
	Queues                  []string
	DeadLetterQueues        []string `json:"dead_letter_queues"`

	Outcome, Attention, Deadline string
	Reason                       struct{ Cause, Text string }
	Recoverable                  bool
	Resumed                      int
	OnFailure                    bool    `json:"on_failure"`
	TimeoutMillis                float64 `json:"timeout_ms"`
}

// attentionWords has a label and a remedy for each value of the API's field attention.
var attentionWords = map[string]struct{ label, remedy string }{
	"compensation": {"not undone", "OnFailure is dead or was removed; replay its dead letter, or undo the work by hand"},
	"replay":       {"needs a replay", "use retry-flow, skip-step or replay, or cancel-flow"},
	"retry":        {"can be retried", "use retry-flow or skip-step, or give it up with cancel-flow"},
	"no_consumer":  {"no consumer", "start a worker"},
}

func (f *flowRow) attentionLabel() string {
	return cmp.Or(attentionWords[f.Attention].label, f.Attention)
}

// stepRow is a step in a response of the API.
type stepRow struct {
	job
	Name, Queue string
	After       []string
	AddedBy     string `json:"added_by"`
	Dropped     bool   `json:"result_dropped"`
	Activity    *stepActivity

	Callback, Optional bool
}

// stepActivity says why an active step has not ended yet.
type stepActivity struct {
	job         // State, Due and the last error
	Attempts    int
	NoConsumer  bool `json:"no_consumer"`
	Paused      bool
	GroupPaused bool `json:"group_paused"`
}

var activityStates = map[string]string{
	"limited": "held by a limit of its queue", "in_transit": "in transit", "unknown": "its queue has not answered",
}

// String describes a on one line.
func (a *stepActivity) String() string {
	parts := []string{cmp.Or(activityStates[a.State], escapeText(a.State))}
	if a.Due != "" {
		parts[0] += " until " + localTime(a.Due)
	}
	if a.Paused {
		parts = append(parts, "queue paused")
	}
	if a.GroupPaused {
		parts = append(parts, "message group paused")
	}
	if a.NoConsumer {
		parts = append(parts, "no consumer")
	}
	if a.State == "running" {
		parts = append(parts, fmt.Sprint("attempt ", a.Attempts))
	} else if a.Attempts > 0 {
		parts = append(parts, counted(a.Attempts, "failed attempt"))
	}
	if lastError := a.LastError + string(a.LastErrorBase64); lastError != "" {
		parts = append(parts, "last error: "+shortened(escapeText(lastError), 60))
	}
	return strings.Join(parts, ", ")
}

// quoteNames joins names with commas, and quotes them where needed.
func quoteNames(names []string) string {
	all := make([]string, len(names))
	for i, name := range names {
		all[i] = quoteName(name)
	}
	return strings.Join(all, ", ")
}

var flowsCommand = Command{
	Name: "flows",
	Args: "[options] DIR",
	Does: "lists the flows that are running or retained, newest first",
	Flags: []Flag{
		{Name: "state", Arg: "STATE", Default: repeated{}, Usage: "only running, done, failed or cancelled flows"},
		{Name: "name", Arg: "NAME", Default: repeated{}, Usage: "only the flows with exactly this name"},
		{Name: "attention", Default: false,
			Usage: "only the flows that wait for a replay, can be retried, are not undone, or have steps without a consumer"},
		{Name: "limit", Arg: "N", Default: 50, Usage: "at most N flows; 0: all; default 50, and all with -json"},
	},
	target: targetAPI,
	run:    listFlows,
}

func listFlows(c *call) error {
	query := c.queryOf("state", "name")
	attention := option[bool](c, "attention")
	if err := c.target(0, 0); err != nil {
		return err
	}
	if attention {
		query.Set("attention", "true")
	}
	heads := []any{"started", "id", "name", "state", "steps", "waiting", "active", "done", "dead", "cancelled", "note"}
	return listPages(c, "/flows", query, "flows", heads, func(f flowRow) []any {
		n := f.Counts
		notes := slices.DeleteFunc([]string{f.attentionLabel(), f.Reason.Text}, func(note string) bool { return note == "" })
		return []any{
			localTime(f.Started), quoteName(f.ID), cmp.Or(quoteName(f.Name), "-"), f.State,
			n.Total, n.Waiting, n.Active, n.Done, n.Dead, n.Cancelled, cmp.Or(shortened(escapeText(strings.Join(notes, ": ")), 70), "-"),
		}
	})
}

var flowCommand = Command{
	Name: "flow",
	Args: "[options] DIR ID",
	Does: "shows the status of a flow",
	Flags: []Flag{
		{Name: "wait", Arg: "TIME", Default: time.Duration(0),
			Usage: "wait up to this long for the flow to end; the exit status is then 0 only if the flow is done"},
	},
	target: targetAPI,
	run:    showFlow,
}

func showFlow(c *call) error {
	wait := option[time.Duration](c, "wait")
	if err := firstError(c.target(1, 1), checkRange("wait", wait, 0, 1000*time.Hour)); err != nil {
		return err
	}
	return c.reading(func(api *apiClient) error {
		var answer withJSON[flowRow]
		err := api.await(wait, url.Values{"flow": c.args}, func(query url.Values) (bool, error) {
			answer = withJSON[flowRow]{}
			err := api.getKnown("/flows/-", query, "counts", &answer)
			return answer.v.State != "running", err
		})
		if err != nil {
			return err
		}
		err = c.printFlow(answer)
		if err == nil && c.given("wait") && answer.v.State != "done" {
			return errors.New("the flow's state is " + answer.v.State)
		}
		return err
	})
}

func (c *call) printFlow(answer withJSON[flowRow]) error {
	if c.json {
		return c.printJSON(answer)
	}
	f, n, t := answer.v, answer.v.Counts, newTable(c.out)
	if f.Stopping && f.State == "running" {
		f.State += ", being cancelled"
	} else if f.Outcome != "" && f.State == "running" {
		f.State += ", ending as " + f.Outcome
	} else if f.Open {
		f.State += ", expects more steps"
	}
	steps := fmt.Sprintf("%d: %d waiting, %d active, %d done, %d dead, %d cancelled",
		n.Total, n.Waiting, n.Active, n.Done, n.Dead, n.Cancelled)
	if n.Skipped > 0 {
		steps += fmt.Sprintf(", %d skipped", n.Skipped)
	}
	var attention, onFailure, timeout, resumed string
	if words, known := attentionWords[f.Attention]; known {
		attention = words.label + ": " + words.remedy
	}
	if f.OnFailure {
		onFailure = "OnFailure undoes its work"
	}
	if f.OnFailure && f.Attention == "replay" {
		onFailure += ", but only after cancel-flow or a timeout, since the flow waits for a replay"
	}
	if f.TimeoutMillis > 0 {
		timeout = time.Duration(f.TimeoutMillis * float64(time.Millisecond)).String()
	}
	if f.Resumed > 0 {
		resumed = counted(f.Resumed, "time")
	}
	for _, field := range [][2]string{
		{"id", quoteName(f.ID)}, {"name", quoteName(f.Name)}, {"state", f.State}, {"reason", f.Reason.Text},
		{"attention", cmp.Or(attention, f.Attention)}, {"steps", steps}, {"on a dead step", f.OnDead}, {"on a failure", onFailure},
		{"timeout", timeout}, {"times out", f.Deadline}, {"resumed", resumed},
		{"queues", quoteNames(f.Queues)}, {"dead letters in", quoteNames(f.DeadLetterQueues)}, {"started", f.Started}, {"ended", f.Ended},
		{"kept until", f.Expires},
	} {
		if field[1] != "" {
			t.row(field[0], field[1])
		}
	}
	return t.flush()
}

var stepsCommand = Command{
	Name: "steps",
	Args: "[options] DIR ID",
	Does: "lists the steps of a flow, with their results",
	Flags: []Flag{
		{Name: "state", Arg: "STATE", Default: repeated{}, Usage: "only waiting, active, done, dead, cancelled or skipped steps"},
		{Name: "step", Arg: "NAME", Default: repeated{}, Usage: "only this step; may be repeated"},
		{Name: "limit", Arg: "N", Default: 50, Usage: "at most N steps; 0: all; default 50, and all with -json"},
	},
	More: `The jobs of a batch are listed in order, and named steps in no particular order. With -json each step is one line,
with its whole result. In place of a result, an active step has what it waits for, its attempts and its last error.
`,
	target: targetAPI,
	run:    listSteps,
}

func listSteps(c *call) error {
	query := c.queryOf("state", "step")
	if err := c.target(1, 1); err != nil {
		return err
	}
	query["flow"] = c.args
	heads := []any{"step", "state", "queue", "kind", "after", "result"}
	return listPages(c, "/flows/-/steps", query, "steps", heads, func(s stepRow) []any {
		after, outcome := quoteNames(s.After), s.outcome()
		if after == "" && s.AddedBy != "" {
			after = "added by " + quoteName(s.AddedBy)
		}
		if s.Dropped {
			outcome = "(dropped)"
		}
		if s.Activity != nil {
			outcome = s.Activity.String()
		}
		if s.Optional {
			s.State += " (optional)"
		}
		return []any{
			quoteName(s.Name), s.State, cmp.Or(quoteName(s.Queue), "-"), cmp.Or(quoteName(s.Kind), "-"),
			cmp.Or(shortened(after, 40), "-"), outcome,
		}
	})
}

var cancelFlowCommand = Command{
	Name: "cancel-flow",
	Args: "[-yes] DIR ID",
	Does: "removes the steps of a flow that have not ended, and stops their handlers",
	Flags: []Flag{
		{Name: "yes", Default: false, Usage: "do not ask on a terminal before giving up a failed flow that could be retried"},
	},
	target: targetAPI,
	run:    cancelFlow,
}

func cancelFlow(c *call) error {
	yes := option[bool](c, "yes")
	if err := c.target(1, 1); err != nil {
		return err
	}
	id, query := c.args[0], url.Values{"flow": c.args}
	report := "%s is being cancelled"
	check := func(api *apiClient) (bool, error) {
		var f flowRow
		err := api.getKnown("/flows/-", query, "counts", &f)
		if f.Attention == "retry" {
			report = "%s stays failed, and can no longer be retried"
			c.note("%s has failed. This gives it up, and permanently deletes the jobs that a retry needs.", quoteName(id))
			return true, c.confirmWarning(yes)
		}
		if err == nil && f.State != "running" {
			return false, c.report(map[string]any{"flow": id, "cancelled": false}, "%s has already ended: %s", quoteName(id), f.State)
		}
		return true, err
	}
	return c.changing(check, func(api *apiClient) error {
		if err := api.call(http.MethodPost, "/flows/-/cancel", query, nil, nil); err != nil {
			return err
		}
		return c.report(map[string]any{"flow": id, "cancelled": true}, report, quoteName(id))
	})
}
