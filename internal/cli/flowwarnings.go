package cli

import (
	"errors"
	"net/url"
)

// maxNamedFlows limits the number of flows that a warning names.
const maxNamedFlows = 10

// flowWarningFlags are for the commands that call confirmFlows.
var flowWarningFlags = []Flag{
	{Name: "yes", Default: false, Usage: "do not ask on a terminal if this ends a flow; the warning is printed in any case"},
}

// warnOfFlows prints what removing the messages that query selects would do to flows. It reports whether it has printed a warning.
func (c *call) warnOfFlows(api *apiClient, queue string, query url.Values) (warned bool, _ error) {
	query = ofQueue(queue, query)
	effects, unchecked := map[string]string{}, false
	for {
		var page struct {
			Flows      []struct{ ID, Effect, Text string }
			Unchecked  bool
			Next, Mark string
		}
		err := api.getKnown("/queues/-/flows", query, "flows", &page)
		if _, refused := errors.AsType[*apiError](err); refused || errors.Is(err, errNoRoute) { // no leader, or an older release
			c.note("warning: it is unknown whether this ends a flow: %v", err)
			return true, nil
		}
		if err != nil {
			return false, err
		}
		for _, f := range page.Flows {
			if had, known := effects[f.ID]; known && (had == f.Effect || f.Effect != "cancels") {
				continue
			}
			effects[f.ID] = f.Effect
			if len(effects) <= maxNamedFlows {
				c.note("warning: %s", f.Text)
			}
		}
		unchecked = unchecked || page.Unchecked
		if page.Next == "" {
			break
		}
		query.Set("after", page.Next)
		query.Set("until", page.Mark)
	}
	if more := len(effects) - maxNamedFlows; more > 0 {
		c.note("warning: This also affects %s.", counted(more, "more flow"))
	}
	if unchecked {
		c.note("warning: This may end further flows. There are too many to check them all.")
	}
	return len(effects) > 0 || unchecked, nil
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
