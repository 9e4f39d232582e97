package cli

import (
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"slices"
	"strconv"
	"strings"

	"github.com/boursemq/bourse"
)

// actionResult is the API's response to an action on all matching messages.
type actionResult struct {
	Matched   int   `json:"matched"`
	Done      int   `json:"done"`
	Skipped   int   `json:"skipped"`
	Failed    int   `json:"failed"`
	Orphans   int   `json:"orphans,omitempty"`
	Awaiting  int   `json:"awaiting,omitempty"`
	Suspended int64 `json:"suspended,omitempty"`
	Complete  bool  `json:"complete"`
	Failures  []struct {
		Seq     string `json:"seq"`
		ID      string `json:"message_id"`
		Type    string `json:"type"`
		Message string `json:"message"`
	} `json:"failures,omitempty"`
}

func (o *actionResult) add(more actionResult) {
	o.Matched += more.Matched
	o.Done += more.Done
	o.Skipped += more.Skipped
	o.Failed += more.Failed
	o.Orphans += more.Orphans
	o.Awaiting += more.Awaiting
	o.Suspended += more.Suspended
	o.Complete = o.Complete && more.Complete
	o.Failures = append(o.Failures, more.Failures...)
}

// actionFlags are for the commands that call runAction.
var actionFlags = slices.Concat([]Flag{
	{Name: "all", Default: false, Usage: "all messages; required if there is no filter"},
	{Name: "seq", Arg: "N", Default: uint64(0), Usage: "only the message with this sequence number"},
	{Name: "limit", Arg: "N", Default: 0, Usage: "at most N messages"},
	{Name: "dry-run", Default: false, Usage: "count the messages that it would change, print a mark for -until, and change nothing"},
}, filterFlags)

const actionNotes = `The command acts on every matching message. The exit status is 2 if it fails for a message or may have missed one, or
if -id or -seq matches nothing. ` + filterNotes

var replayCommand = Command{
	Name: "replay",
	Args: "FILTER|-all [options] DIR [QUEUE]",
	Does: "moves dead letters from QUEUE, default bourse.parked, back to their source queues",
	Flags: slices.Concat([]Flag{
		{Name: "rate", Arg: "N", Default: 0, Usage: "messages per second; default: unlimited"},
		{Name: "run-orphans", Default: false,
			Usage: "also replay the dead letters that their flow no longer waits for, such as those of a cancelled flow"},
		{Name: "yes", Default: false, Usage: "do not ask on a terminal about such dead letters; without -run-orphans they stay"},
		skipOrphansFlag,
	}, actionFlags),
	More:   actionNotes,
	target: targetAPI,
	run:    replay,
}

func replay(c *call) error { return c.runAction("replayed", new(option[int](c, "rate"))) }

var cancelCommand = Command{
	Name:   "cancel",
	Args:   "FILTER|-all [options] DIR QUEUE",
	Does:   "permanently deletes messages, in any state",
	Flags:  slices.Concat(flowWarningFlags, actionFlags),
	More:   actionNotes,
	target: targetAPI,
	run:    cancel,
}

func cancel(c *call) error { return c.runAction("cancelled", nil) }

var abortCommand = Command{
	Name:  "abort",
	Args:  "[FILTER|-all] [options] DIR QUEUE [ID]",
	Does:  "permanently deletes jobs, and stops their handlers",
	Flags: slices.Concat(flowWarningFlags, actionFlags),
	More: `Like cancel, but a handler that is running the job is stopped. With ID the command removes one job.
If no job in QUEUE has the ID, it removes the dead letter of that job.
` + "\n" + actionNotes,
	target: targetAPI,
	run:    abort,
}

func abort(c *call) error { return c.runAction("aborted", nil) }

// abortByID runs bourse abort with an ID.
func (c *call) abortByID(queue, id string, yes bool) error {
	check := func(api *apiClient) (bool, error) {
		if api.offline {
			found, err := api.matching(queue, "", url.Values{"id": {id}}, false, false)
			if err != nil {
				return false, err
			}
			if found.messages == 0 && !c.hasDeadLetter(api, queue, id) {
				return false, fmt.Errorf("no message of %s matches", quoteName(queue))
			}
		}
		if !strings.Contains(id, "/") { // only the ID of a flow's step contains a slash
			return true, nil
		}
		return true, c.confirmFlows(api, queue, url.Values{"step": {id}}, yes)
	}
	return c.changing(check, func(api *apiClient) error {
		if err := api.call(http.MethodPost, "/queues/-/jobs/-/abort", ofJob(queue, id), nil, nil); err != nil {
			return err
		}
		return c.printActionResult(actionResult{Matched: 1, Done: 1, Complete: true}, "aborted", nil)
	})
}

// hasDeadLetter reports whether a job of a queue is a dead letter. It is false after an error, as for a shard, which no search can name.
func (c *call) hasDeadLetter(api *apiClient, queue, id string) bool {
	dead := &selectedJobs{States: map[string]int{}}
	err := c.selectJobs(api, &jobAction{route: "abort"}, url.Values{"queue": {queue}, "id": {id}, "state": {"dead"}}, dead)
	return err == nil && dead.Jobs > 0
}

// runAction runs bourse replay, cancel or abort. done is the verb of the report, such as "replayed". rate is nil for cancel and abort,
// which have neither -rate nor a default queue.
func (c *call) runAction(done string, rate *int) error {
	filter := c.filter()
	all := option[bool](c, "all")
	seq := option[uint64](c, "seq")
	limit := option[int](c, "limit")
	dry := option[bool](c, "dry-run")
	yes := option[bool](c, "yes")
	least, most := 1, 1
	if rate != nil {
		least = 0
	} else if c.name == "abort" {
		most = 2
	}
	if err := c.target(least, most); err != nil {
		return err
	}
	if len(c.args) == 2 {
		if len(filter) > 0 || slices.ContainsFunc([]string{"all", "seq", "limit", "dry-run"}, c.given) {
			return errors.New("ID cannot be combined with a filter or another option of abort; use -id instead")
		}
		return c.abortByID(c.args[0], c.args[1], yes)
	}
	queue := append(c.args, bourse.ParkingQueue)[0]
	one, err := c.oneBySeq(seq, filter)
	switch selected := one != "" || len(filter) > len(filter["until"]); { // -until alone is no filter, so it needs -all
	case err != nil:
		return err
	case rate != nil && slices.ContainsFunc(filter["state"], func(s string) bool { return s == "unacked" || s == "dying" }):
		return errors.New("-state: only ready and delayed messages can be replayed")
	case !selected && !all:
		return fmt.Errorf("pass a filter such as -id or -text, or -all; see bourse help %s", c.name)
	case selected && all:
		return errors.New("-all cannot be combined with a filter: without -all, the command acts on all matching messages")
	}
	query, queryOfOne := ofQueue(queue, filter), ofQueue(queue, nil)
	withOrphans := false
	if c.given("limit") { // reject 0: the API reads it as "all", which a script that computes a limit never means
		err = checkRange("limit", limit, 1, 1e9)
		query.Set("limit", strconv.Itoa(limit))
	}
	if rate != nil && *rate != 0 {
		err = firstError(err, checkRange("rate", *rate, 1, 1e9))
		query.Set("rate", strconv.Itoa(*rate))
	} else if rate == nil && all {
		query.Set("all", "true")
	}
	if err != nil {
		return err
	}
	check := func(api *apiClient) (bool, error) {
		found, err := api.matching(queue, one, filter, rate != nil, dry)
		if found.messages == 0 && err == nil && !api.offline { // in a running program, a scan can miss a message that changes its state
			found, err = api.matching(queue, one, filter, rate != nil, dry)
		}
		n := found.messages
		if err == nil && n > 0 && rate == nil {
			removed := filter
			if one != "" {
				removed, err = api.stepQuery(queue, one)
			}
			if err == nil {
				err = c.confirmFlows(api, queue, removed, yes || dry)
			}
		}
		var leftOut orphanCount
		if err == nil && n > 0 && rate != nil {
			withOrphans, leftOut, err = c.decideOnOrphans(api, queue, one, filter, yes || dry)
		}
		switch {
		case err != nil:
			return false, err
		case n == 0 && filter.Has("id"):
			return false, fmt.Errorf("no message of %s matches", quoteName(queue))
		case dry:
			found.messages = max(0, n-leftOut.Orphans)
			if limit > 0 && limit < found.messages {
				found.messages = limit
				found.suspended = 0 // it is unknown how many of them come first
			}
			return false, c.reportDryRun(found, leftOut.Orphans, done)
		case n == 0:
			return false, c.printActionResult(actionResult{Complete: true}, done, nil)
		}
		return true, nil
	}
	return c.changing(check, func(api *apiClient) (err error) {
		if !c.given("timeout") {
			api.timeout = 0
		}
		if rate != nil {
			setOrphanParam(query, withOrphans)
			setOrphanParam(queryOfOne, withOrphans)
		}
		var o actionResult
		switch {
		case one == "":
			err = api.call(http.MethodPost, "/queues/-/"+c.name, query, nil, &o)
		case rate != nil:
			err = api.call(http.MethodPost, one+"/replay", queryOfOne, nil, &o)
		case c.name == "abort":
			err = api.call(http.MethodPost, one+"/abort", ofQueue(queue, nil), nil, nil)
			o = actionResult{Matched: 1, Done: 1, Complete: true}
		default:
			err = api.call(http.MethodDelete, one, ofQueue(queue, nil), nil, nil)
			o = actionResult{Matched: 1, Done: 1, Complete: true}
		}
		if refused, ok := errors.AsType[*apiError](err); err != nil && (!ok || json.Unmarshal(refused.result, &o) != nil) {
			return err
		}
		return c.printActionResult(o, done, err)
	})
}

// matchCount is the number of messages that an action would change.
type matchCount struct {
	messages  int
	suspended int64  // those of messages that are suspended jobs
	mark      string // of the queue at the start of the count
}

// matching counts the messages that an action would change. Unless exact, it stops at the first message.
func (api *apiClient) matching(queue, one string, filter url.Values, replay, exact bool) (found matchCount, err error) {
	if one != "" {
		var m apiMessage
		err := api.getKnown(one, ofQueue(queue, url.Values{"preview": {"0"}}), "seq", &m)
		if exact && replay && (len(m.Deaths) == 0 || m.State != "ready" && m.State != "delayed") {
			return found, err
		}
		found.messages = 1
		if m.Waiting == "suspended" && !replay {
			found.suspended = 1
		}
		return found, err
	}
	path, query := "/queues/-/summary", ofQueue(queue, filter)
	if !exact {
		path = "/queues/-/messages"
		query["limit"] = []string{"1"}
		query["preview"] = []string{"0"}
	} else if replay && !query.Has("state") {
		query["state"] = []string{"ready", "delayed"}
	}
	for {
		var page struct {
			Matched     int
			Suspended   int64
			Deaths      []struct{ Count int }
			OtherDeaths int `json:"other_deaths"`
			Messages    []struct{}
			Next, Mark  string
		}
		if err := api.getKnown(path, query, "scanned", &page); err != nil {
			return matchCount{}, err
		}
		if replay { // a replay skips messages that are not dead letters
			page.Matched = page.OtherDeaths
			page.Suspended = 0
			for _, d := range page.Deaths {
				page.Matched += d.Count
			}
		}
		found.messages += page.Matched + len(page.Messages)
		found.suspended += page.Suspended
		if page.Next == "" || found.messages > 0 && !exact {
			found.mark = page.Mark
			return found, nil
		}
		query.Set("after", page.Next)
		query.Set("until", page.Mark)
	}
}

// reportDryRun prints how many messages an action would change, and how to keep later arrivals out of the real run.
func (c *call) reportDryRun(found matchCount, orphans int, done string) error {
	n, mark := found.messages, found.mark
	result := map[string]any{"matched": n, "dry_run": true}
	if mark != "" {
		result["mark"] = mark
	}
	if orphans > 0 {
		result["orphans"] = orphans
	}
	if found.suspended > 0 {
		result["suspended"] = found.suspended
	}
	err := c.report(result, "%s would be %s%s%s", counted(n, "message"), done, includingSuspended(found.suspended), orphansLeftOut(orphans))
	if mark != "" && n > 0 && !c.json && !c.given("until") {
		c.note("add -until %s to exclude messages that arrive from now on", mark)
	}
	return err
}

// printActionResult prints the result of an action, even if err has ended the action early.
func (c *call) printActionResult(o actionResult, done string, err error) error {
	line := counted(o.Done, "message") + " " + done + includingSuspended(o.Suspended)
	if o.Skipped > 0 {
		line += fmt.Sprintf(", %d skipped: already gone or, for a replay, unacked or not dead letters", o.Skipped)
	}
	line += orphansLeftOut(o.Orphans)
	if !o.Complete && err == nil {
		line += "; -limit is reached"
	}
	return c.reportAction(o, line, err)
}

// reportAction prints the failures of an action and its result. It returns err, or else an error if the action has failed for a message.
func (c *call) reportAction(o actionResult, line string, err error) error {
	for _, f := range o.Failures {
		c.note("message %s, id %s: %s", f.Seq, quoteName(f.ID), f.Message)
	}
	err = firstError(err, c.report(o, "%s", line))
	if err == nil && o.Failed > 0 {
		return fmt.Errorf("%s failed", counted(o.Failed, "message"))
	}
	return err
}
