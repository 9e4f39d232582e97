//go:build linux

package faults

import (
	"encoding/json"
	"flag"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

// Goal: the harness finds crashes and losses. Method: each is planted, and a run must fail in the right way.

var planted = flag.Bool("planted", false, "build the harness with a planted bug, which its ordinary draws must find")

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

func TestPlanted(t *testing.T) {
	t.Run("a placeholder panics", func(t *testing.T) { // that of a stalled proposal once did when it was asked whether it is durable
		program := plant(t, edit{"replicate/internal/group/stall.go", "func (answered) Durable() bool { return false }",
			"func (answered) Durable() bool { return struct{ engine.Proposal }{}.Durable() }"})
		finds(t, program, spec{SetUp: "three", Faults: *faultCount, Full: true}, 20, `group\.\(\*Log\)\.endStall`)
	})
	t.Run("a node answers during its fsync", func(t *testing.T) {
		program := plant(t, edit{"replicate/internal/raftlog/logdb.go", "return s.write(true, records...)",
			"defer func() { go s.SetNode(s.Node()) }(); return s.write(false, records...)"})
		// A message is lost, or a node has committed entries that the others have lost, and can no longer follow them.
		finds(t, program, slowPowerCuts("fixed"), 20, `I1 .* was confirmed, and .*|has ended by itself.*|has discarded.*|not within .*`)
	})
	t.Run("replicas that a revival has left out need no lease", func(t *testing.T) {
		program := plant(t, edit{"replicate/internal/rebalance/revive/fence.go", "return !leased", "return false && !leased"})
		finds(t, program, spec{SetUp: "five", Faults: 1, Kinds: []string{"revive"}, NoFlows: true}, 10, `I1 .*`)
	})
	t.Run("a single process confirms during its fsync", func(t *testing.T) {
		if !*planted {
			t.Skip("needs -planted")
		}
		s := slowPowerCuts("single")
		s.EarlySync = true
		finds(t, thisProgram(t), s, 10, `I1 .* was confirmed, and .*`)
	})
}

// edit replaces the first occurrence of right in a file, whose path begins at the root of the repository.
type edit struct{ file, right, wrong string }

// plantedBug is an edit that can be switched on, and how it is found. In wrong, ON is true if plantedVariable has the name of the bug.
type plantedBug struct {
	name, file, right, wrong string
	setUp, fault, finding    string
}

const plantedVariable = "BOURSE_PLANTED"

// plantSwitchable is plant for several bugs in one build, beside some edits that change no result.
func plantSwitchable(t *testing.T, bugs []plantedBug, edits ...edit) (program string) {
	imported := map[string]bool{}
	for _, bug := range bugs {
		if !imported[bug.file] {
			imported[bug.file] = true
			clause := "package " + filepath.Base(filepath.Dir(bug.file)) + "\n"
			edits = append(edits, edit{file: bug.file, right: clause, wrong: clause + `import plantedos "os"` + "\n"})
		}
		require.Contains(t, bug.wrong, "ON")
		on := fmt.Sprintf("(plantedos.Getenv(%q) == %q)", plantedVariable, bug.name)
		edits = append(edits, edit{file: bug.file, right: bug.right, wrong: strings.ReplaceAll(bug.wrong, "ON", on)})
	}
	return plant(t, edits...)
}

// plant builds the harness with some edits. Without -planted it only checks that each has its place.
func plant(t *testing.T, edits ...edit) (program string) {
	texts := map[string]string{}
	for _, e := range edits {
		file, err := filepath.Abs(filepath.Join("../../../..", e.file))
		require.NoError(t, err)
		if texts[file] == "" {
			text, err := os.ReadFile(file)
			require.NoError(t, err)
			texts[file] = string(text)
		}
		require.Contains(t, texts[file], e.right, e.file)
		texts[file] = strings.Replace(texts[file], e.right, e.wrong, 1)
	}
	if !*planted {
		t.Skip("needs -planted")
	}
	dir := t.TempDir()
	changed := map[string]string{}
	for file, text := range texts {
		name := filepath.Join(dir, fmt.Sprint(len(changed), ".go"))
		require.NoError(t, os.WriteFile(name, []byte(text), 0o600))
		changed[file] = name
	}
	overlay, program := filepath.Join(dir, "overlay.json"), filepath.Join(dir, "faults.test")
	replace, err := json.Marshal(map[string]any{"Replace": changed})
	require.NoError(t, err)
	require.NoError(t, os.WriteFile(overlay, replace, 0o600))
	out, err := exec.Command("go", "test", "-vet=off", "-overlay", overlay, "-c", "-o", program, ".").CombinedOutput()
	require.NoError(t, err, "%s", out)
	return program
}
