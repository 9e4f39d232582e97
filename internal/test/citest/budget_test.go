//go:build ci

package citest

// Goal: a step that exceeds its budget fails the run, and a slow machine, a cold cache or a skipped step does not fail it by chance.
// Method: .ci/budget checks fake timings, and the scheduler runs steps that only burn CPU time.

import (
	"fmt"
	"os/exec"
	"strings"
	"testing"
)

func TestBudget(t *testing.T) {
	steps := []struct {
		name, kind string
		budget     float64
	}{
		{"tools", "setup", 10}, {"build", "build", 500}, {"lint", "build", 200},
		{"tests", "test", 100}, {"cluster", "test", 100}, {"race", "test", 80}, {"smoke", "test", 10},
	}
	const notRun = -1
	type seconds = map[string]float64
	for _, c := range []struct {
		name string
		took seconds // the other steps take their budget
		want string  // the step that is reported
	}{
		{"as budgeted", nil, ""},
		{"just below three times the share", seconds{"tests": 380}, ""},
		{"three times the share", seconds{"tests": 390}, "tests"},
		{"a build has grown", seconds{"lint": 1300}, "lint"},
		{"warm caches", seconds{"tools": 0, "build": 1, "lint": 2}, ""},
		{"warm caches do not make the rule stricter", seconds{"tools": 0, "build": 1, "lint": 2, "tests": 380}, ""},
		{"warm caches hide no growth", seconds{"tools": 0, "build": 1, "lint": 2, "tests": 390}, "tests"},
		{"the linter is built from source", seconds{"tools": 400}, ""},
		{"building the linter hides no growth", seconds{"tools": 400, "tests": 390}, "tests"},
		{"a small step is noisy", seconds{"smoke": 45}, ""},
		{"a small step has become large", seconds{"smoke": 60}, "smoke"},
		{"tests skip themselves", seconds{"smoke": 0, "race": 0}, ""},
		{"most steps are not run", seconds{"build": notRun, "lint": notRun, "cluster": notRun}, ""},
		{"a step that is not run hides no growth", seconds{"cluster": notRun, "tests": 410}, "tests"},
		{"no other test sets the pace", seconds{"cluster": notRun, "race": notRun, "smoke": notRun}, ""},
	} {
		for _, slowness := range []float64{0.2, 1, 10} {
			var timings strings.Builder
			for _, s := range steps {
				took, ok := c.took[s.name]
				if !ok {
					took = s.budget
				}
				if took != notRun {
					fmt.Fprintf(&timings, "%s %s=%g %g\n", s.name, s.kind, s.budget, took*slowness)
				}
			}
			cmd := exec.Command("../../../.ci/budget")
			cmd.Stdin = strings.NewReader(timings.String())
			out, err := cmd.CombinedOutput()
			reported, _, _ := strings.Cut(strings.TrimPrefix(string(out), "budget: "), " took ")
			if reported != c.want || (err != nil) != (c.want != "") || strings.Count(string(out), "\n") > 1 {
				t.Errorf("%s, on a machine that takes %g times as long: error %v; want a report of %q\n%s", c.name, slowness, err, c.want, out)
			}
		}
	}
}

func TestBudgetInARun(t *testing.T) {
	const (
		before = prelude + `budget_limit=100; burn() { for ((i = 0; i < $1; i++)); do :; done; }; `
		greedy = `step a cpu test=1 - "" burn 50000; step b cpu test=99 - "" burn 5000; `
	)
	newRepository(t).check(before, []scriptCase{
		{
			"the budget is printed beside the seconds", `step a cpu test=40 - "" true; step b cpu setup=60 - "" true; run_steps`,
			false, `CPU s  budget  step\n(?s:.*) \d+ +40  a\n(?s:.*) \d+ +100  total\n=== 2 steps passed`,
		},
		{"a whole run is judged", greedy + `run_steps`, true, "budget: a took .*\n=== FAILED: the budget\n$"},
		{"a run of chosen steps is not judged", greedy + `run_steps a b`, false, "2 steps passed"},
		{
			"a step that is not run is not counted",
			`step get wait setup=1 m "" exit 75; download_of[m]=get; step a cpu test=98 m "" true; step b cpu test=1 - "" burn 5000; run_steps`,
			false, ` 1  total\n(?s:.*)NOT RUN.*: get a\n$`,
		},
		{"the sum is limited", greedy + `step c cpu setup=1 - "" true; run_steps c`, true, `^run: the budgets add up to 101 CPU seconds`},
		{"every step needs a budget", `step a cpu - - "" true; run_steps`, true, "^run: the step a needs a budget"},
		{"a budget needs a known kind", `step a cpu tests=5 - "" true; run_steps`, true, "^run: the step a needs a budget"},
	})
}
