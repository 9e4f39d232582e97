//go:build linux

package faults

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse/internal/test/testenv"
	"github.com/boursemq/bourse/replicate/test/internal/faults/history"
)

// Goal: with Config.FastTransient no more is lost than the manual says, and an absent owner harms nobody else. Method: the workloads of
// app/transient.go, under the checks of transient.go.

func transientIn(setUp string, seed uint64, fast share, kinds ...string) spec {
	return spec{SetUp: setUp, Seed: seed, Faults: len(kinds), Kinds: kinds, Transient: true, Fast: fast, NoFlows: true}
}

// bridged returns a run with one broken link, which a relay replaces.
func bridged(seed uint64) spec {
	s := watched("fixed", seed, "broken links", oneLink, history.Silent)
	s.Transient = true
	s.Fast = allNodes
	return s
}

// With -processes this test has real ones.
func TestTransientTraffic(t *testing.T) {
	for name, s := range map[string]spec{
		"all nodes":  transientIn("three", 1, allNodes, "absent owner", "absent owner", "stop", "kill"),
		"some nodes": transientIn("everywhere", 2, someNodes, "absent owner", "rolling restart"),
		"a relay":    bridged(1),
	} {
		t.Run(name, func(t *testing.T) {
			testenv.SkipUnlessSampled(t, 5)
			t.Parallel()
			s.Real = *processes
			o := mustPass(t, s)
			require.Positive(t, o.Arrivals)
			require.Positive(t, o.TimedConfirms)
		})
	}
}

func plantedInTransients() []search {
	const sender = "replicate/internal/proxy/localsender.go"
	absences := withFaults(transientIn("fixed", 0, allNodes, "absent owner"), 3)
	absences.Full = true // the lowest memory limit lets a flood exceed what a node holds for an owner
	absences.Duration = electionTime
	outage := transientIn("fixed", 0, allNodes, "stop all nodes")
	outage.Loops = true
	outage.Duration = lease
	return []search{
		plantedBug{
			name: "an exclusive queue outlives a gap", file: sender,
			right: "s.endLocked(s.owner.Targets(h.cmd))", wrong: "s.endLocked(nil)", finding: `I52 .*`,
		}.foundBy(absences, repeats{1, 3}),
		plantedBug{
			name: "a transient publish waits for an absent owner", file: sender,
			right: " || s.stalled.Load()):", wrong: "):", finding: `I56 .*`,
		}.foundBy(absences, repeats{1, 3}),
		plantedBug{
			name: "a sender gives an owner up before a relay is found", file: sender,
			right: "s.silent >= 2*s.env.Timing.Lease()", wrong: "s.silent >= s.env.Timing.Election()", finding: `I55 .*`,
		}.foundBy(bridged(0), repeats{1, 4}),
		plantedBug{
			name: "an owner applies a repeated command", file: "replicate/internal/proxy/localowner.go",
			right: "sequence == s.applied+1", wrong: "sequence <= s.applied+1", finding: `I54 .*`,
		}.foundBy(withFaults(transientIn("fixed", 0, allNodes, "reset"), 4), repeats{1, 4}),
		plantedBug{
			name: "Close hides lost transient messages", file: "internal/embedded/earlybacklog.go",
			right: "if lost == 0 {", wrong: "if true {", finding: `I5[23] .*`,
		}.foundBy(outage, repeats{3, 8}),
	}
}
