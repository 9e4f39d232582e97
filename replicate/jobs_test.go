package replicate

import (
	"flag"
	"slices"
	"testing"

	"github.com/boursemq/bourse/internal/test/jobtest"
)

var allJobs = flag.Bool("all-jobs", false, "run each case of package jobtest on hosts, through proxies and through clients")

// third returns the cases for one of those three set-ups. By default each case runs in only one of them.
func third(setup int) jobtest.Share {
	if *allJobs || *long {
		return jobtest.Share{}
	}
	return jobtest.Share{First: setup, Of: 3}
}

// Goal: the features for jobs work on three nodes as in one process. Method: the cases of package jobtest, which the root package runs in
// memory and on disk.
func TestJobs(t *testing.T) { simulate(t, testJobs) }

func testJobs(t *testing.T) {
	jobtest.RunInBubble(t, third(0), slices.Clone(startGroups(t, 4).all)...)
}
