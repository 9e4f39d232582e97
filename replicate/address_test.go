package replicate

import (
	"errors"
	"fmt"
	"net"
	"net/netip"
	"strings"
	"sync"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/boursemq/bourse"
)

// Goal: a node takes addresses as people write them, and listens where the others look for it. Method: Configs, and transports whose DNS
// and sockets are stand-ins.

func TestAddressForms(t *testing.T) {
	for address, valid := range map[string]bool{
		"[::1]:7000": true, "[2001:db8::1]:7000": true, "[fe80::1%eth0]:7000": true, "app_bourse_1:7000": true, "Node-1:7000": true,
		"bourse-0.bourse.default.svc.cluster.local.:7000": true, "10.0.0.1:7000": true, "0123456789ab:7000": true, "123456789012:1": true,
		"2001:db8::1:7000": false, "a..b:7000": false, ".:7000": false, "a b:7000": false, " a:7000": false, "-a:7000": false,
		"tcp://a:7000": false, "10.0.0.256:7000": false, "a:http": false, "a:65536": false, strings.Repeat("a", 64) + ":1": false,
	} {
		if err := checkAddress(address); (err == nil) != valid {
			t.Errorf("%q: %v", address, err)
		}
	}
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
	publish(t, newStream(t), 3, logs)
}

// fakeMachine has the addresses 10.0.0.x and those of loopback, and a DNS of its own.
type fakeMachine struct {
	*transport
	mu  sync.Mutex
	dns map[string]string
}

func newFakeMachine(t *testing.T, listen string, dns map[string]string) *fakeMachine {
	cfg := Config{NodeID: 1, RaftAddress: "a:7000", Listen: listen, Members: map[uint64]string{1: "a:7000", 2: "b:7000"}, Dir: t.TempDir()}
	cfg.Secret = "Zk3mQ0v8r1TgX7bYpLw2sDnE5uHcJ9aVxR4oKi6NfBM="
	m, w := &fakeMachine{dns: dns}, &wires{ports: map[string]*wirePort{}}
	m.transport, _ = rawTransport(t, cfg)
	m.node = new(Node)
	m.cfg.seams.Listen = func(network, address string) (net.Listener, error) {
		if strings.HasPrefix(address, "10.9.") {
			return nil, &net.OpError{Op: "listen", Err: syscall.EADDRNOTAVAIL}
		}
		return w.listen(network, address)
	}
	m.cfg.seams.Lookup = func(host string) (ips []netip.Addr, _ error) {
		m.mu.Lock()
		defer m.mu.Unlock()
		for ip := range strings.FieldsSeq(m.dns[host]) {
			ips = append(ips, netip.MustParseAddr(ip))
		}
		if ips == nil {
			return nil, &net.DNSError{Err: "no such host", Name: host, IsNotFound: true}
		}
		return ips, nil
	}
	newCallers(t).ok(m.listen())
	return m
}

func (m *fakeMachine) publishes(ips string) string {
	m.mu.Lock()
	m.dns["a"] = ips
	m.mu.Unlock()
	passes(2 * time.Second)
	return fmt.Sprint(m.boundHosts())
}

func TestWhereANodeListens(t *testing.T) {
	for _, tc := range []struct{ listen, a, b, want string }{
		{"", "10.0.0.1 2001:db8::1 10.9.0.1", "10.0.0.2", `["10.0.0.1" "2001:db8::1"]`},
		{"", "127.0.1.1", "10.0.0.2", `[""]`},
		{"", "127.0.1.1", "", `[""]`},
		{"", "127.0.1.1", "127.0.1.2", `["127.0.1.1"]`},
		{"a:7001", "127.0.1.1", "10.0.0.2", `["127.0.1.1"]`},
		{":7001", "", "", `[""]`},
		{"10.0.0.7:7001", "10.9.0.1", "", `["10.0.0.7"]`},
	} {
		m := newFakeMachine(t, tc.listen, map[string]string{"a": tc.a, "b": tc.b})
		if got := fmt.Sprintf("%q", m.boundHosts()); got != tc.want || len(m.problems.all()) > 0 {
			t.Errorf("%+v: it listens on %s, with the problems %v", tc, got, m.problems.all())
		}
	}
}

func TestOwnNameComesLate(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m, l := newFakeMachine(t, "", map[string]string{}), newCallers(t)
		l.equal("true", complainsOf(m.transport, problemUnreachable, `waits for its name "a"`, "no such host"))
		l.equal("[] true", m.publishes("10.9.0.1"), complainsOf(m.transport, problemUnreachable, "Config.Listen")) // of the last pod
		l.equal("[10.0.0.1] []", m.publishes("10.0.0.1"), m.problems.all())
		l.equal("[10.0.0.1 10.0.0.5]", m.publishes("10.0.0.5")) // the machine has moved
	})
}
