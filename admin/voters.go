package admin

import (
	"fmt"
	"net/http"

	"github.com/boursemq/bourse/admin/internal/apierror"
)

// mostReplicas is the highest number of replicas of a queue.
const mostReplicas = 5

// replicasNote says that queues tolerate fewer failures than five or seven voters suggest. It returns "" if they do not. replicas is the
// default of Queue.Replicas, and 0 if every voter stores every queue.
func replicasNote(voters, replicas int) string {
	if replicas == 0 || replicas >= mostReplicas || voters < mostReplicas {
		return ""
	}
	queues := "3 replicas by default, and stop when two of those fail"
	if replicas == 1 {
		queues = "1 replica by default, and stop when that fails"
	}
	return fmt.Sprintf("%d voters survive %d failures, but queues keep %s", voters, voters/2, queues)
}

func (s *server) putVoters(r *request) (any, error) {
	var body struct {
		Voters   *int `json:"voters"`
		Replicas *int `json:"replicas"`
	}
	if _, err := r.decodeRequired(maxRequestBytes, &body, `{"voters": 3}`); err != nil {
		return nil, err
	}
	if body.Voters == nil {
		return nil, apierror.Invalid("voters", "is missing, want 1, 3, 5 or 7")
	}
	if n := body.Replicas; n != nil && (*n < 1 || *n > mostReplicas || *n%2 == 0) { // before the voters change
		return nil, apierror.Invalid("replicas", "is %d, want 1, 3 or 5", *n)
	}
	if err := s.b.SetVoters(r.ctx, *body.Voters); err != nil {
		return nil, err
	}
	if body.Replicas != nil {
		return nil, s.b.Rebalance(r.ctx, *body.Replicas)
	}
	note := replicasNote(*body.Voters, r.read.Stats().Cluster.Replicas) // only now, since a default below 3 may have risen with the voters
	// The note is a header, since clients rely on the status 204.
	return http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		if note != "" {
			w.Header().Set("Bourse-Note", note+`; to change that, repeat the request with "replicas": 5`)
		}
		w.WriteHeader(http.StatusNoContent)
	}), nil
}
