//go:build linux

package faults

import (
	"flag"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse/internal/test/planted"
	"github.com/boursemq/bourse/internal/test/testenv"
	"github.com/boursemq/bourse/replicate/test/internal/faults/history"
)

// Goal: a cluster serves while its network is partly broken. Method: the faults of links.go, under the watch of watch.go.

var linksFor = flag.Duration("links", 0, "how long each fault of TestBrokenLinksUnderLoad lasts; 0: skip it")

var partialFaults = []string{"broken links", "large packets", "lost connections"}

// watched returns a run with one fault, which lasts just long enough for a watch.
func watched(setUp string, seed uint64, kind string, s shape, d history.Defect) spec {
	return spec{
		SetUp: setUp, Seed: seed, Faults: 1, Kinds: []string{kind}, Shape: s, Defect: d, Duration: rerouteLimit, NoFlows: true, Loops: true,
	}
}

func TestPartlyBrokenNetworks(t *testing.T) {
	kinds := testenv.Sample(t, 4, []spec{
		watched("fixed", 1, "broken links", oneLink, history.Silent),
		watched("five", 2, "broken links", ring, history.Silent),
		watched("fixed", 2, "large packets", oneLink, history.DropsJumbo),
		watched("three", 3, "lost connections", oneNode, ""),
	})
	// A proxy finds its host before its lease is back, and then proposes nothing to the group of its consumer.
	regression := spec{SetUp: "three", Seed: 5006, Faults: 1, Kinds: []string{"large packets"}, Shape: allLinks, Duration: 28 * time.Second,
		Tenants: true, Loops: true}
	perform(t, append(kinds, regression)...)
}

// With -processes this test has real ones. Their secret makes them use TLS.
func TestBrokenLinksUnderLoad(t *testing.T) {
	if *linksFor == 0 {
		t.Skip("needs -links; .ci/check cluster/links runs it")
	}
	require.GreaterOrEqual(t, *linksFor, rerouteLimit, "a shorter fault is not watched")
	s := spec{SetUp: "five", Seed: freshSeed(), Real: *processes, Scenario: "broken links", Duration: *linksFor}
	mustPass(t, s)
}

func plantedInPaths() []search {
	const router = "replicate/internal/transport/router.go"
	cut := watched("fixed", 0, "broken links", oneLink, history.Silent)
	const handshake = "replicate/internal/mtls/handshake.go"
	smallRecords := plantedBug{
		name: "a probe makes no jumbo frame", file: handshake,
		right: "Disabled: fullRecords", wrong: "Disabled: false", finding: `I50 .*`,
	}.foundBy(watched("fixed", 0, "large packets", oneLink, history.DropsJumbo), repeats{1, 3})
	inServer := planted.Edit{File: handshake, Right: "Disabled = fullRecords", Wrong: "Disabled = false"}
	smallRecords.edits = append(smallRecords.edits, inServer)
	return []search{
		plantedBug{
			name: "no member offers a relay", file: router,
			right: "v.IsRelayable() && slices.Contains(", wrong: "false && v.IsRelayable() && slices.Contains(", finding: `I5[01] .*`,
		}.foundBy(cut, repeats{1, 2}),
		plantedBug{
			name: "a node keeps its relay for ever", file: router,
			right: "if p.passed < p.needed {", wrong: "if true || p.passed < p.needed {", finding: `I51 it names no broken link`,
		}.foundBy(withFaults(cut, 3), repeats{1, 2}),
		smallRecords,
		plantedBug{
			name: "connections do not prove that their bytes arrive", file: "replicate/internal/transport/keepalive.go",
			right: "quiet < silentIntervals; {", wrong: "true || quiet < silentIntervals; {", finding: `I50 .*|I21: .*|not within .*`,
		}.foundBy(withFaults(watched("three", 0, "lost connections", oneNode, ""), 2), repeats{1, 3}),
	}
}

func withFaults(s spec, count int) spec {
	s.Faults = count
	return s
}
