package cli

import (
	"errors"
	"net/url"
	"slices"
)

var findCommand = Command{
	Name: "find",
	Args: "[options] DIR [ID...]",
	Does: "searches all queues for messages",
	Flags: slices.Concat([]Flag{
		{Name: "queue", Arg: "NAME", Default: "", Usage: "search only this queue; default: all queues"},
		{Name: "limit", Arg: "N", Default: 50, Usage: "at most N messages; 0: all; default 50, and all with -json"},
	}, filterFlags),
	More:   "Without an ID the command scans the messages. The exit status is 2 if none is found.\n" + "\n" + filterNotes,
	target: targetAPI,
	run:    find,
}

func find(c *call) error {
	filter := c.filter()
	only := option[string](c, "queue")
	if err := c.target(0, 1000); err != nil {
		return err
	}
	for _, id := range c.args {
		filter.Add("id", id)
	}
	n, err := c.limit()
	if err != nil {
		return err
	}
	if len(filter) == 0 {
		return errors.New("pass an id, or a filter such as -text; see bourse help find")
	}
	return c.scanning(func(api *apiClient) (err error) {
		l := &listing{call: c, limit: n, withQueue: true}
		if c.given("queue") {
			err = l.scan(api, only, filter)
		} else {
			err = l.scanAll(api, filter)
		}
		if err == nil && l.count == 0 {
			return errors.New("no message matches")
		}
		return l.end(err)
	})
}

// scanAll scans all queues. It includes those that are listed as empty, since the list may be a second old.
func (l *listing) scanAll(api *apiClient, filter url.Values) error {
	queues, err := api.queues("name", allQueues)
	for _, q := range queues {
		if err := l.scan(api, q.v.Name, filter); l.truncated || err != nil && !isGone(err) {
			return err
		}
	}
	return err
}
