//go:build linux

package faults

import (
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse/internal/test/planted"
)

// Goal: the harness finds crashes and losses. Method: each is planted, and a run must fail in the right way.

// finds runs a spec with one seed after the other, until a run fails.
func finds(t *testing.T, program string, s spec, seeds uint64, want string) {
	for s.Seed = 1; s.Seed <= seeds; s.Seed++ {
		_, err := launch(program, s)
		if err == nil {
			continue
		}
		require.Regexp(t, want, err.Error())
		require.ErrorContains(t, err, "seed ")
		dir := regexp.MustCompile(`logs are in (.*)$`).FindStringSubmatch(err.Error())[1]
		require.FileExists(t, filepath.Join(dir, transcriptFile))
		require.NoError(t, os.RemoveAll(dir))
		t.Logf("seed %d: %s", s.Seed, regexp.MustCompile(want).FindString(err.Error()))
		return
	}
	t.Errorf("%d runs have passed", seeds)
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

// foundBy returns the bug for package planted. A run of s must find it with one of the first seeds.
func (b plantedBug) foundBy(s spec, seeds uint64) planted.Bug {
	bug := planted.Bug{Name: b.name, Find: func(t *testing.T, program string) { finds(t, program, s, seeds, b.finding) }}
	if b.file != "" {
		bug.Edits = []planted.Edit{{File: b.file, Right: b.right, Wrong: b.wrong}}
	}
	return bug
}

func plantedInEngines() []planted.Bug {
	earlySync := slowPowerCuts("single")
	earlySync.EarlySync = true
	return []planted.Bug{
		plantedBug{
			name: "a placeholder panics", file: "replicate/internal/group/stall.go",
			right:   "func (answered) Durable() bool { return false }",
			wrong:   "func (answered) Durable() bool { return struct{ engine.Proposal }{}.Durable() }",
			finding: `group\.\(\*Log\)\.endStall`,
		}.foundBy(spec{SetUp: "three", Faults: *faultCount, Full: true}, 20),
		plantedBug{
			name: "a node answers during its fsync", file: "replicate/internal/raftlog/logdb.go",
			right: "return s.write(true, records...)",
			wrong: "defer func() { go s.SetNode(s.Node()) }(); return s.write(false, records...)",
			// A message is lost, or a node has committed entries that the others have lost, and can no longer follow them.
			finding: `I1 .* was confirmed, and .*|has ended by itself.*|has discarded.*|not within .*`,
		}.foundBy(slowPowerCuts("fixed"), 20),
		plantedBug{
			name: "replicas that a revival has left out need no lease", file: "replicate/internal/rebalance/revive/fence.go",
			right: "return !leased", wrong: "return false && !leased",
			// The old replicas confirm a publish that the revived group lacks, or the ack of a message that it has delivered again.
			finding: `I1 .*|I6 .* has 2 durable acks`,
		}.foundBy(spec{SetUp: "five", Faults: 1, Kinds: []string{"revive"}, NoFlows: true}, 10),
		plantedBug{name: "a single process confirms during its fsync", finding: `I1 .* was confirmed, and .*`}.foundBy(earlySync, 10),
	}
}

func TestPlanted(t *testing.T) {
	planted.Run(t, slices.Concat(
		plantedInDurableJobs(), plantedInLeases(), plantedInProbes(), plantedInEngines(), plantedInContainment(), plantedInSickNodes()))
}
