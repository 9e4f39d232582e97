package cli

import (
	"errors"
	"fmt"
	"net/http"
	"slices"
	"strconv"
	"time"
)

// memberFlags are the options of the commands that change the members.
type memberFlags struct {
	replicas    int
	wait        time.Duration
	noWait, yes bool
}

// changeMembers runs bourse cluster remove, cancel-removal or voters.
func (c *call) changeMembers(flags memberFlags) error {
	verb := c.args[0]
	switch {
	case c.given("probe"):
		return fmt.Errorf("-probe does not go with %s", verb)
	case verb != "remove" && c.given("wait"):
		return fmt.Errorf("%s does not wait; bourse cluster -wait TIME does, until no change is running", verb)
	case c.given("replicas") && flags.replicas != 1 && flags.replicas != 3 && flags.replicas != 5:
		return fmt.Errorf("-replicas is %d, want 1, 3 or 5", flags.replicas)
	case flags.noWait && c.given("wait"):
		return errors.New("-wait and -no-wait exclude each other")
	}
	if err := c.operands(2, 2); err != nil {
		return err
	}
	if verb == "remove" && !flags.noWait && !c.given("wait") {
		flags.wait = maxWait
	}
	return c.within(flags.wait, func(api *apiClient) error {
		var v clusterView
		switch err := api.getKnown("/cluster", nil, "clustered", &v); {
		case err != nil:
			return err
		case !v.Clustered:
			return errors.New("this broker is a single process, not a member of a cluster")
		}
		v, err := c.awaitMajority(api, v)
		switch {
		case err != nil:
			return err
		case verb == "remove":
			return c.remove(api, v, flags)
		case verb == "voters":
			return c.setVoters(api, v, flags)
		}
		return c.cancelRemoval(api, v)
	})
}

// lacksMajority reports whether the node can change nothing, because too few voters run.
func (v clusterView) lacksMajority() bool {
	return v.Leader == "" && v.Health != nil && !v.Health.Ready && len(v.Members) > 0 && !v.state().HasMajority()
}

// awaitMajority returns a view in which a majority runs, starting from v. A request without one would only time out, and might take effect
// much later. It waits for -wait, or else for as long as a node that has just started needs to reach the others.
func (c *call) awaitMajority(api *apiClient, v clusterView) (clusterView, error) {
	if !v.lacksMajority() {
		return v, nil
	}
	wait := shortestWait
	if c.given("wait") {
		wait = option[time.Duration](c, "wait")
		c.note("waiting for a majority: %s", v.Health.WhyNotReady)
	}
	found, err := c.until(wait, func() (bool, error) {
		var now clusterView
		if err := api.getKnown("/cluster", nil, "clustered", &now); err != nil {
			return false, err
		}
		v = now
		return !v.lacksMajority(), nil
	})
	if found || err != nil && c.ctx.Err() == nil {
		return v, err
	}
	remedy := "bourse cluster shows what it waits for"
	if steps := v.state().Advice(); len(steps) > 0 {
		remedy = "advice: " + steps[0].Text
	}
	return v, fmt.Errorf("nothing was changed, because that needs a majority of the voters: %s; %s", v.Health.WhyNotReady, remedy)
}

// explain adds to the error of a request that got no answer why the node was not ready, which names the nodes that it lacks.
func (v clusterView) explain(err error) error {
	if errors.Is(err, errUnreachable) && v.Health != nil && !v.Health.Ready {
		return fmt.Errorf("%w; %s", err, v.Health.WhyNotReady)
	}
	return err
}

func (c *call) remove(api *apiClient, v clusterView, flags memberFlags) error {
	m, err := v.member(c.args[1])
	if err != nil {
		return err
	}
	if err := c.warn(v.state().RemovalWarning(m.id()), flags.yes); err != nil {
		return err
	}
	if err := api.call(http.MethodDelete, "/cluster/members/"+m.Node, nil, nil, nil); err != nil {
		return v.explain(err)
	}
	result := func(removed bool, text string) error {
		return c.report(map[string]any{"node": m.Node, "removed": removed}, "node %s at %s %s", m.name(), m.Address, text)
	}
	if flags.noWait {
		return result(false, "is being removed; bourse cluster shows the progress")
	}
	w := removalWatch{c: c, api: api, member: m, asked: v.Node, began: time.Now(), working: time.Now()}
	done, err := c.until(flags.wait, w.look)
	switch {
	case err != nil:
		return fmt.Errorf("%w; the removal of node %s continues", err, m.name())
	case w.silent: // it may have crashed instead, which does not stop the removal
		return result(false, "has accepted its removal and has stopped answering; bourse cluster at another node shows when it is gone")
	case w.cancelled:
		c.status = exitUnhealthy
		return result(false, "stays, since its removal was cancelled")
	case done:
		return result(true, "is removed")
	}
	c.status = exitUnhealthy
	return result(false, "is not removed yet; the removal continues, and bourse cluster shows the progress")
}

// staleView is how long after a request the answers of a node may still lack it.
const staleView = 5 * time.Second

// removalWatch follows a removal that the cluster has accepted.
type removalWatch struct {
	c      *call
	api    *apiClient
	member clusterMember

	began   time.Time
	working time.Time // when a node last answered and knew a leader
	asked   string    // the node that answered last
	sawBy   string    // the last node that showed the member as leaving
	told    string    // the progress that was printed last

	silent, cancelled bool
}

// look asks once, and reports whether the wait is over.
func (w *removalWatch) look() (over bool, _ error) {
	var now clusterView
	err := w.api.getKnown("/cluster", nil, "clustered", &now)
	i := slices.IndexFunc(now.Members, func(o clusterMember) bool { return o.Node == w.member.Node })
	switch {
	case w.c.ctx.Err() != nil:
		return false, nil
	case isUnavailable(err) && w.asked == w.member.Node:
		w.silent = true
		return true, nil
	case isUnavailable(err):
		w.tell("trying again: " + withoutLogins(err.Error()))
		return false, w.giveUp(withoutLogins(err.Error()))
	case err != nil || i < 0:
		return err == nil, err
	}
	w.asked = now.Node
	if now.Members[i].isLeaving() {
		w.sawBy = now.Node
	} else if w.sawBy == now.Node || time.Since(w.began) > staleView {
		w.cancelled = true
		return true, nil
	}
	w.tell(now.Members[i].Change)
	if now.Leader == "" && now.Health != nil && !now.Health.Ready {
		return false, w.giveUp(now.Health.WhyNotReady)
	}
	w.working = time.Now()
	return false, nil
}

// giveUp returns an error once the cluster has not worked for -timeout. With -wait, only that limits the wait.
func (w *removalWatch) giveUp(why string) error {
	if w.c.given("wait") || w.c.timeout == 0 || time.Since(w.working) < w.c.timeout {
		return nil
	}
	return fmt.Errorf("the cluster has not been available for the -timeout of %v: %s", w.c.timeout, why)
}

func (w *removalWatch) tell(progress string) {
	if progress != w.told && progress != "" {
		w.told = progress
		w.c.note("node %s: %s", w.member.name(), progress)
	}
}

func (c *call) cancelRemoval(api *apiClient, v clusterView) error {
	m, err := v.member(c.args[1])
	if err != nil {
		return fmt.Errorf("%w. A node that is removed already joins as a new one when it is started again", err)
	}
	err = api.call(http.MethodDelete, "/cluster/members/"+m.Node+"/removal", nil, nil, nil)
	if err != nil {
		return v.explain(err)
	}
	text := "stays; its removal is cancelled"
	if !m.isLeaving() {
		text = "stays; no removal of it is pending"
	}
	return c.report(map[string]any{"node": m.Node, "cancelled": m.isLeaving()}, "node %s at %s %s", m.name(), m.Address, text)
}

func (c *call) setVoters(api *apiClient, v clusterView, flags memberFlags) error {
	n, err := strconv.Atoi(c.args[1])
	if err != nil {
		return fmt.Errorf("the number of voters is %q, want 1, 3, 5 or 7", c.args[1])
	}
	if err := c.warn(v.state().VotersWarning(n), flags.yes); err != nil {
		return err
	}
	if err := api.call(http.MethodPut, "/cluster/voters", nil, fmt.Appendf(nil, `{"voters":%d}`, n), nil); err != nil {
		return v.explain(err)
	}
	v.Voters = n
	result := map[string]any{"voters": n}
	more, err := c.followVoters(api, flags.replicas, result)
	if err == nil {
		err = c.report(result, "%s", v.state().Summary())
	}
	if err != nil || more == "" || c.json {
		return err
	}
	return c.printLine("%s", more)
}
