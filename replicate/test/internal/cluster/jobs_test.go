package cluster

import (
	"slices"
	"testing"

	"github.com/boursemq/bourse/internal/test/jobtest"
)

// Goal: the features for jobs work on three nodes as in one process. Method: the cases of package jobtest, which the root package runs in
// memory and on disk.
func TestJobs(t *testing.T) { simulate(t, testJobs) }

func testJobs(t *testing.T) {
	jobtest.RunInBubble(t, slices.Clone(startGroups(t, 4).all)...)
}
