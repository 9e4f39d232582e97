//go:build unix

package main

// Goal: an operator who has only this program learns what a node without a majority knows, and can apply every remedy. Method: as in
// main_test.go.

import (
	"fmt"
	"reflect"
	"regexp"
	"slices"
	"strings"
	"syscall"
	"testing"

	"github.com/boursemq/bourse/internal/cli"
	"github.com/boursemq/bourse/internal/test/testenv"
	"github.com/boursemq/bourse/replicate"
)

// reports waits until bourse-node cluster at the port for clients matches a pattern. The node must answer each time.
func (p *process) reports(pattern string) {
	p.t.Helper()
	testenv.Until(p.t, func() bool {
		asked := start(p.t, "bourse-node cluster -wait 1s -at %s", p.announced("clients"))
		asked.ends(1, "seen from node")
		return regexp.MustCompile(pattern).MatchString(asked.String())
	})
}

func TestWithoutAMajority(t *testing.T) {
	testenv.NotQuick(t)
	s := newSite(t, 3)
	serve := func(i int) *process { return s.serve(fmt.Sprintf("%s -name n%d", s.options(i, i, 3), i)) }
	first := serve(0)
	at := first.announced("clients")
	first.reports("(?s)is in no cluster yet.*" + s.raft[1] + " does not answer.*Start the missing instances")
	start(t, "bourse-node cluster voters 1 -at %s", at).ends(2, "nothing was changed.* is in no cluster yet")
	start(t, "bourse-node cluster revive jobs -at %s", at).ends(2, "needs a majority.* is in no cluster yet")

	waiting := start(t, "bourse-node cluster -wait 10m -at %s", at)
	others := []*process{serve(1), serve(2)}
	waiting.ends(0, "3 voters and 0 spares")

	for _, node := range others {
		node.signal(syscall.SIGKILL).wait()
	}
	first.signal(syscall.SIGKILL).wait()
	first = serve(0)
	at = first.announced("clients")
	first.reports(`(?s)reaches 1 of 3.*advice: start nodes n., n. with the old data.*bourse-node recover.*\nn1 .* down `)
	for _, change := range []string{"remove n1", "voters 1", "cancel-removal n1", "rebalance 1", "moves pause"} {
		start(t, "bourse-node cluster %s -at %s", change, at).ends(2, `^bourse-node: cluster: nothing was changed.*with the old data`)
	}
	start(t, "bourse-node stats -at %s", at).ends(2, "no quorum: node n0 reaches 1 of 3")

	waiting = start(t, "bourse-node cluster remove n2 -wait 10m -at %s", at)
	testenv.Until(t, func() bool { return strings.Contains(waiting.String(), "waiting for a majority") })
	serve(1)
	waiting.ends(0, "node n2 at .* is removed")
}

func TestEveryFieldOfConfigHasAnOption(t *testing.T) {
	without := []string{
		"NodeID", "RaftAddress", "Members", // for fixed members, which this program does not run
		"InsecureLoopback", "Logger", "KeepLeaders", "OnFailure", // for tests and programs
		"SnapshotBytes", "CacheBytes", // no remedy needs them
	}
	for field := range reflect.TypeFor[replicate.Config]().Fields() {
		option := optionOf[field.Name]
		name, isFlag := strings.CutPrefix(option, "-")
		defined := slices.ContainsFunc(serveCommand.Flags, func(f cli.Flag) bool { return f.Name == name })
		if field.IsExported() && !slices.Contains(without, field.Name) && (option == "" || isFlag && !defined) {
			t.Errorf("serve has no option for Config.%s", field.Name)
		}
	}
}

func TestOptionsForRemediesReachTheConfig(t *testing.T) {
	testenv.NotQuick(t)
	s := newSite(t, 1)
	options := s.options("node", 0, 1)
	s.serve(options+" -groups 5000").ends(2, "-groups: 5000 is not between")
	s.serve(options+" -min-free-disk much").ends(2, `-min-free-disk is "much"`)
	full := s.serve(options + " -min-free-disk 1000000GiB -hold-features")
	testenv.Until(t, func() bool {
		asked := start(t, "bourse-node cluster -wait 1s -at %s", full.announced("clients"))
		asked.wait()
		return strings.Contains(asked.String(), "disk_full") && strings.Contains(asked.String(), ",hold")
	})
}
