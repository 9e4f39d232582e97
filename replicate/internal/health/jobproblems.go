package health

import (
	"encoding/json"

	"github.com/boursemq/bourse/internal/jobhealth"
	"github.com/boursemq/bourse/internal/model"
	"github.com/boursemq/bourse/replicate/internal/peers"
)

// ShareJobProblems puts the job problems of the node's broker into its hellos, and lets that broker list those of the other members.
func (h *Monitor) ShareJobProblems(jobs *jobhealth.Monitor) {
	h.jobs.Store(jobs)
	jobs.AddSource(jobhealth.Source{List: h.reportedJobProblems, Peers: true})
}

// ownJobProblems returns as many job problems as fit a hello beside the problems of the cluster, which matter more.
func (h *Monitor) ownJobProblems(beside []peers.ReportedProblem) []model.JobProblem {
	jobs := h.jobs.Load()
	if jobs == nil {
		return nil
	}
	all := jobs.Shared()
	if len(all) == 0 {
		return nil
	}
	size := encodedSize(beside)
	for i := range all {
		size += encodedSize(&all[i])
		if size > MaxReportedBytes {
			return all[:i]
		}
	}
	return all
}

func encodedSize(v any) int {
	encoded, _ := json.Marshal(v) // it has only strings and integers
	return len(encoded)
}

// reportedJobProblems lists the job problems of the members that are up.
func (h *Monitor) reportedJobProblems() (all []model.JobProblem) {
	for _, id := range h.env.Cluster.Others() {
		if v := h.env.Peers.View(id); v.Contact == peers.Up && v.Hello != nil {
			all = append(all, jobhealth.Checked(v.Hello.Progress.Jobs, "node "+h.env.Cluster.Name(id))...)
		}
	}
	return all
}
