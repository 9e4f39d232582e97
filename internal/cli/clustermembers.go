package cli

import (
	"errors"
	"fmt"
	"net/http"
	"slices"
	"strconv"
	"time"
)

// changeMembers runs bourse cluster remove or bourse cluster voters.
func (c *call) changeMembers(replicas int, wait time.Duration, noWait bool) error {
	removes := c.args[0] == "remove"
	switch {
	case c.given("probe"):
		return fmt.Errorf("-probe does not go with %s", c.args[0])
	case !removes && c.given("wait"):
		return errors.New("voters does not wait; bourse cluster -wait TIME does, until no change is running")
	case c.given("replicas") && replicas != 1 && replicas != 3 && replicas != 5:
		return fmt.Errorf("-replicas is %d, want 1, 3 or 5", replicas)
	case noWait && c.given("wait"):
		return errors.New("-wait and -no-wait exclude each other")
	}
	if err := c.operands(2, 2); err != nil {
		return err
	}
	return c.reading(func(api *apiClient) error {
		var v clusterView
		switch err := api.getKnown("/cluster", nil, "clustered", &v); {
		case err != nil:
			return err
		case !v.Clustered:
			return errors.New("this broker is a single process, not a member of a cluster")
		case v.Voters == nil:
			return errors.New("this node runs an earlier release, whose members cannot change; upgrade the cluster")
		case removes:
			return c.remove(api, v, wait, noWait)
		}
		return c.setVoters(api, v, replicas)
	})
}

func (c *call) remove(api *apiClient, v clusterView, wait time.Duration, noWait bool) error {
	m, err := v.member(c.args[1])
	if err == nil {
		err = api.call(http.MethodDelete, "/cluster/members/"+m.Node, nil, nil, nil)
	}
	if err != nil {
		return err
	}
	result := func(removed bool, text string) error {
		return c.report(map[string]any{"node": m.Node, "removed": removed}, "node %s at %s %s", m.name(), m.Address, text)
	}
	if noWait {
		return result(false, "is being removed; bourse cluster shows the progress")
	}
	if !c.given("wait") {
		wait = maxWait
	}
	asked, told, silent := v.Node, "", false
	done, err := c.until(wait, func() (bool, error) {
		var now clusterView
		err := api.getKnown("/cluster", nil, "clustered", &now)
		progress := ""
		switch i := slices.IndexFunc(now.Members, func(o clusterMember) bool { return o.Node == m.Node }); {
		case c.ctx.Err() != nil:
			return false, nil
		case isUnavailable(err) && asked == m.Node:
			silent = true
			return true, nil
		case isUnavailable(err):
			progress = "trying again: " + withoutLogins(err.Error())
		case err != nil || i < 0:
			return err == nil, err
		default:
			asked = now.Node
			progress = now.Members[i].Change
		}
		if progress != told && progress != "" {
			told = progress
			c.note("node %s: %s", m.name(), progress)
		}
		return false, nil
	})
	switch {
	case err != nil:
		return fmt.Errorf("%w; the removal of node %s continues", err, m.name())
	case silent: // it may have crashed instead, which does not stop the removal
		return result(false, "has accepted its removal and has stopped; bourse cluster at another node shows when it is gone")
	case done:
		return result(true, "is removed")
	}
	c.status = exitUnhealthy
	return result(false, "is not removed yet; the removal continues, and bourse cluster shows the progress")
}

func (c *call) setVoters(api *apiClient, v clusterView, replicas int) error {
	n, err := strconv.Atoi(c.args[1])
	if err != nil {
		return fmt.Errorf("the number of voters is %q, want 1, 3, 5 or 7", c.args[1])
	}
	if err := api.call(http.MethodPut, "/cluster/voters", nil, fmt.Appendf(nil, `{"voters":%d}`, n), nil); err != nil {
		return err
	}
	v.Voters = &n
	result := map[string]any{"voters": n}
	more, err := c.followVoters(api, replicas, result)
	if err == nil {
		err = c.report(result, "%s", v.votersLine())
	}
	if err != nil || more == "" || c.json {
		return err
	}
	return c.printLine("%s", more)
}

// votersLine compares the number of voters with the wanted number, and says what to do about a difference.
func (v clusterView) votersLine() string {
	want, voters, spares := *v.Voters, 0, 0
	for _, m := range v.Members {
		if m.Role == "spare" {
			spares++
		} else {
			voters++
		}
	}
	line := fmt.Sprintf("%s and %s; %d wanted", counted(voters, "voter"), counted(spares, "spare"), want)
	switch {
	case voters+spares < want:
		return line + ": start " + counted(want-voters-spares, "more node")
	case voters < want:
		return line + ": a spare is promoted when it has caught up"
	case voters > want:
		return line + ": remove " + counted(voters-want, "voter") + " with bourse cluster remove"
	}
	return line
}
