//go:build linux

package faults

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse/internal/test/testenv"
)

// Goal: a node that is sick but alive does not hurt the healthy majority. Method: the faults of sickness.go, each for longer than
// Config.ReplaceAfter.

var sicknesses = []string{"wrong clocks", "read errors", "flipped bit", "slow fsyncs", "hung disk"}

// shortReplaceAfter stands in for the shipped ten minutes where those would cost too much CPU time.
const shortReplaceAfter = 20 * time.Second

func sickIn(setUp string, seed uint64, kinds ...string) spec {
	return spec{
		SetUp: setUp, Seed: seed, Faults: len(kinds), Kinds: kinds, NoFlows: true,
		ReplaceAfter: shortReplaceAfter, Duration: shortReplaceAfter + lease,
	}
}

func TestSickNodes(t *testing.T) {
	testenv.NotQuick(t)
	flipped := sickIn("three", 2, "flipped bit")
	flipped.OnlyCopy = true
	perform(t, sickIn("three", 1, "wrong clocks", "slow fsyncs"), flipped)
}

func TestSickNodesAreReplaced(t *testing.T) {
	testenv.NotQuick(t)
	t.Parallel()
	require.EqualValues(t, 2, mustPass(t, sickIn("everywhere", 1, "read errors", "hung disk")).Figures["sick nodes replaced"])
}

func TestSickNodeWithAnOnlyCopyStays(t *testing.T) {
	testenv.NotQuick(t)
	t.Parallel()
	s := sickIn("five", 1, "hung disk")
	s.OnlyCopy = true
	require.EqualValues(t, 1, mustPass(t, s).Figures["sick nodes kept for an only copy"])
}

func plantedInSickNodes() []search {
	briefly := func(setUp, kind string) spec {
		return spec{SetUp: setUp, Faults: 1, Kinds: []string{kind}, NoFlows: true, Duration: time.Second}
	}
	return []search{
		plantedBug{
			name: "a leader goes by its own clock", file: "internal/embedded/replicaset/timeofday.go",
			right: "if !m.anyNode.Load() {", wrong: "if lead = 0; true {", finding: `I12: .*`,
		}.foundBy(briefly("three", "wrong clocks"), repeats{1, 2}),
		plantedBug{
			name: "the first leader alone measures the downtime", file: "internal/embedded/replicaset/clustertime.go",
			right: "corrected(k.Correction(), lead)", wrong: "corrected(k.Correction(), 0*lead)", finding: `I12: .*`,
		}.foundBy(briefly("three", "wrong clocks"), repeats{1, 6}),
		plantedBug{
			name: "an unreadable delivery waits for its deadline", file: "internal/embedded/consumer/read.go",
			right: "deaths, err := from.read(in, d, m)",
			wrong: "deaths, err := from.log.ReadMessage(in, d.Ref, d.Part, d.Size, m); if err != nil { return backend.Details{}, " +
				"backend.ErrUnreadable }",
			finding: `I41: .* has done \d+ of 16 jobs`,
		}.foundBy(briefly("everywhere", "read errors"), repeats{1, 1}),
		plantedBug{
			name: "a slow disk keeps leading", file: "replicate/internal/leaders/balance.go",
			right: "b.giveGroupsAway(b.fitVoters)", wrong: "_ = b.giveGroupsAway", finding: `I41: a confirm .*`,
		}.foundBy(briefly("fixed", "slow fsyncs"), repeats{1, 1}),
	}
}
