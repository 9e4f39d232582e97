//go:build unix

package main

import (
	"fmt"
	"io"
	"net"
	"os"
	"regexp"
	"strings"
	"syscall"
	"testing"

	"github.com/boursemq/bourse/internal/test/testenv"
	"github.com/boursemq/bourse/replicate/internal/test/testkit"
)

// Goal: the TCP probes of kubelets and load balancers leave no trace in the log. Method: a node has TLS on each of its ports, and each port
// gets connections that send nothing and are closed or reset.

func TestEmptyProbesAreNotLogged(t *testing.T) {
	s := newSite(t, 1)
	_, cert, key := testkit.NewCA(t).Issue(t)
	must(t, os.WriteFile(s.path("logins"), []byte("worker:a long password\n"), 0o600))
	options := s.options("node", 0, 1) + " -amqp 127.0.0.1:0 -management 127.0.0.1:0 -amqp-logins-file " + s.path("logins")
	options += " -amqp-max-connections 10" // a low limit on open files would cause a warning
	for _, port := range []string{"http", "amqp", "management"} {
		options += fmt.Sprintf(" -%[1]s-cert %[2]s -%[1]s-key %[3]s", port, cert, key)
	}
	node := s.serve(options)
	node.announced("clients")
	addresses := map[string]bool{s.raft[0]: true}
	for _, address := range regexp.MustCompile(`127\.0\.0\.1:\d+`).FindAllString(node.String(), -1) {
		addresses[address] = true
	}
	if len(addresses) != 5 {
		t.Fatalf("the node should have ports for nodes, clients, HTTP, AMQP and management: %v", addresses)
	}
	for address := range addresses {
		for range 3 {
			reset := dial(t, address)
			must(t, reset.SetLinger(0))
			must(t, reset.Close())
			closed := dial(t, address)
			must(t, closed.CloseWrite())
			testenv.Within("the server closes", func() { _, _ = io.Copy(io.Discard, closed) })
			must(t, closed.Close())
		}
	}
	node.signal(syscall.SIGTERM).ends(0, "msg=stopped")
	if log := node.String(); strings.Contains(log, "level=WARN") || strings.Contains(log, "level=ERROR") {
		t.Fatal("the log has a warning")
	}
}

func dial(t *testing.T, address string) *net.TCPConn {
	conn, err := new(net.Dialer).DialContext(t.Context(), "tcp", address)
	must(t, err)
	return conn.(*net.TCPConn)
}
