package cli

import (
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"strconv"
	"strings"
	"time"
	"unicode"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/admin"
)

// One group has commands and routes of its own, and no option of bourse pause. So neither a missing argument nor a server that does not
// know groups can turn the pause of a group into that of its queue.

// groupLimits are the limits of one group, as the API has them.
type groupLimits struct {
	Concurrency int       `json:"concurrency,omitempty"`
	Rate        groupRate `json:"rate,omitzero"`
}

type groupRate struct {
	Deliveries int         `json:"deliveries"`
	Per        json.Number `json:"per_ms,omitempty"`
	Burst      int         `json:"burst,omitempty"`
}

// concurrency formats the group's own concurrency, or returns unset.
func (l groupLimits) concurrency(unset string) string {
	switch l.Concurrency {
	case 0:
		return unset
	case bourse.NoLimit:
		return "unlimited"
	}
	return strconv.Itoa(l.Concurrency)
}

// rate formats the group's own rate as -rate takes it, or returns unset.
func (l groupLimits) rate(unset string) string {
	r := l.Rate
	switch r.Deliveries {
	case 0:
		return unset
	case bourse.NoLimit:
		return "unlimited"
	}
	per, err := admin.ParseDuration(string(r.Per) + "ms")
	if err != nil || per == 0 {
		per = time.Second
	}
	text := fmt.Sprintf("%d/%v", r.Deliveries, per)
	if per%time.Minute == 0 {
		text = strings.TrimSuffix(text, "0s")
	}
	if per%time.Hour == 0 {
		text = strings.TrimSuffix(text, "0m")
	}
	if r.Burst != 0 && r.Burst != r.Deliveries {
		text += fmt.Sprintf(",burst=%d", r.Burst)
	}
	return text
}

// parseRate reads the value of -rate.
func parseRate(text string, burst int) (groupRate, error) {
	switch {
	case text == "0" && burst == 0:
		return groupRate{}, nil
	case text == "-1" && burst == 0:
		return groupRate{Deliveries: bourse.NoLimit}, nil
	}
	count, period, _ := strings.Cut(text, "/")
	if strings.IndexFunc(period, unicode.IsLetter) == 0 {
		period = "1" + period
	}
	deliveries, errCount := strconv.Atoi(count)
	per, errPeriod := admin.ParseDuration(period)
	if errCount != nil || errPeriod != nil || deliveries <= 0 || per <= 0 {
		return groupRate{}, fmt.Errorf("-rate is %.40q, want deliveries per period, such as 10/s or 5/90s; or 0 or -1, without -burst", text)
	}
	return groupRate{Deliveries: deliveries, Per: json.Number(milliseconds(per)), Burst: burst}, nil
}

// changeGroup runs change on the group that the arguments name, with its present state.
func (c *call) changeGroup(change func(*apiClient, groupRow) error) error {
	queue, id := c.args[0], c.args[1]
	if id == "" {
		return errNoGroup
	}
	var g withJSON[groupRow]
	check := func(api *apiClient) (needed bool, err error) {
		g, err = api.group(queue, id)
		return true, err
	}
	return c.changing(check, func(api *apiClient) error { return change(api, g.v) })
}

// noteIfUnknown warns that a group may be mistyped. That is no error, since a group can be set up before its first message.
func (c *call) noteIfUnknown(g groupRow) {
	if g == (groupRow{ID: g.ID}) {
		c.note("warning: group %s has no messages now; if its ID is mistyped, bourse groups lists the largest", quoteName(g.ID))
	}
}

var pauseGroupCommand = Command{
	Name: "pause-group",
	Args: "DIR QUEUE GROUP",
	Does: "pauses the deliveries of one message group; this survives restarts",
	More: `A paused group accepts messages, and its running jobs finish. Other groups are not affected.
A group need not have messages to be paused. bourse groups -configured lists the paused groups.
Put -- before a GROUP that begins with a dash.
`,
	target: targetAPI,
	run:    pauseGroup,
}

var resumeGroupCommand = Command{
	Name:   "resume-group",
	Args:   "DIR QUEUE GROUP",
	Does:   "resumes the deliveries of a paused message group",
	More:   pauseGroupCommand.More,
	target: targetAPI,
	run:    pauseGroup,
}

// pauseGroup runs bourse pause-group and bourse resume-group.
func pauseGroup(c *call) error {
	if err := c.target(2, 2); err != nil {
		return err
	}
	queue := c.args[0]
	verb := strings.TrimSuffix(c.name, "-group")
	return c.changeGroup(func(api *apiClient, g groupRow) error {
		if err := api.call(http.MethodPost, "/queues/-/group/"+verb, ofGroup(queue, g.ID), nil, nil); err != nil {
			return err
		}
		if verb == "pause" {
			c.noteIfUnknown(g)
		} else if !g.Paused {
			c.note("warning: group %s was not paused; bourse groups -configured lists those that are", quoteName(g.ID))
		}
		result := map[string]any{"queue": queue, "group_id": g.ID, "paused": verb == "pause"}
		return c.report(result, "group %s of %s is %sd", quoteName(g.ID), quoteName(queue), verb)
	})
}

var limitGroupCommand = Command{
	Name: "limit-group",
	Args: "[options] DIR QUEUE GROUP",
	Does: "gives one message group its own concurrency or rate",
	Flags: []Flag{
		{Name: "concurrency", Arg: "N", Default: 0,
			Usage: "how many of its messages may be unacked at once; -1: no limit; 0: the queue's GroupConcurrency"},
		{Name: "rate", Arg: "N/TIME", Default: "0",
			Usage: "its deliveries per period, such as 10/s, 600/h or 5/90s; -1: no limit; 0: the queue's GroupRate"},
		{Name: "burst", Arg: "N", Default: 0, Usage: "with -rate, its deliveries at once after an idle time; default: those of one period"},
		{Name: "reset", Default: false, Usage: "remove both limits, so that those of the queue apply"},
	},
	More:   "A limit that is not named stays as it is. The limits survive restarts, and also the times when the group is empty.\n",
	target: targetAPI,
	run:    limitGroup,
}

// limitGroup runs bourse limit-group.
func limitGroup(c *call) error {
	concurrency := option[int](c, "concurrency")
	rateText := option[string](c, "rate")
	burst := option[int](c, "burst")
	reset := option[bool](c, "reset")
	if err := c.target(2, 2); err != nil {
		return err
	}
	switch {
	case c.given("burst") && !c.given("rate"):
		return errors.New("-burst needs -rate")
	case reset == (c.given("concurrency") || c.given("rate")):
		return errors.New("name the limits with -concurrency or -rate, or else remove them with -reset")
	}
	rate, err := parseRate(rateText, burst)
	if err != nil {
		return err
	}
	queue := c.args[0]
	return c.changeGroup(func(api *apiClient, g groupRow) error {
		limits := g.Limits
		if reset || c.given("concurrency") {
			limits.Concurrency = concurrency
		}
		if reset || c.given("rate") {
			limits.Rate = rate
		}
		body, err := json.Marshal(limits)
		if err != nil {
			return err
		}
		if err := api.call(http.MethodPut, "/queues/-/group/limits", ofGroup(queue, g.ID), body, nil); err != nil {
			return err
		}
		c.noteIfUnknown(g)
		const unset = "as in the queue"
		return c.report(map[string]any{"queue": queue, "group_id": g.ID, "limits": limits}, "group %s of %s: concurrency %s, rate %s",
			quoteName(g.ID), quoteName(queue), limits.concurrency(unset), limits.rate(unset))
	})
}
