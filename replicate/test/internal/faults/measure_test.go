//go:build linux

package faults

import (
	"flag"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

// These tests measure real processes. They need root, and times are judged only against the bounds that flags give.

var (
	leaders       = flag.Int("leaders", 0, "rounds of TestLeaders; 0: skip it")
	leadersMedian = flag.Duration("leaders.median", 0, "bound for the median pause after a kill; 0: none")
	leadersP99    = flag.Duration("leaders.p99", 0, "bound for the 99th percentile of the pauses after a kill; 0: none")
	confirmLimit  = flag.Duration("confirm.limit", 0, "bound for a confirm in TestReplacingAllNodes; 0: none")
	idleFor       = flag.Duration("idle", 0, "how long TestIdle measures each size; 0: skip it")
	backlogSize   = flag.Int("backlog", 0, "messages that wait in the tests of a backlog; 0: skip them")
	backlogBody   = flag.Int("body", 1024, "bytes of each of those messages")
	scaleNodes    = flag.String("scale", "", `sizes of the clusters of TestScaleOut, such as "3,9,15"; empty: skip it`)
	scaleFor      = flag.Duration("scale.for", 20*time.Second, "duration of its idle time and of its load")
)

func checkBound(t *testing.T, figures map[string]float64, name string, bound time.Duration) {
	t.Helper()
	require.False(t, bound > 0 && figures[name] > bound.Seconds()*1000, "%s is %.0f ms, want at most %v", name, figures[name], bound)
}

func TestLeaders(t *testing.T) {
	if *leaders == 0 {
		t.Skip("needs -leaders, and root")
	}
	figures := mustPass(t, spec{SetUp: "fixed", Seed: freshSeed(), Real: true, Scenario: "failovers", Size: *leaders}).Figures
	checkBound(t, figures, "kill p50", *leadersMedian)
	checkBound(t, figures, "kill p99", *leadersP99)
}

// All three nodes are replaced three times over.
func TestReplacingAllNodes(t *testing.T) {
	needProcesses(t)
	figures := mustPass(t, spec{SetUp: "three", Seed: freshSeed(), Real: true, Scenario: "replace all", Size: 9}).Figures
	checkBound(t, figures, "slowest confirm", *confirmLimit)
}

func TestIdle(t *testing.T) {
	if *idleFor == 0 {
		t.Skip("needs -idle, and root")
	}
	for _, queues := range []int{1, 100, 1000} {
		mustPass(t, spec{SetUp: "fixed", Real: true, Scenario: "idle", Size: queues, Duration: *idleFor})
	}
}

func measureBacklog(t *testing.T, setUp, scenario string) {
	if *backlogSize == 0 {
		t.Skip("needs -backlog, and root")
	}
	mustPass(t, spec{SetUp: setUp, Real: true, Scenario: scenario, Size: *backlogSize, BodyBytes: *backlogBody})
}

func TestBacklog(t *testing.T)        { measureBacklog(t, "fixed", "backlog") }
func TestBacklogCatchUp(t *testing.T) { measureBacklog(t, "everywhere", "catch up") }
func TestBacklogJoin(t *testing.T)    { measureBacklog(t, "everywhere", "join") }

// A node of a large cluster does no more for a message than one of a small cluster, and none does much more than the others. One machine
// cannot show more throughput from more nodes.
func TestScaleOut(t *testing.T) {
	if *scaleNodes == "" {
		t.Skip("needs -scale, and root")
	}
	growth := map[string]float64{ // the most that a figure may be, over that of the first cluster
		"log bytes for a message": 1.2, "disk bytes for a message": 1.2, "network bytes for a message": 2, "CPU µs for a message": 2,
		"idle node, % of a core": 1,
		"idle node, MiB":         1.5, // it has as many replicas in any cluster, but connections to more members
	}
	const busiest = 1.5
	var first map[string]float64
	for size := range strings.SplitSeq(*scaleNodes, ",") {
		nodes, err := strconv.Atoi(size)
		require.NoError(t, err)
		figures := mustPass(t, spec{SetUp: "three", Real: true, Scenario: "scale", Size: nodes, Duration: *scaleFor}).Figures
		if first == nil {
			first = figures
		}
		for _, name := range slices.Sorted(maps.Keys(figures)) {
			line := fmt.Sprintf("%2d nodes: %-40s %9.2f  %5.2f ×", nodes, name, figures[name], figures[name]/first[name])
			most, bounded := growth[name]
			if bounded && figures[name] > most*first[name] || strings.HasPrefix(name, "busiest") && figures[name] > busiest {
				t.Error(line, "is too much")
			} else {
				t.Log(line)
			}
		}
	}
}
