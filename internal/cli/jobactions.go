package cli

import (
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"net/http"
	"net/url"
	"slices"
	"strconv"
	"strings"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/internal/backend"
)

// jobAction is an option of bourse jobs that changes the jobs.
type jobAction struct {
	option, route string
	done          string // for reports
	appliesTo     string
}

var jobActions = []jobAction{
	{"run", "promote", "made ready to run", "scheduled and retrying jobs that await no signal"},
	{"replay", "replay", "replayed", "dead letters"},
	{"cancel", "cancel", "cancelled", "jobs that have not finished"},
	{"abort", "abort", "aborted", "jobs that have not finished"},
}

var jobActionFlags = []Flag{
	{Name: "run", Default: false, Usage: "action: run the scheduled and retrying jobs now"},
	{Name: "replay", Default: false, Usage: "action: move the dead letters back to their queues"},
	{Name: "cancel", Default: false, Usage: "action: permanently delete the jobs and dead letters; running handlers go on"},
	{Name: "abort", Default: false, Usage: "action: like -cancel, but stop the running handlers"},
	{Name: "all", Default: false, Usage: "with an action: the jobs of all queues; required if there is no filter and no ID"},
	{Name: "yes", Default: false, Usage: "with an action: do not ask to confirm the count; required without a terminal"},
	{Name: "rate", Arg: "N", Default: 0, Usage: "with -replay: jobs per second; default: unlimited"},
	{Name: "run-orphans", Default: false, Usage: "with -replay: also replay the dead letters that their flow no longer waits for"},
	skipOrphansFlag,
}

// chosenJobAction returns nil if the command only searches.
func (c *call) chosenJobAction() (chosen *jobAction, _ error) {
	for i, action := range jobActions {
		if !option[bool](c, action.option) {
			continue
		}
		if chosen != nil {
			return nil, fmt.Errorf("-%s cannot be combined with -%s", chosen.option, action.option)
		}
		chosen = &jobActions[i]
	}
	switch {
	case (c.given("rate") || c.given("run-orphans") || c.given("skip-orphans")) && !option[bool](c, "replay"):
		return nil, errors.New("-rate, -run-orphans and -skip-orphans need -replay")
	case chosen == nil && (c.given("all") || c.given("yes")):
		return nil, errors.New("-all and -yes need an action: -run, -replay, -cancel or -abort")
	case chosen != nil && c.given("limit"):
		return nil, fmt.Errorf("-limit cannot be combined with -%s, which acts on all jobs that match; narrow the search", chosen.option)
	}
	return chosen, checkRange("rate", option[int](c, "rate"), 0, 1e9)
}

// selectedJobs is the jobs that a search has counted for an action.
type selectedJobs struct {
	Jobs, Awaiting int
	Suspended      int64
	States         map[string]int
	Parts          []selectedPart
	Orphans        orphanCount
	Impact         flowImpacts
}

// selectedPart is one request of the action.
type selectedPart struct {
	Queue, Selection string
	State            []string
}

func (all *selectedJobs) add(more *selectedJobs) {
	all.Jobs += more.Jobs
	all.Awaiting += more.Awaiting
	all.Suspended += more.Suspended
	for state, n := range more.States {
		all.States[state] += n
	}
	all.Parts = append(all.Parts, more.Parts...)
	all.Orphans.add(more.Orphans)
	all.Impact.add(more.Impact)
}

// actOnJobs counts the jobs that match a filter and have one of the IDs in c.args, if there are any. After a confirmation it changes
// those jobs and no others.
func (c *call) actOnJobs(action *jobAction, filter url.Values) error {
	narrowed := len(filter) > 0 || len(c.args) > 0
	if all := option[bool](c, "all"); all && narrowed {
		return errors.New("-all cannot be combined with a filter or an ID: without -all, the action is for all jobs that match")
	} else if !all && !narrowed {
		return fmt.Errorf("-%s needs an ID, a filter such as -search or -kind, or -all; see bourse help jobs", action.option)
	}
	selected := &selectedJobs{States: map[string]int{}}
	err := c.scanning(func(api *apiClient) error {
		if len(c.args) == 0 {
			return c.selectJobs(api, action, filter, selected)
		}
		return c.selectNamedJobs(api, action, filter, selected)
	})
	if err != nil {
		return err
	}
	if selected.Awaiting > 0 {
		c.note("this leaves out %s that a signal must wake; see bourse help signal", counted(selected.Awaiting, "job"))
	}
	if selected.Jobs == 0 {
		c.note("-%s is for %s, and none of them matches", action.option, action.appliesTo)
		return c.printJobsResult(actionResult{Complete: true}, action, nil)
	}
	choice := c.chosenForOrphans(option[bool](c, "yes"))
	if err := c.confirmJobs(action, selected, choice); err != nil {
		return err
	}
	params := url.Values{}
	if action.route == "replay" {
		setOrphanParam(params, choice.runs(selected.Orphans))
	}
	return c.withAPI(open, bourse.LocalOptions{}, func(api *apiClient) error { return c.changeSelected(api, action, selected.Parts, params) })
}

// selectJobs adds all jobs that match.
func (c *call) selectJobs(api *apiClient, action *jobAction, filter url.Values, all *selectedJobs) error {
	query := url.Values{"select": {action.route}}
	maps.Copy(query, filter)
	for {
		var page struct {
			Selected    selectedJobs
			Next        string
			Unreadable  int
			Unavailable []string
		}
		if err := api.getKnown("/job-records", query, "selected", &page); err != nil {
			return err
		}
		if page.Unreadable > 0 {
			c.note("warning: %s cannot be read in full, and may be left out", counted(page.Unreadable, "job"))
			c.status = exitCorrupt
		}
		if len(page.Unavailable) > 0 {
			c.note("warning: these queues have no majority, and are left out: %q", page.Unavailable)
			c.status = exitError
		}
		all.add(&page.Selected)
		if page.Next == "" {
			return nil
		}
		query.Set("after", page.Next)
	}
}

// selectNamedJobs adds the jobs with the IDs in c.args. It fails unless the action applies to a job with each ID.
func (c *call) selectNamedJobs(api *apiClient, action *jobAction, filter url.Values, all *selectedJobs) error {
	for _, id := range slices.Compact(slices.Sorted(slices.Values(c.args))) {
		before := all.Jobs
		filter.Set("id", id)
		if err := c.selectJobs(api, action, filter, all); err != nil {
			return err
		}
		if all.Jobs == before {
			return fmt.Errorf("%w; nothing was changed", api.whyNotSelected(action, filter))
		}
	}
	return nil
}

// whyNotSelected explains why the search for an ID has selected no job, and names the action that would.
func (api *apiClient) whyNotSelected(action *jobAction, filter url.Values) error {
	id := quoteName(filter.Get("id"))
	query := url.Values{"limit": {"1"}, "preview": {"0"}}
	maps.Copy(query, filter)
	for {
		var page struct {
			Jobs []struct {
				State   string
				Actions []string
			}
			Next string
		}
		if err := api.getKnown("/job-records", query, "jobs", &page); err != nil {
			return err
		}
		if len(page.Jobs) > 0 {
			j := page.Jobs[0]
			err := fmt.Errorf("the job %s is %s, and -%s is for %s", id, j.State, action.option, action.appliesTo)
			for _, other := range jobActions[:2] { // Removing a job is no other way to run it.
				if slices.Contains(j.Actions, other.route) {
					err = fmt.Errorf("%w; use -%s", err, other.option)
				}
			}
			return err
		}
		if page.Next == "" {
			return fmt.Errorf("no job with the ID %s matches", id)
		}
		query.Set("after", page.Next)
	}
}

// confirmJobs prints the count and the warnings, and returns nil if the user agrees.
func (c *call) confirmJobs(action *jobAction, selected *selectedJobs, choice orphanChoice) error {
	var states []string
	for _, state := range backend.JobStates {
		if n := selected.States[state]; n > 0 {
			states = append(states, fmt.Sprint(n, " ", state))
		}
	}
	c.note("%s would be %s (%s)%s", counted(selected.Jobs, "job"), action.done, strings.Join(states, ", "),
		includingSuspended(selected.Suspended))
	c.noteImpacts(selected.Impact)
	c.noteOrphans(selected.Orphans, choice)
	switch {
	case option[bool](c, "yes"):
		return nil
	case !isTerminal(c.in) || !isTerminal(c.errs):
		return errors.New("nothing was changed; pass -yes to confirm")
	}
	return c.confirmWarning(false)
}

func (c *call) changeSelected(api *apiClient, action *jobAction, parts []selectedPart, params url.Values) error {
	if !c.given("timeout") {
		api.timeout = 0
	}
	sum := actionResult{Complete: true}
	for _, part := range parts {
		query := ofQueue(part.Queue, url.Values{"state": part.State})
		if rate := option[int](c, "rate"); rate > 0 {
			query.Set("rate", strconv.Itoa(rate))
		}
		maps.Copy(query, params)
		body, _ := json.Marshal(map[string][]string{"selections": {part.Selection}}) // Marshal cannot fail for strings.
		var result actionResult
		err := api.call(http.MethodPost, "/queues/-/"+action.route, query, body, &result)
		if refused, ok := errors.AsType[*apiError](err); ok {
			_ = json.Unmarshal(refused.result, &result) // An error without a result has changed nothing.
		} else if err != nil { // Without an answer the count is unknown.
			return fmt.Errorf("queue %s: %w; at least %s %s", quoteName(part.Queue), err, counted(sum.Done, "job"), action.done)
		}
		sum.add(result)
		if err != nil {
			return c.printJobsResult(sum, action, fmt.Errorf("queue %s: %w", quoteName(part.Queue), err))
		}
	}
	return c.printJobsResult(sum, action, nil)
}

// printJobsResult prints the result of an action, even if err has ended the action early.
func (c *call) printJobsResult(o actionResult, action *jobAction, err error) error {
	line := counted(o.Done, "job") + " " + action.done + includingSuspended(o.Suspended)
	if skipped := o.Skipped + o.Awaiting; skipped > 0 {
		line += fmt.Sprintf(", %d skipped: finished or in another state since the count", skipped)
	}
	return c.reportAction(o, line+orphansLeftOut(o.Orphans), err)
}
