package cluster

import (
	"net"
	"strings"
	"testing"

	"github.com/boursemq/bourse/replicate/internal/test/testkit"
)

// Goal: a node takes addresses as people write them. Method: a cluster on IPv6.

func TestIPv6(t *testing.T) {
	t.Parallel()
	c := newCluster(t)
	for i := range c.cfgs {
		c.cfgs[i].RaftAddress = strings.Replace(c.cfgs[i].RaftAddress, "127.0.0.1", "[::1]", 1)
		c.cfgs[i].Members[c.cfgs[i].NodeID] = c.cfgs[i].RaftAddress
	}
	port, err := net.Listen("tcp", c.cfgs[0].RaftAddress)
	if err != nil {
		t.Skip("this machine has no IPv6:", err)
	}
	_ = port.Close()
	newCallers(t).ok(c.start())
	logs, _ := c.openAll()
	publish(t, testkit.NewStream(t), 3, logs)
}
