//go:build ci

package citest

// Goal: no script reports success for a check that has not run. Method: the real scripts run in the small repository of run_test.go.

import (
	"os"
	"os/exec"
	"regexp"
	"strings"
	"testing"
)

func TestAreas(t *testing.T) {
	r := newRepository(t)
	// The scheduler only prints the steps that it is given.
	r.must(`echo 'run_steps() { printf "%s\n" "$@" | LC_ALL=C sort -u | xargs; }' >>.ci/scheduler`)
	r.check("", []scriptCase{
		{"an area", ".ci/check-all fuzz", false, "^build build:replicate download download:replicate fuzz/replicate fuzz/root packages\n$"},
		{"a step does not bring the checks that it follows", ".ci/check-all storage/full", false, "^build download packages storage/full\n$"},
		{"all areas", ".ci/check-all", false, "^admin/browser .* cluster/race .* storage/power\n$"},
		{"an unknown area", ".ci/check-all fuzz clusters", true, "^check-all: .* clusters; the areas are admin amqp cluster .*\n$"},
	})
}

func TestTheScheduledWorkflowHasAllAreas(t *testing.T) {
	workflow, err := os.ReadFile("../../../.github/workflows/check-all.yml")
	if err != nil {
		t.Fatal(err)
	}
	areas := regexp.MustCompile(`area: \[(.*)\]`).FindSubmatch(workflow)
	if areas == nil {
		t.Fatal("the workflow lists no areas")
	}
	want := "the areas are " + strings.ReplaceAll(string(areas[1]), ",", "") + "\n$"
	newRepository(t).check("", []scriptCase{{"the areas of the workflow", ".ci/check-all unknown", true, want}})
}

// The larger tiers run rarely, so a target that is missing would be noticed late.
func TestTiersNameTargetsThatExist(t *testing.T) {
	targets := []string{"long", "speed"}
	for _, script := range []string{"run", "check-all"} {
		text, err := os.ReadFile("../../../.ci/" + script)
		if err != nil {
			t.Fatal(err)
		}
		for _, call := range regexp.MustCompile(`(?m)^[^#\n]*\bmake ([a-z0-9-]+)`).FindAllSubmatch(text, -1) {
			targets = append(targets, string(call[1]))
		}
	}
	for _, target := range targets {
		out, err := exec.Command("make", "-C", "../../..", "--dry-run", target).CombinedOutput()
		if err != nil || regexp.MustCompile("Nothing to be done|is up to date").Match(out) { // a directory may have the target's name
			t.Errorf("make %s: %v\n%s", target, err, out)
		}
	}
}

// outcomes has a test of each outcome. TestSecondRun passes, except in its second run.
const outcomes = `package root

import (
	"os"
	"testing"
)

func TestPasses(*testing.T)  {}
func TestSkips(t *testing.T) { t.Skip() }
func TestFails(t *testing.T) { t.Fail() }

func TestSecondRun(t *testing.T) {
	runs, _ := os.ReadFile("runs")
	os.WriteFile("runs", append(runs, 0), 0o600)
	if len(runs) == 1 {
		t.Fail()
	}
}
`

func TestSmokeAndFlaky(t *testing.T) {
	r := newRepository(t)
	r.write("root_test.go", outcomes)
	// These are the flags of CI, for which the standard library is compiled already.
	r.check(`export GOFLAGS="$GOFLAGS -trimpath -gcflags=all=-dwarf=false -vet=off" CGO_ENABLED=0; `, []scriptCase{
		{"a smoke test passes", ".ci/smoke . Passes", false, "--- PASS: TestPasses"},
		{"one fails", ".ci/smoke . 'Passes|Fails'", true, "--- FAIL: TestFails"},
		{"one skips itself", ".ci/smoke . 'Passes|Skips'", true, "must exist and pass"},
		{"none exists", ".ci/smoke . Renamed", true, "must exist and pass"},
		{"all rounds pass", ".ci/flaky 2 . -test.run Passes", false, "0 of 2 rounds failed"},
		{"one round fails", ".ci/flaky 3 ./... -test.run SecondRun", true, "--- FAIL: TestSecondRun(?s:.*)round 3 of 3 passed.*\n.*1 of 3"},
		{"a directory has no tests", ".ci/flaky 1 replicate", true, "replicate has no tests"},
	})
}
