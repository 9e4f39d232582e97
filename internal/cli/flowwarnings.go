package cli

import (
	"errors"
	"net/url"
	"slices"
)

// maxNamedFlows limits the number of flows that a warning names.
const maxNamedFlows = 10

// flowWarningFlags are for the commands that call confirmFlows.
var flowWarningFlags = []Flag{
	{Name: "yes", Default: false, Usage: "do not ask on a terminal if this ends a flow; the warning is printed in any case"},
}

// flowImpacts is what a removal would do to flows.
type flowImpacts struct {
	Flows     []flowImpact
	Unchecked bool
}

type flowImpact struct{ ID, Effect, Text string }

// add keeps one impact for each flow, preferably the one that cancels it.
func (all *flowImpacts) add(more flowImpacts) {
	for _, f := range more.Flows {
		at := slices.IndexFunc(all.Flows, func(had flowImpact) bool { return had.ID == f.ID })
		if at < 0 {
			all.Flows = append(all.Flows, f)
		} else if f.Effect == "cancels" {
			all.Flows[at] = f
		}
	}
	all.Unchecked = all.Unchecked || more.Unchecked
}

// warnOfFlows prints what removing the messages that query selects would do to flows. It reports whether it has printed a warning.
func (c *call) warnOfFlows(api *apiClient, queue string, query url.Values) (warned bool, _ error) {
	query = ofQueue(queue, query)
	var all flowImpacts
	for {
		var page struct {
			flowImpacts
			Next, Mark string
		}
		err := api.getKnown("/queues/-/flows", query, "flows", &page)
		if _, refused := errors.AsType[*apiError](err); refused { // no leader
			c.noteImpacts(all)
			c.note("warning: it is unknown whether this ends a flow: %v", err)
			return true, nil
		}
		if err != nil {
			return false, err
		}
		all.add(page.flowImpacts)
		if page.Next == "" {
			c.noteImpacts(all)
			return len(all.Flows) > 0 || all.Unchecked, nil
		}
		query.Set("after", page.Next)
		query.Set("until", page.Mark)
	}
}

func (c *call) noteImpacts(all flowImpacts) {
	for _, f := range all.Flows[:min(len(all.Flows), maxNamedFlows)] {
		c.note("warning: %s", f.Text)
	}
	if more := len(all.Flows) - maxNamedFlows; more > 0 {
		c.note("warning: This also affects %s.", counted(more, "more flow"))
	}
	if all.Unchecked {
		c.note("warning: This may end further flows. There are too many to check them all.")
	}
}

// confirmFlows calls warnOfFlows before a removal. On a terminal the user has to confirm a warning; a script continues.
func (c *call) confirmFlows(api *apiClient, queue string, query url.Values, yes bool) error {
	warned, err := c.warnOfFlows(api, queue, query)
	if warned {
		return c.confirmWarning(yes)
	}
	return err
}

// confirmWarning asks whether to continue, if the user is at a terminal and has not said yes already.
func (c *call) confirmWarning(yes bool) error {
	if !yes && isTerminal(c.in) && isTerminal(c.errs) && !(Call{c}).Confirmed("yes") {
		return errors.New("nothing was changed")
	}
	return nil
}

// stepQuery returns the query of warnOfFlows for the message at a path.
func (api *apiClient) stepQuery(queue, path string) (url.Values, error) {
	var m struct {
		ID string `json:"message_id"`
	}
	err := api.getKnown(path, ofQueue(queue, url.Values{"preview": {"0"}}), "seq", &m)
	return url.Values{"step": {m.ID}}, err
}
