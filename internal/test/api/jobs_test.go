package api_test

import (
	"testing"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/internal/test/brokertest"
	"github.com/boursemq/bourse/internal/test/jobtest"
)

// Goal: the features for jobs are the same wherever the queues are. Method: the cases of package jobtest, which package replicate runs on
// three nodes.
func TestJobs(t *testing.T) {
	t.Run("in memory", func(t *testing.T) { jobtest.Run(t, brokertest.Open(t, bourse.Options{})) })
	t.Run("on disk", func(t *testing.T) { jobtest.Run(t, brokertest.Open(t, bourse.Options{Dir: t.TempDir()})) })
}
