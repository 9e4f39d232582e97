package cli

import (
	"fmt"
	"net/http"
	"net/url"
	"slices"
)

var purgeCommand = Command{
	Name: "purge",
	Args: "-all [-yes] DIR QUEUE",
	Does: "permanently deletes all ready and delayed messages",
	Flags: slices.Concat([]Flag{
		{Name: "all", Default: false, Usage: "required; without it the command only says how many messages it would delete"},
	}, flowWarningFlags),
	target: targetAPI,
	run:    purge,
}

func purge(c *call) error {
	all := option[bool](c, "all")
	yes := option[bool](c, "yes")
	if err := c.target(1, 1); err != nil {
		return err
	}
	queue := c.args[0]
	check := func(api *apiClient) (bool, error) {
		q, err := api.queue(queue)
		if err == nil {
			err = c.confirmFlows(api, queue, url.Values{"state": {"ready", "delayed"}}, yes || !all)
		}
		if err == nil && !all {
			err = fmt.Errorf("this would permanently delete %s of %s%s: pass -all, which also deletes later arrivals",
				counted(q.Ready+q.Delayed, "message"), quoteName(queue), includingSuspended(q.Suspended))
		}
		return true, err
	}
	return c.changing(check, func(api *apiClient) error {
		var answer withJSON[struct{ Purged, Suspended int64 }]
		if err := api.call(http.MethodPost, "/queues/-/purge", ofQueue(queue, nil), nil, &answer); err != nil {
			return err
		}
		return c.report(answer, "%s purged%s", counted(answer.v.Purged, "message"), includingSuspended(answer.v.Suspended))
	})
}
