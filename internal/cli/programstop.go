package cli

import (
	"cmp"
	"errors"
	"fmt"
	"net"
	"net/http"
	"slices"
	"time"

	"github.com/boursemq/bourse/engine"
)

// ReserveStop waits until the node with the HTTP API at the given URL has a reservation to stop.
func (c Call) ReserveStop(at string, deadline time.Time) error {
	return c.withOwnNode(at, func(client *call, api *apiClient, _ clusterView) error {
		result, err := client.askToStop(api, deadline, engine.DefaultStopReservation)
		if err != nil {
			return err
		}
		if !result.OK {
			return errors.New(result.Reason)
		}
		return c.Print("safe to stop: " + cmp.Or(result.Needless, "the stop is reserved"))
	})
}

// LeaveCluster removes the node with the HTTP API at the given URL from its cluster, which then wants at most mostVoters voters. It returns
// when the node has no replicas left and has shut its broker down. It retries after a refusal, since another node may be restarting.
func (c Call) LeaveCluster(at string, mostVoters int, deadline time.Time) error {
	return c.withOwnNode(at, func(client *call, api *apiClient, v clusterView) error {
		if v.Voters == 0 {
			return c.Print("this node has not joined a cluster")
		}
		var obstacle error
		accepted, _ := client.until(time.Until(deadline), func() (bool, error) {
			obstacle = requestRemoval(api, v, mostVoters)
			return obstacle == nil, nil
		})
		if !accepted {
			return fmt.Errorf("this node stops as a member, so keep its volume: %w", obstacle)
		}
		progress := ""
		left, err := client.until(time.Until(deadline), func() (bool, error) {
			var now clusterView
			err := api.getKnown("/cluster", nil, "clustered", &now)
			i := slices.IndexFunc(now.Members, func(m clusterMember) bool { return m.Node == v.Node })
			if i >= 0 {
				progress = now.Members[i].Change
			}
			return hasShutDown(err) || err == nil && i < 0, nil
		})
		if !left {
			return errors.Join(err, fmt.Errorf("this node has not left in time (%s); keep its volume until the removal is done", progress))
		}
		return c.Print("this node leaves the cluster, and has shut its broker down")
	})
}

// hasShutDown reports whether err proves that. A node that is only slow to answer may still be moving its replicas.
func hasShutDown(err error) bool {
	if failed, ok := errors.AsType[*net.OpError](err); ok {
		return failed.Op == "dial" && !failed.Timeout()
	}
	return isUnavailable(err) && !errors.Is(err, errUnreachable)
}

// requestRemoval may be repeated. It succeeds if the node is on its way out already.
func requestRemoval(api *apiClient, v clusterView, mostVoters int) error {
	var err error
	if v.Voters > mostVoters {
		err = api.call(http.MethodPut, "/cluster/voters", nil, fmt.Appendf(nil, `{"voters":%d}`, mostVoters), nil)
	}
	if err == nil {
		err = api.call(http.MethodDelete, "/cluster/members/"+v.Node, nil, nil, nil)
	}
	if refused, ok := errors.AsType[*apiError](err); ok && (refused.Type == "closed" || refused.Type == "not_found") {
		return nil
	}
	return err
}

// withOwnNode calls f with the view of a node on this machine. It does not wait for a node that is silent: the others count that one as
// down already, and its supervisor may want to restart it for that very reason.
func (c Call) withOwnNode(at string, f func(*call, *apiClient, clusterView) error) error {
	if !isURL(at) {
		return errors.New("-at needs the HTTP API of the node, as in -at http://127.0.0.1:8080/admin")
	}
	client := c.c.program.newCall(c.c.console, Command{Name: c.c.name, target: targetAPI}, []string{"-at", at})
	if err := client.parse(); err != nil {
		return err
	}
	return client.reading(func(api *apiClient) error {
		api.timeout = 2 * stopPoll
		var v clusterView
		if err := api.getKnown("/cluster", nil, "clustered", &v); err != nil {
			return err
		}
		return f(client, api, v)
	})
}
