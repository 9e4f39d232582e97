package cli

import (
	"fmt"
	"net/http"
	"net/url"
)

var retryFlowCommand = Command{
	Name: "retry-flow",
	Args: "[-yes] DIR ID",
	Does: "continues a flow that has failed or waits for a replay, from its dead steps",
	Flags: []Flag{
		{Name: "yes", Default: false, Usage: "do not ask on a terminal; what will happen is printed in any case"},
	},
	More: `A flow cannot go on once OnFailure has been released, after a cancel, or while the job of a step is gone.
The error says which it is.
`,
	target: targetAPI,
	run:    retryFlow,
}

func retryFlow(c *call) error {
	yes := option[bool](c, "yes")
	if err := c.target(1, 1); err != nil {
		return err
	}
	id, query := c.args[0], url.Values{"flow": c.args}
	check := func(api *apiClient) (bool, error) {
		var f flowRow
		if err := api.getKnown("/flows/-", query, "counts", &f); err != nil {
			return false, err
		}
		if f.State == "done" || f.Recoverable && f.Reason.Cause == "" && f.Attention == "" {
			return false, c.report(map[string]any{"flow": id, "retried": false}, "%s has nothing to retry: %s", quoteName(id), f.State)
		}
		if !f.Recoverable { // the broker refuses, and says why
			return true, nil
		}
		c.note("This runs the dead steps of %s again, and then those that wait for them or were cancelled. "+
			"Done steps and optional dead ones do not run again.", quoteName(id))
		return true, c.confirmWarning(yes)
	}
	return c.changing(check, func(api *apiClient) error {
		if err := api.call(http.MethodPost, "/flows/-/retry", query, nil, nil); err != nil {
			return err
		}
		return c.report(map[string]any{"flow": id, "retried": true}, "%s is being retried", quoteName(id))
	})
}

var skipStepCommand = Command{
	Name:   "skip-step",
	Args:   "[-yes] DIR ID STEP",
	Does:   "gives up a retrying, dead, cancelled or waiting step, so that its flow goes on without it",
	Flags:  retryFlowCommand.Flags,
	More:   retryFlowCommand.More,
	target: targetAPI,
	run:    skipStep,
}

func skipStep(c *call) error {
	yes := option[bool](c, "yes")
	if err := c.target(2, 2); err != nil {
		return err
	}
	id, name := c.args[0], c.args[1]
	query := url.Values{"flow": {id}, "step": {name}}
	check := func(api *apiClient) (bool, error) {
		var f flowRow
		var page struct{ Steps []stepRow }
		if err := api.getKnown("/flows/-", url.Values{"flow": {id}}, "counts", &f); err != nil {
			return false, err
		}
		if err := api.getKnown("/flows/-/steps", query, "steps", &page); err != nil {
			return false, err
		}
		if len(page.Steps) == 0 {
			return false, fmt.Errorf("flow %s has no step %s, or has forgotten it since it is done", quoteName(id), quoteName(name))
		}
		step := page.Steps[0]
		skippable := step.State == "dead" || step.State == "cancelled" || step.State == "waiting" && !step.Callback ||
			step.Activity != nil && (step.Activity.Attempts > 1 || step.Activity.Attempts == 1 && step.Activity.State != "running")
		if !f.Recoverable || !skippable { // the broker refuses and says why, unless the step is skipped already
			return true, nil
		}
		c.note("This permanently deletes the job and the dead letters of step %s. The steps behind it run without its result, "+
			"and the flow can end as done.", quoteName(name))
		return true, c.confirmWarning(yes)
	}
	return c.changing(check, func(api *apiClient) error {
		if err := api.call(http.MethodPost, "/flows/-/skip", query, nil, nil); err != nil {
			return err
		}
		result := map[string]any{"flow": id, "step": name, "skipped": true}
		return c.report(result, "step %s of %s is skipped", quoteName(name), quoteName(id))
	})
}
