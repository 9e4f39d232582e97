package cli

import (
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"
)

var eraseCommand = Command{
	Name:  "erase",
	Args:  "[-all] DIR QUEUE [ID]",
	Does:  "permanently erases the history of a job or a queue",
	Flags: []Flag{{Name: "all", Default: false, Usage: "instead of ID: the history of all jobs of the queue"}},
	More: `A finished job is forgotten with its arguments. A job that is still in a queue, or is a dead letter, only loses its
attempts; to be rid of it, cancel it first. For -all, dead letters belong to their dead-letter queue. Queue.Status keeps
outcomes and results. No later backup has the bytes. They leave a stopped directory at once, and a running one
after about a minute.
`,
	target: targetAPI,
	run:    erase,
}

func erase(c *call) error {
	all := option[bool](c, "all")
	if err := c.target(1, 2); err != nil {
		return err
	}
	if all == (len(c.args) == 2) {
		return errors.New("pass either the id of a job or -all")
	}
	queue := c.args[0]
	path := "/queues/-/history"
	query := ofQueue(queue, nil)
	erased := map[string]string{"queue": queue}
	if !all {
		path = "/job-records/-"
		query = url.Values{"queue": {queue}, "job": {c.args[1]}}
		erased["message_id"] = c.args[1]
	}
	check := func(api *apiClient) (bool, error) {
		_, err := api.queue(queue)
		return true, err
	}
	stopped := false
	err := c.changing(check, func(api *apiClient) error {
		if err := api.call(http.MethodDelete, path, query, nil, nil); err != nil {
			return err
		}
		stopped = api.offline
		return c.report(erased, "the history of %s is erased", quoteName(c.args[len(c.args)-1]))
	})
	if err != nil || !stopped {
		return err
	}
	// The broker has closed before it would have removed the bytes by itself.
	if _, err := compact(c.ctx, c.dir, io.Discard); err != nil {
		return fmt.Errorf("the bytes stay in the directory until the next start: %w", err)
	}
	return nil
}
