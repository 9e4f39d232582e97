package cli

import (
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
)

// revivalPlan is the answer of GET /queues/{name}/revival.
type revivalPlan struct {
	Plan   string
	Report []string
}

// revive runs bourse cluster revive. With yes it asks no question.
func (c *call) revive(yes bool) error {
	for _, flag := range []string{"probe", "wait"} {
		if c.given(flag) {
			return fmt.Errorf("-%s does not go with revive", flag)
		}
	}
	if err := c.operands(2, 2); err != nil {
		return err
	}
	const path = "/queues/-/revival"
	queue := c.args[1]
	return c.reading(func(api *apiClient) error {
		var plan withJSON[revivalPlan]
		if err := api.getKnown(path, ofQueue(queue, nil), "plan", &plan); err != nil {
			return err
		}
		if err := c.printRevivalPlan(plan); err != nil {
			return err
		}
		if !yes && !(Call{c}).Confirmed("revive") {
			return errors.New(`nothing was changed; to carry out the plan, type "revive" at a terminal, or give -yes`)
		}
		c.note("the revival takes about 15 seconds")
		body, _ := json.Marshal(map[string]string{"plan": plan.v.Plan}) // a string cannot fail
		if err := api.call(http.MethodPost, path, ofQueue(queue, nil), body, nil); err != nil || c.json {
			return err
		}
		return c.printLine("%s is revived; bourse cluster moves shows its replicas being rebuilt", quoteName(queue))
	})
}

func (c *call) printRevivalPlan(plan withJSON[revivalPlan]) error {
	if c.json {
		return c.printJSON(plan)
	}
	for _, paragraph := range plan.v.Report {
		if err := firstError(c.printLine("%s", paragraph), c.printLine("")); err != nil {
			return err
		}
	}
	return nil
}
