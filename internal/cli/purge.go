package cli

import (
	"fmt"
	"net/http"
	"net/url"
)

func purge(c *call) error {
	all, yes := c.flags.Bool("all", false, ""), c.flags.Bool("yes", false, "")
	if err := c.target(1, 1); err != nil {
		return err
	}
	queue := c.args[0]
	check := func(api *apiClient) (bool, error) {
		q, err := api.queue(queue)
		if err == nil {
			err = c.confirmFlows(api, queue, url.Values{"state": {"ready", "delayed"}}, *yes || !*all)
		}
		if err == nil && !*all {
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
