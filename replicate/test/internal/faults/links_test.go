//go:build linux

package faults

import (
	"flag"
	"net/netip"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse/internal/test/planted"
	"github.com/boursemq/bourse/replicate/test/internal/faults/app"
)

// Goal: a cluster serves while its network is partly broken. Method: the faults of links.go, under the watch of watch.go.

var linksFor = flag.Duration("links", 0, "how long each fault of TestBrokenLinksUnderLoad lasts; 0: skip it")

var partialFaults = []string{"broken links", "large packets", "lost connections"}

// watched returns a run with one fault, which lasts just long enough for a watch.
func watched(setUp string, seed uint64, kind string, s shape, d defect) spec {
	return spec{
		SetUp: setUp, Seed: seed, Faults: 1, Kinds: []string{kind}, Shape: s, Defect: d, Duration: rerouteLimit, NoFlows: true, Loops: true,
	}
}

func TestPartlyBrokenNetworks(t *testing.T) {
	perform(t,
		watched("fixed", 1, "broken links", oneLink, silent),
		watched("five", 2, "broken links", ring, silent),
		watched("fixed", 2, "large packets", oneLink, dropsJumbo),
		watched("three", 3, "lost connections", oneNode, ""),
		// A proxy finds its host before its lease is back, and then proposes nothing to the group of its consumer.
		spec{SetUp: "three", Seed: 5006, Faults: 1, Kinds: []string{"large packets"}, Shape: allLinks, Duration: 28 * time.Second,
			Tenants: true, Loops: true})
}

// With -processes this test has real ones. Their secret makes them use TLS.
func TestBrokenLinksUnderLoad(t *testing.T) {
	if *linksFor == 0 {
		t.Skip("needs -links; .ci/check cluster/links runs it")
	}
	require.GreaterOrEqual(t, *linksFor, rerouteLimit, "a shorter fault is not watched")
	s := spec{SetUp: "five", Seed: freshSeed(), Real: *processes, Scenario: "broken links", Duration: *linksFor}
	logFigures(t, mustPass(t, s).Figures)
}

// A mistake here would excuse nodes without a trace.
func TestWhoReachesWhom(t *testing.T) {
	var nodes []*member
	for i := range byte(5) {
		nodes = append(nodes, &member{args: app.Args{IP: netip.AddrFrom4([4]byte{10, 0, 0, i})}})
	}
	only := func(works func(a, b int) bool) reach {
		n := reach{nodes, defects{}}
		for b := range nodes {
			for a := range b {
				if !works(a, b) {
					n.broken[routeOf(nodes[a], nodes[b])] = silent
				}
			}
		}
		return n
	}
	inRing := only(func(a, b int) bool { return b-a == 1 || b-a == 4 })
	require.True(t, inRing.whole())
	require.False(t, inRing.chained())
	require.Equal(t, nodes[1:2], inRing.relays(nodes[0], nodes[2]))

	inChain := only(func(a, b int) bool { return b-a == 1 })
	require.False(t, inChain.whole())
	require.True(t, inChain.chained())
	require.Equal(t, nodes, inChain.electable(nodes))
	require.True(t, inChain.reachesAnyLeader(nodes[2], nodes))
	require.False(t, inChain.reachesAnyLeader(nodes[1], nodes))

	inHalves := only(func(a, b int) bool { return a < 2 == (b < 2) })
	require.False(t, inHalves.whole())
	require.False(t, inHalves.chained())
	require.Equal(t, nodes[2:], inHalves.electable(nodes))

	nodes[1].down = true
	require.False(t, inRing.reaches(nodes[0], nodes[2]))
}

func plantedInPaths() []search {
	const router = "replicate/internal/transport/router.go"
	cut := watched("fixed", 0, "broken links", oneLink, silent)
	const handshake = "replicate/internal/mtls/handshake.go"
	smallRecords := plantedBug{
		name: "a probe makes no jumbo frame", file: handshake,
		right: "Disabled: fullRecords", wrong: "Disabled: false", finding: `I50 .*`,
	}.foundBy(watched("fixed", 0, "large packets", oneLink, dropsJumbo), repeats{1, 3})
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
