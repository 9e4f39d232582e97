package cli

import (
	"net/url"
	"strconv"
	"time"
)

var tailCommand = Command{
	Name: "tail",
	Args: "[options] DIR QUEUE",
	Does: "shows messages as they arrive, without consuming them",
	Flags: []Flag{
		{Name: "n", Arg: "N", Default: 10, Usage: "start with the last N messages that are still available; at most 256"},
		{Name: "count", Arg: "N", Default: 0, Usage: "exit after N messages; default: run until interrupted"},
	},
	More: `tail never consumes messages or slows down consumers, so it can miss some. Five times per second it polls for the newest
256, including those that a consumer has finished, unless they are transient or the broker is a cluster node. Missed
messages are counted on stderr. With -json each message is one line. On a closed directory it prints the latest messages
and exits.
`,
	target: targetAPI,
	run:    tail,
}

func tail(c *call) error {
	n := option[int](c, "n")
	count := option[int](c, "count")
	if err := c.target(1, 1); err != nil {
		return err
	}
	if err := firstError(checkRange("n", n, 0, 256), checkRange("count", count, 0, 1e9)); err != nil {
		return err
	}
	queue, printed := c.args[0], 0
	query := ofQueue(queue, url.Values{"limit": {strconv.Itoa(n)}, "preview": {c.previewBytes()}})
	return c.reading(func(api *apiClient) error {
		return c.follow(200*time.Millisecond, func() (bool, error) {
			var page struct {
				Messages []withJSON[apiMessage]
				Missed   uint64
				Next     string
			}
			if err := api.getKnown("/queues/-/arrivals", query, "next", &page); err != nil {
				return false, err
			}
			query.Del("limit")
			if page.Missed > 0 {
				c.note("%s not shown: too many at once, or gone already", counted(page.Missed, "message"))
			}
			query.Set("after", page.Next)
			for _, m := range page.Messages {
				if err := c.printArrival(api, queue, m); err != nil {
					return false, err
				}
				printed++
				if printed == count {
					return false, nil
				}
			}
			return !api.offline, nil
		})
	})
}

func (c *call) printArrival(api *apiClient, queue string, m withJSON[apiMessage]) error {
	if m.v.Error != "" {
		c.status = exitCorrupt
	}
	if c.json {
		return c.printMessage(api, queue, m)
	}
	at, _ := time.Parse(time.RFC3339, m.v.EnqueuedAt) // the API always sends this format
	return c.printLine("%s  %s  %s  %s  %s  %s", at.Local().Format("2006-01-02 15:04:05.000"), m.v.Seq,
		quoteName(m.v.ID)+m.v.orphanMark(), quoteName(m.v.RoutingKey), formatBytes(m.v.Size), m.v.preview())
}
