//go:build unix

package main

import (
	"os"
	"strings"
	"testing"

	"github.com/boursemq/bourse/internal/test/testenv"
)

// Docker and systemd restart only a process that exits.
func TestFailedNodeExits(t *testing.T) {
	s := newSite(t, 1)
	node := s.serve(s.options("node", 0, 1))
	node.shows("1 voter")
	testenv.Until(t, func() bool { return os.RemoveAll(s.path("node")) == nil })
	node.ends(1, "bourse-node: serve: .*the node has failed")
	if strings.Contains(node.String(), "panic") {
		t.Fatal("the node has panicked")
	}
}
