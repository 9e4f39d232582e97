//go:build unix

package main

// Goal: a cluster applies a definitions file once it has a quorum, and notices when the files of its nodes differ. Method: as in
// main_test.go.

import (
	"fmt"
	"os"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/boursemq/bourse/internal/chans"
	"github.com/boursemq/bourse/internal/test/testenv"
)

func TestDefinitionsInACluster(t *testing.T) {
	testenv.NotQuick(t)
	s := newSite(t, 3)
	write := func(node, length int) string {
		name := s.path(fmt.Sprint(node, ".json"))
		must(t, os.WriteFile(name, fmt.Appendf(nil, `{"users": [{"name": "test"}],
			"permissions": [{"user": "test", "vhost": "shop", "configure": "", "write": ".*", "read": ".*"}],
			"queues": [{"name": "orders", "vhost": "shop"}, {"name": "staff", "vhost": "hr"}],
			"policies": [{"name": "p", "vhost": "shop", "pattern": "", "definition": {"max-length": %d}}]}`, length), 0o600))
		return name
	}
	serve := func(i int) *process {
		return s.serve(s.options(i, i, 3) + " -vhost shop -amqp 127.0.0.1:0 -definitions " + s.path(fmt.Sprint(i, ".json")))
	}
	logs := func(p *process, text string) {
		testenv.Until(t, func() bool { return strings.Contains(p.String(), text) || chans.IsClosed(p.exited) }, text)
		if chans.IsClosed(p.exited) {
			t.Fatal("the node has ended")
		}
	}
	s.serve(s.options(0, 0, 3)+" -definitions "+write(0, 1)).ends(2, "choose one with -vhost")
	var nodes []*process
	for i := range 3 {
		write(i, 1)
		nodes = append(nodes, serve(i))
	}
	start(t, "bourse probe ready -wait 5m -at %s", strings.TrimSuffix(nodes[2].announced("readiness"), "/health/ready")).ends(0, "ready")
	logs(nodes[2], `vhosts [\"hr\"]: left out`)
	start(t, "bourse stats -at %s", nodes[2].announced("clients")).ends(0, "orders")
	start(t, "bourse pause orders -at %s", nodes[2].announced("clients")).ends(2, "may not configure")

	write(1, 2)
	logs(nodes[1], "MaxMessages from 1 to 2")
	logs(nodes[0], "other_definitions")
	write(0, 2)
	write(2, 2)
	logs(nodes[0], `is over" kind=other_definitions`)

	// One node starts without a quorum, and with a policy that has changed meanwhile.
	for i, p := range nodes {
		p.signal(syscall.SIGKILL).wait()
		write(i, 3)
	}
	first := serve(0)
	logs(first, "opening the directory")
	serve(1)
	pace := time.Tick(100 * time.Millisecond) // each attempt is a process
	testenv.Until(t, func() bool {
		<-pace
		export := start(t, "bourse definitions export -at %s", first.api())
		return export.wait() == 0 && strings.Contains(export.String(), `"x-max-length": 3`)
	})
}
