package cli

import (
	"errors"
	"fmt"
	"math"
	"net/url"
	"slices"
	"strconv"
	"strings"

	"github.com/boursemq/bourse"
)

type groupRow struct {
	ID               string `json:"group_id"`
	Backlog, Unacked int64
	Suspended        int64
	Share            float64
	Oldest           float64 `json:"oldest_ms"`
	Paused, Full     bool
	Limits           groupLimits
}

type groupPage struct {
	Groups []withJSON[groupRow]
	Next   string
}

// errNoGroup is for an empty argument, which is probably an unset shell variable.
var errNoGroup = errors.New("GROUP is empty, want the ID of a message group; bourse groups QUEUE lists the largest")

func ofGroup(queue, group string) url.Values { return ofQueue(queue, url.Values{"group_id": {group}}) }

func (api *apiClient) group(queue, group string) (g withJSON[groupRow], err error) {
	err = api.getKnown("/queues/-/group", ofGroup(queue, group), "group_id", &g)
	return g, err
}

// configuredGroups returns up to limit groups that are paused or have limits, and whether there may be more.
func (api *apiClient) configuredGroups(queue string, limit int) (all []withJSON[groupRow], more bool, err error) {
	query := ofQueue(queue, nil)
	for {
		var page groupPage
		query.Set("limit", strconv.Itoa(min(limit-len(all), bourse.MaxListedGroups)))
		if err := api.getKnown("/queues/-/groups/configured", query, "groups", &page); err != nil {
			return nil, false, err
		}
		all = append(all, page.Groups...)
		if page.Next == "" || len(all) >= limit {
			return all, page.Next != "", nil
		}
		query.Set("after", page.Next)
	}
}

var groupsCommand = Command{
	Name: "groups",
	Args: "[options] DIR QUEUE [GROUP]",
	Does: "shows the largest message groups (tenants) of a queue, or one of them",
	Flags: []Flag{
		{Name: "configured", Default: false,
			Usage: "list the groups that are paused or have their own limits instead, by ID, even if they are empty"},
		{Name: "limit", Arg: "N", Default: 10, Usage: "at most N groups; default 10, up to 1000; with -configured the default is all"},
	},
	More: `A message group is the messages with one GroupID, such as the jobs of a tenant. For Raft groups see bourse help cluster.
Without GROUP it lists the groups with the largest backlog, that is, ready and delayed messages.

With -json each group is one line. bourse browse -group GROUP lists the messages of a group.
`,
	target: targetAPI,
	run:    listGroups,
}

// listGroups runs bourse groups.
func listGroups(c *call) error {
	configured := option[bool](c, "configured")
	limit := option[int](c, "limit")
	if err := c.target(1, 2); err != nil {
		return err
	}
	switch {
	case len(c.args) == 2:
		return c.showGroup()
	case !configured:
		return c.listLargestGroups(limit)
	case !c.given("limit"):
		return c.listConfiguredGroups(1e9)
	}
	return c.listConfiguredGroups(limit)
}

func (c *call) showGroup() error {
	switch {
	case c.args[1] == "":
		return errNoGroup
	case c.given("configured") || c.given("limit"):
		return errors.New("-configured and -limit are for a list, and cannot be combined with GROUP")
	}
	return c.reading(func(api *apiClient) error {
		g, err := api.group(c.args[0], c.args[1])
		if err != nil {
			return err
		}
		return c.printGroups([]withJSON[groupRow]{g})
	})
}

func (c *call) listLargestGroups(limit int) error {
	if err := checkRange("limit", limit, 1, bourse.MaxListedGroups); err != nil {
		return err
	}
	return c.reading(func(api *apiClient) error {
		var page groupPage
		query := ofQueue(c.args[0], url.Values{"limit": {strconv.Itoa(limit)}})
		if err := api.getKnown("/queues/-/groups", query, "groups", &page); err != nil {
			return err
		}
		if err := c.printGroups(page.Groups); err != nil || c.json {
			return err
		}
		queue, err := api.queue(c.args[0])
		if err != nil {
			return err
		}
		c.noteUnlistedGroups(queue, page.Groups)
		return nil
	})
}

// noteUnlistedGroups says what a list of the largest groups leaves out.
func (c *call) noteUnlistedGroups(queue queueRow, listed []withJSON[groupRow]) {
	switch {
	case len(listed) == 0:
		c.note("no group has a backlog")
	case queue.Groups > len(listed):
		c.note("these are the largest of %d groups", queue.Groups)
	}
	paused := queue.PausedGroups
	for _, g := range listed {
		if g.v.Paused {
			paused--
		}
	}
	if paused > 0 {
		c.note("not listed: %s; see -configured", counted(paused, "paused group"))
	}
}

func (c *call) listConfiguredGroups(limit int) error {
	if err := checkRange("limit", limit, 1, 1e9); err != nil {
		return err
	}
	return c.reading(func(api *apiClient) error {
		all, more, err := api.configuredGroups(c.args[0], limit)
		if err != nil {
			return err
		}
		err = c.printGroups(all)
		if more {
			c.note("stopped after %s; raise -limit for more", counted(len(all), "group"))
		} else if len(all) == 0 && !c.json {
			c.note("no group is paused or has its own limits")
		}
		return err
	})
}

func (c *call) printGroups(groups []withJSON[groupRow]) (err error) {
	if c.json || len(groups) == 0 {
		for _, g := range groups {
			err = firstError(err, c.printJSON(g))
		}
		return err
	}
	columns := []any{"group", "backlog", "share", "unacked", "oldest", "state", "concurrency", "rate"}
	if slices.ContainsFunc(groups, func(row withJSON[groupRow]) bool { return row.v.Suspended > 0 }) {
		columns = append(columns, "suspended")
	}
	t := newTable(c.out, columns...)
	for _, row := range groups {
		g := row.v
		oldest := "-"
		if g.Oldest > 0 {
			oldest = formatAge(g.Oldest)
		}
		cells := []any{
			quoteName(g.ID), g.Backlog, formatShare(g.Share), g.Unacked, oldest, g.state(), g.Limits.concurrency("-"), g.Limits.rate("-"),
			g.Suspended,
		}
		t.row(cells[:len(columns)]...)
	}
	return t.flush()
}

func (g groupRow) state() string {
	var states []string
	if g.Paused {
		states = append(states, "paused")
	}
	if g.Full {
		states = append(states, "full")
	}
	if len(states) == 0 {
		return "-"
	}
	return strings.Join(states, ",")
}

// formatShare formats a fraction as a percentage. It never rounds to 0% or 100% what is not.
func formatShare(share float64) string {
	switch {
	case share > 0 && share < 0.01:
		return "<1%"
	case share < 1:
		return fmt.Sprintf("%.0f%%", min(math.Round(100*share), 99))
	}
	return "100%"
}
