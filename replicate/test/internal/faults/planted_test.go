//go:build linux

package faults

import (
	"errors"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse/internal/test/planted"
)

// Goal: the harness finds crashes and losses. Method: each is planted, and a run must fail in the right way.

// finds runs a spec with one seed after the other, until a run fails. It returns the number of runs.
func finds(t *testing.T, program string, s spec, seeds int, want string) int {
	for s.Seed = 1; s.Seed <= uint64(seeds); s.Seed++ {
		_, err := launch(program, s)
		if err == nil || errors.Is(err, errInconclusive) {
			continue
		}
		require.Regexp(t, want, err.Error())
		require.ErrorContains(t, err, "seed ")
		dir := regexp.MustCompile(`logs are in (.*)$`).FindStringSubmatch(err.Error())[1]
		require.FileExists(t, filepath.Join(dir, transcriptFile))
		require.NoError(t, os.RemoveAll(dir))
		t.Logf("seed %d: %s", s.Seed, regexp.MustCompile(want).FindString(err.Error()))
		return int(s.Seed)
	}
	t.Errorf("%d runs have passed", seeds)
	return seeds
}

func TestALossIsFound(t *testing.T) {
	t.Parallel()
	finds(t, thisProgram(t), spec{SetUp: "server", Scenario: "rollback", Full: true, NoFlows: true}, 1, `I1 .* was confirmed, and .*`)
}

func TestAMissingFsyncIsFound(t *testing.T) {
	t.Parallel()
	s := spec{SetUp: "single", Faults: 4, Kinds: []string{"power cut"}, NoFlows: true, IgnoreSync: true}
	finds(t, thisProgram(t), s, 4, `I1 .*|I5 .*|has ended by itself: refused.*|has failed: .*not found`)
}

// slowPowerCuts returns a run that has only that fault.
func slowPowerCuts(setUp string) spec {
	return spec{SetUp: setUp, Faults: 8, Kinds: []string{"power cut on slow disks"}, Full: true, NoFlows: true}
}

// plantedBug is an edit, and how it is found.
type plantedBug struct {
	name, file, right, wrong string
	setUp, fault, finding    string
}

// search is a planted bug with the run that finds it. TestCases has the same run without the bug, so it would find a real bug of that kind.
type search struct {
	plantedBug
	spec  spec
	runs  repeats
	edits []planted.Edit
}

// repeats says how often TestCases has a run: in its sample, and among all combinations.
type repeats struct{ sample, all int }

func (b plantedBug) foundBy(s spec, runs repeats) search {
	found := search{plantedBug: b, spec: s, runs: runs}
	if b.file != "" {
		found.edits = []planted.Edit{{File: b.file, Right: b.right, Wrong: b.wrong}}
	}
	return found
}

func (s search) find(t *testing.T, program string) {
	if needed := finds(t, program, s.spec, s.runs.all, s.finding); needed > s.runs.sample {
		t.Logf("that took %d runs, and check-all has only %d", needed, s.runs.sample)
	}
}

func searches() []search {
	return slices.Concat(
		plantedInDurableJobs(), plantedInLeases(), plantedInProbes(), plantedInEngines(), plantedInContainment(), plantedInSickNodes(),
		plantedInOutages(), plantedInPaths(), plantedInTransients())
}

func plantedInEngines() []search {
	earlySync := slowPowerCuts("single")
	earlySync.EarlySync = true
	return []search{
		plantedBug{
			name: "a placeholder panics", file: "replicate/internal/group/stall.go",
			right:   "func (answered) Durable() bool { return false }",
			wrong:   "func (answered) Durable() bool { return struct{ logapi.Proposal }{}.Durable() }",
			finding: `group\.\(\*Log\)\.endStall`,
		}.foundBy(spec{SetUp: "three", Faults: 2, Kinds: []string{"stopped queue"}, Duration: 3 * lease, Full: true}, repeats{2, 6}),
		plantedBug{
			name: "a node answers during its fsync", file: "replicate/internal/raftlog/logdb.go",
			right: "return s.write(true, records...)",
			wrong: "defer func() { go s.SetNode(s.Node()) }(); return s.write(false, records...)",
			// A message is lost, or a node has committed entries that the others have lost, and can no longer follow them.
			finding: `I1 .* was confirmed, and .*|has ended by itself.*|has discarded.*|not within .*`,
		}.foundBy(slowPowerCuts("fixed"), repeats{4, 20}),
		plantedBug{
			name: "replicas that a revival has left out need no lease", file: "replicate/internal/rebalance/revive/fence.go",
			right: "return !leased", wrong: "return false && !leased",
			// The old replicas confirm a publish that the revived group lacks, or the ack of a message that it has delivered again.
			finding: `I1 .*|I6 .* has 2 durable acks`,
		}.foundBy(spec{SetUp: "five", Faults: 1, Kinds: []string{"revive"}, NoFlows: true}, repeats{1, 10}),
		plantedBug{name: "a single process confirms during its fsync", finding: `I1 .* was confirmed, and .*`}.foundBy(earlySync, repeats{1, 10}),
	}
}

func TestPlanted(t *testing.T) {
	bugs := []planted.Bug{noDurableBug()}
	for _, s := range searches() {
		bugs = append(bugs, planted.Bug{Name: s.name, Edits: s.edits, Find: s.find})
	}
	planted.Run(t, bugs)
}
