//go:build linux

package faults

import (
	"testing"

	"github.com/boursemq/bourse/internal/test/testenv"
)

// Goal: one bad job or worker harms nobody else, and is seen. Method: the faults of users.go.

var userFaults = []string{
	"killing job", "bad release", "bad release and killing job", "hanging job", "failing jobs", "unknown kind",
	"broken worker", "healthy jobs",
}

func usersIn(setUp string, seed uint64, kinds ...string) spec {
	return spec{SetUp: setUp, Seed: seed, Faults: len(kinds), Kinds: kinds, Users: true, NoFlows: true}
}

func TestUsersFaults(t *testing.T) {
	others := []spec{usersIn("server", 1, userFaults...), usersIn("three", 1, "killing job")}
	perform(t, append(testenv.Quick(nil, others), usersIn("single", 1, userFaults...))...)
}

func plantedInContainment() []search {
	return []search{
		plantedBug{
			name: "crashes are not counted", file: "internal/machine/crashes.go",
			right: "return q.rules.countsCrashes() &&", wrong: "return false &&", finding: `I39: .*`,
		}.foundBy(usersIn("single", 0, "killing job"), repeats{1, 2}),
		plantedBug{
			name: "a crash passes for a missed deadline", file: "internal/machine/crashes.go",
			right: "return !dv.Doubt.Overdue &&", wrong: "return false &&", finding: `I39: .*`,
		}.foundBy(usersIn("server", 0, "killing job"), repeats{1, 1}),
		plantedBug{
			name: "a process that has just started runs suspects", file: "internal/jobs/suspect/probation.go",
			right: "if p.waived || time", wrong: "if true || time", finding: `I39: .*`,
		}.foundBy(usersIn("three", 0, "bad release"), repeats{1, 2}),
		plantedBug{
			name: "a job that still runs is started again", file: "internal/jobs/pool/runningcopy.go",
			right: "if !found {", wrong: "if !found || true {", finding: `I38 .*`,
		}.foundBy(usersIn("single", 0, "hanging job"), repeats{1, 2}),
		plantedBug{
			name: "a failing consumer gets the retries", file: "internal/machine/retry.go",
			right: "if q.rules.ranksFailingConsumers() {", wrong: "if false {", finding: `I39: .*`,
		}.foundBy(usersIn("single", 0, "broken worker"), repeats{1, 2}),
	}
}
