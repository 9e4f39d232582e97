//go:build linux

package faults

import (
	"testing"

	"github.com/stretchr/testify/require"
)

// Goal: with Config.FastTransient no more is lost than the manual says, and an absent owner harms nobody else. Method: the workloads of
// app/transient.go, under the checks of transient.go.

func transientIn(setUp string, seed uint64, fast share, kinds ...string) spec {
	return spec{SetUp: setUp, Seed: seed, Faults: len(kinds), Kinds: kinds, Transient: true, Fast: fast, NoFlows: true}
}

// With -processes this test has real ones.
func TestTransientTraffic(t *testing.T) {
	bridged := transientIn("fixed", 1, allNodes, "broken links")
	bridged.Shape = oneLink
	bridged.Defect = silent
	bridged.Duration = rerouteLimit
	for name, s := range map[string]spec{
		"all nodes":  transientIn("three", 1, allNodes, "absent owner", "absent owner", "stop", "kill"),
		"some nodes": transientIn("everywhere", 2, someNodes, "absent owner", "rolling restart"),
		"a relay":    bridged,
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s.Real = *processes
			figures := mustPass(t, s).Figures
			require.Positive(t, figures["transient traffic: arrivals"])
			require.Positive(t, figures["transient traffic: timed confirms"])
		})
	}
}
