//go:build unix

package main

// Goal: this program and the environment of a container suffice to restore, run and manage a node. Method: as in main_test.go.

import (
	"os"
	"strings"
	"syscall"
	"testing"
)

func TestInAContainer(t *testing.T) {
	s := newSite(t, 1)
	start(t, "bourse backup %s %s", s.stoppedSingleProcess(), s.path("single.tar")).ends(0, "")
	for name, value := range map[string]string{
		"DIR": s.path("node"), "RAFT_LISTEN": s.raft[0], "JOIN": s.raft[0], "EXPECT": "1", "YES": "true",
		"LISTEN": "127.0.0.1:0", "HTTP": "off", "PROBES": "127.0.0.1:0",
	} {
		t.Setenv("BOURSE_"+name, value)
	}
	start(t, "bourse-node restore %s", s.path("single.tar")).ends(0, "holds the first node")
	node := start(t, "bourse-node serve")
	at := node.announced("clients")
	node.signal(syscall.SIGHUP)

	t.Setenv("BOURSE_PROBES", strings.TrimSuffix(strings.TrimPrefix(node.announced("metrics"), "http://"), "/metrics"))
	start(t, "bourse-node probe ready -wait 5m").ends(0, "^ready")
	start(t, "bourse-node -at %s stats", at).ends(0, "jobs")
	start(t, "bourse-node dump -at %s", at).ends(0, `"id":"waiting"`)
	start(t, "bourse-node backup -at %s %s", at, s.path("running.tar")).ends(0, "")
	_, err := os.Stat(s.path("running.tar"))
	must(t, err)
	node.signal(syscall.SIGTERM).ends(0, "(?s)variable [^;]*BOURSE_YES.*msg=stopped")

	t.Setenv("BOURSE_DIR", s.path("new"))
	start(t, "bourse-node recover %s", s.path("node")).ends(2, "not confirmed")
	t.Setenv("BOURSE_RTT", "1ms")
	start(t, "bourse-node serve -probes off").ends(2, "-rtt comes from BOURSE_RTT")
}

func TestCommandsOfBourse(t *testing.T) {
	start(t, "bourse-node help").ends(0, `(?s)commands of bourse.* stats dump compact backup top .* cluster probe secret token`)
	start(t, "bourse-node cluster -h").ends(0, `(?s)^bourse-node cluster .*-token-file`)
	start(t, "bourse-node cluster").ends(2, `^bourse-node: cluster: .*see bourse-node help cluster`)
	start(t, "bourse-node token").ends(2, `usage: bourse-node token`)
	start(t, "bourse-node compact data").ends(2, `-at HOST:PORT`)
	start(t, "bourse-node secret").ends(0, `^[0-9a-f]{64}\n$`)
	start(t, "bourse-node repair data").ends(2, `no command "repair"`)
}
