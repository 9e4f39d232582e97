package replicate

import (
	"errors"
	"net"
	"strings"
	"testing"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/replicate/internal/test/testkit"
)

// Goal: a node takes addresses as people write them. Method: Configs, and a cluster on IPv6.

func TestAddressForms(t *testing.T) {
	for _, twice := range [][2]string{{"Node:1", "node:1"}, {"[::1]:1", "[0:0::1]:1"}} {
		if (Config{Members: map[uint64]string{1: twice[0], 2: twice[1]}}).checkAddresses() == nil {
			t.Errorf("%q are taken for two addresses", twice)
		}
	}
	for listen, valid := range map[string][2]bool{ // with TLS, and without
		":7000": {true, false}, "0.0.0.0:7000": {true, false}, "[::]:7000": {true, false}, "10.0.0.1:7000": {true, false},
		"127.0.0.1:7000": {true, true}, "[::1]:7000": {true, true}, "localhost:7000": {true, true}, "7000": {}, ":0": {}, "a b:1": {},
	} {
		for i, want := range valid {
			bad, _ := errors.AsType[*bourse.InvalidError](Config{Listen: listen, InsecureLoopback: i == 1}.checkAddresses())
			if (bad == nil) != want || bad != nil && bad.Field != "Config.Listen" {
				t.Errorf("Listen %q, InsecureLoopback %v: %v", listen, i == 1, bad)
			}
		}
	}
}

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
