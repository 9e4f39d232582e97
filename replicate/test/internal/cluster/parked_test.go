package cluster

import (
	"testing"

	"github.com/boursemq/bourse/internal/test/parkedtest"
)

// Goal: a parked message needs the permission for the queue in which it died, also where the server is a node that does not store the
// parking queue. Method: package parkedtest.

func TestParkedMessagesNeedTheirQueue(t *testing.T) {
	simulate(t, func(t *testing.T) {
		c, all := placedCluster(t, 4, 3, 1)
		c.ok(all[0].broker.PauseMoves(ctxOf(t), true))
		c.settle(all...)
		hosts, proxies := hostsAndProxies(all, c.nodesOf(all[0], parkedtest.Queue))
		for _, served := range []*instance{hosts[1], proxies[0]} {
			for _, way := range parkedtest.Remote {
				t.Log(way.Name, "at node", served.node.Node())
				way.Run(t, hosts[0].broker, served.broker)
			}
		}
	})
}
