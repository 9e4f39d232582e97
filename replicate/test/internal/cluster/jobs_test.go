package cluster

import (
	"slices"
	"testing"

	"github.com/boursemq/bourse/internal/test/jobtest"
	"github.com/boursemq/bourse/internal/test/testenv"
)

// Goal: the features for jobs work on three nodes as in one process. Method: the cases of package jobtest, which the root package runs in
// memory and on disk.
func TestJobs(t *testing.T) { simulate(t, testJobs) }

func testJobs(t *testing.T) {
	jobtest.RunInBubble(t, 1, slices.Clone(startGroups(t, 4).all)...)
}

func TestHandlersAcrossStops(t *testing.T) {
	every := testenv.Quick(3301, 1093)
	if *long {
		every = 47
	}
	jobtest.CrossStops(t, every, simulateCase, workerNode)
}

func TestUnknownKindsRestAndWake(t *testing.T) {
	simulateLong(t, func(t *testing.T) { jobtest.RestAndWake(t, workerNode(t)) })
}

// workerNode is a jobtest.Deployment in which the worker is one of three nodes.
func workerNode(t *testing.T) func() jobtest.Process {
	r := newMachineRoom(t, 3, 3)
	in := r.form()[0]
	cfg, started := in.cfg, false
	return func() jobtest.Process {
		if started {
			in = r.run(cfg)
		}
		started = true
		return jobtest.Process{Broker: in.broker, Kill: func() { cfg = r.crash(in) }}
	}
}
