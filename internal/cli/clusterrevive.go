package cli

import (
	"encoding/json"
	"errors"
	"fmt"
	"net/http"

	"github.com/boursemq/bourse/engine"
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
	run := c.reading // the time that a person takes to answer does not count, so -timeout limits each of the two requests
	if yes {
		run = func(f func(*apiClient) error) error { return c.within(0, f) }
	}
	return run(func(api *apiClient) error {
		if err := checkVoters(api); err != nil {
			return err
		}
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
		c.note("the revival takes about 15 seconds, and continues if this command ends")
		body, _ := json.Marshal(map[string]string{"plan": plan.v.Plan}) // a string cannot fail
		if err := api.call(http.MethodPost, path, ofQueue(queue, nil), body, nil); err != nil || c.json {
			return err
		}
		return c.printLine("%s is revived; bourse cluster moves shows its replicas being rebuilt", quoteName(queue))
	})
}

// checkVoters returns an error if most voters are down. The request for a plan would wait for them until -timeout.
func checkVoters(api *apiClient) error {
	var v clusterView
	if err := api.get("/cluster", nil, &v); errors.Is(err, errUnreachable) {
		return err
	}
	voters, down := 0, 0
	for _, m := range v.Members { // none after another error, which the next request explains
		if engine.MemberRole(m.Role) != engine.RoleVoter {
			continue
		}
		voters++
		if engine.MemberState(m.State) == engine.MemberDown {
			down++
		}
	}
	if down == 0 && v.lacksMajority() {
		return fmt.Errorf("a revival needs a majority of the voters: %s; bourse cluster shows what it waits for", v.Health.WhyNotReady)
	}
	if down == 0 || 2*down < voters || v.Health == nil || v.Health.Ready {
		return nil
	}
	return fmt.Errorf("a revival needs a majority of the voters, and %d of %d are down. Start them with their volumes; if those are "+
		"lost, use bourse-node recover", down, voters)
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
