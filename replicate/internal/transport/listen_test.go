package transport

import (
	"fmt"
	"net"
	"net/netip"
	"strings"
	"sync"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/boursemq/bourse/replicate/internal/problems"
	"github.com/boursemq/bourse/replicate/internal/test/testkit"
)

// Goal: a node listens where the others look for it. Method: transports whose DNS and sockets are stand-ins.

// fakeMachine has the addresses 10.0.0.x and those of loopback, and a DNS of its own.
type fakeMachine struct {
	*Transport
	mu  sync.Mutex
	dns map[string]string
}

func newFakeMachine(t *testing.T, listen string, dns map[string]string) *fakeMachine {
	cfg := nodeConfig{NodeID: 1, RaftAddress: "a:7000", Listen: listen, Members: map[uint64]string{1: "a:7000", 2: "b:7000"},
		Dir: t.TempDir()}
	cfg.Secret = "Zk3mQ0v8r1TgX7bYpLw2sDnE5uHcJ9aVxR4oKi6NfBM="
	m, w := &fakeMachine{dns: dns}, &wires{ports: map[string]*wirePort{}}
	cfg.handler = struct{ Handler }{} // a node waits for its name, unlike a process that only asks for admission
	cfg.network.Listen = func(network, address string) (net.Listener, error) {
		if strings.HasPrefix(address, "10.9.") {
			return nil, &net.OpError{Op: "listen", Err: syscall.EADDRNOTAVAIL}
		}
		return w.listen(network, address)
	}
	cfg.network.Lookup = func(host string) (ips []netip.Addr, _ error) {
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
	m.Transport, _ = rawTransport(t, cfg)
	testkit.Check(t).OK(m.listen())
	return m
}

func (m *fakeMachine) publishes(ips string) string {
	m.mu.Lock()
	m.dns["a"] = ips
	m.mu.Unlock()
	testkit.Passes(2 * time.Second)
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
		if got := fmt.Sprintf("%q", m.boundHosts()); got != tc.want || len(m.env.Problems.All()) > 0 {
			t.Errorf("%+v: it listens on %s, with the problems %v", tc, got, m.env.Problems.All())
		}
	}
}

func TestOwnNameComesLate(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m, l := newFakeMachine(t, "", map[string]string{}), testkit.Check(t)
		l.Equal("true", complainsOf(m.Transport, problems.Unreachable, `waits for its name "a"`, "no such host"))
		l.Equal("[] true", m.publishes("10.9.0.1"), complainsOf(m.Transport, problems.Unreachable, "Config.Listen")) // of the last pod
		l.Equal("[10.0.0.1] []", m.publishes("10.0.0.1"), m.env.Problems.All())
		l.Equal("[10.0.0.1 10.0.0.5]", m.publishes("10.0.0.5")) // the machine has moved
	})
}
