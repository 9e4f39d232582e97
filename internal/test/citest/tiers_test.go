//go:build ci

package citest

// Goal: no script reports success for a check that has not run. Method: the real scripts run in the small repository of run_test.go.

import (
	"os/exec"
	"regexp"
	"strconv"
	"strings"
	"testing"
)

// smallTable has a step of each kind. Each prints its size and its seed.
const smallTable = `LAST=old
prepare    cpu    ci=1                -
	echo prepared
a/both     cpu    check-all=1,long=2  -  prepare
	# Is in
	# two tiers.
	echo size {SIZE 5 50} of {OTHER 7} from "$LAST", seed "$BOURSE_TEST_SEED"
a/long     alone  long=2              -
	echo only long
b/fails    cpu    none=1              -
	false
	echo went on
`

func TestCheck(t *testing.T) {
	r := newRepository(t)
	r.write(".ci/checks", smallTable)
	r.check("", []scriptCase{
		{"a tier", ".ci/check --tier check-all", false, `(?s)prepared.*size 5 of 7 from old, seed [1-9].*= 2 steps passed`},
		{"the tier long", ".ci/check --tier long", false, `(?s)size 50 of 7 .*only long.*= 3 steps passed`},
		{"an area has only the steps of check-all", ".ci/check a", false, `(?s)size 5 .*= 2 steps passed`},
		{"a step by its name", ".ci/check a/long", false, `(?s)only long.*= 1 steps passed`},
		{"sizes are set", "OTHER='x y' .ci/check --tier long a/both SIZE=9 LAST=new", false, `size 9 of x y from new`},
		{"the printed command repeats a run", `.ci/check a SIZE=3 >first && eval "$(sed -n '$s/.*run: //p' first)" >second &&
			cat first second | grep ^size | uniq -c`, false, `^ +2 size 3 .* seed \d+\n$`},
		{"each run has a seed of its own", `(.ci/check a; .ci/check a) | grep ^size | uniq | wc -l`, false, "^2\n$"},
		{"the tests' own variable sets the seed", "BOURSE_TEST_SEED=77 .ci/check a", false, "seed 77\n"},
		{"a step ends at its first failure", ".ci/check b/fails SEED=4", true, `FAILED: b/fails\n=== to repeat this run: .*SEED=4\n$`},
		{"outside CI the tests have all cases",
			`echo $'c/cases cpu none=1 -\n\techo cases=$BOURSE_TEST_CASES' >>.ci/checks && .ci/check c/cases`, false, "cases=all\n"},
		{"the list", ".ci/check --tier check-all --list", false, `^a/both +check-all=1,long=2 +Is in two tiers.\n$`},
		{"an unknown area", ".ci/check a d", true, "^check: there is no step d,"},
		{"a step of another tier", ".ci/check --tier check-all a/long", true, "^check: there is no step a/long,"},
		{"an unknown size", ".ci/check a SISE=1", true, "^check: no step has a size SISE"},
		{"a bad seed", ".ci/check a SEED=x", true, "^check: SEED is x,"},
	})
}

func TestConsecutiveSeedsRunEachTestOnce(t *testing.T) {
	r := newRepository(t)
	r.write("replicate/r_test.go", outcomes)
	r.check("git add . && . .ci/common && ", []scriptCase{{"four tests", "for SEED in 7 8 9; do every_nth 3 replicate; done", false,
		"^" + regexp.QuoteMeta("^(TestFails|TestSkips)$\n^(TestPasses)$\n^(TestSecondRun)$\n") + "$"}})
}

// The longer tiers run rarely, so a mistake in their steps would be noticed late.
func TestTable(t *testing.T) {
	inRoot := func(script string) string {
		cmd := exec.Command("bash", "-euc", script)
		cmd.Dir = "../../.."
		out, err := cmd.CombinedOutput()
		if err != nil {
			t.Fatalf("%s: %v\n%s", script, err, out)
		}
		return string(out)
	}
	inRoot(`grep $'^\t' .ci/checks | bash -n`)
	inRoot(`for script in $(grep -oE '\.ci/[a-z0-9/-]+' .ci/checks .ci/common | cut -d : -f 2); do ls "$script"; done`)
	// Each job of the workflow installs what it needs, and looks for files that were left. The other steps are in exactly one.
	const parts = `$(sed -n 's/.*part: \[\(.*\)\]/\1/p' .github/workflows/ci.yml | tr -d ,)`
	const others = ` | grep -vE '^(packages|tools|left-over) ' | sort`
	inRoot(`diff <(.ci/run --list` + others + `) <(for part in ` + parts + `; do .ci/run --part $part --list; done` + others + `)`)
	step := regexp.MustCompile(`^\S+ +(ci|long|speed|none|check-all=([\d.]+),long)=[\d.]+ +\S.*\.\n$`)
	var minutes float64
	for line := range strings.Lines(inRoot(".ci/check --list")) {
		found := step.FindStringSubmatch(line)
		if found == nil {
			t.Errorf("a step needs its minutes and a sentence, and one of check-all must be in long too: %s", line)
			continue
		}
		own, _ := strconv.ParseFloat(found[2], 64) // 0 outside check-all
		minutes += own
		checkFitsRunner(t, line)
	}
	if minutes > 75 {
		t.Errorf("the steps of check-all add up to %.0f minutes; make one smaller", minutes)
	}
}

// checkFitsRunner checks a step of the tier long against GitHub's limits for a job, which are 360 minutes and 14 GB. A runner may be slower
// than the machine that the table describes, and the container, the modules and the build cache take a part of its disk.
func checkFitsRunner(t *testing.T, step string) {
	const mostMinutes, mostGB = 180, 9
	found := regexp.MustCompile(`long=([\d.]+) (?:.* (\d+) GB of disk)?`).FindStringSubmatch(step)
	if found == nil {
		return
	}
	minutes, _ := strconv.ParseFloat(found[1], 64) // TestTable has checked its form
	gigabytes, _ := strconv.Atoi(found[2])         // 0 if the step names none
	if minutes > mostMinutes || gigabytes > mostGB {
		t.Errorf("a step of long may take %d minutes and %d GB of disk: %s", mostMinutes, mostGB, step)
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
		{"a suite passes", ".ci/suite . 'Passes|Skips'", false, "--- PASS: TestPasses"},
		{"one of its tests fails", ".ci/suite . 'Passes|Fails'", true, "--- FAIL: TestFails"},
		{"all of them skip themselves", ".ci/suite . Skips", true, "no test that matches Skips has passed"},
		{"all rounds pass", ".ci/flaky 2 . -test.run Passes", false, "0 of 2 rounds failed"},
		{"one round fails", ".ci/flaky 3 ./... -test.run SecondRun", true, "--- FAIL: TestSecondRun(?s:.*)round 3 of 3 passed.*\n.*1 of 3"},
		{"a directory has no tests", ".ci/flaky 1 replicate", true, "replicate has no tests"},
	})
}
