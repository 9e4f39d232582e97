package cli

import (
	"fmt"
	"net/http"
)

// followVoters deals with the replicas of queues after the number of voters was set. With -replicas it sets their default. Otherwise it
// says if they now tolerate fewer failures than the voters. It adds to the result for -json, and returns a further line or "".
func (c *call) followVoters(api *apiClient, replicas int, result map[string]any) (line string, _ error) {
	if replicas != 0 {
		if err := api.call(http.MethodPost, "/cluster/rebalance", nil, fmt.Appendf(nil, `{"replicas":%d}`, replicas), nil); err != nil {
			return "", fmt.Errorf("the number of voters is set, but not that of the replicas: %w", err)
		}
		result["replicas"] = replicas
		return fmt.Sprintf("queues have %s by default; bourse cluster moves shows the progress", counted(replicas, "replica")), nil
	}
	var after clusterView
	if err := api.getKnown("/cluster", nil, "clustered", &after); err != nil {
		return "", fmt.Errorf("the number of voters is set, but the cluster cannot be read: %w", err)
	}
	if after.ReplicasNote != "" {
		result["replicas_note"] = after.ReplicasNote
	}
	return after.replicasAdvice(), nil
}

// replicasAdvice offers five replicas to a cluster with five voters whose queues have fewer.
func (v clusterView) replicasAdvice() string {
	if v.ReplicasNote == "" {
		return ""
	}
	return v.ReplicasNote + "; to give them five: bourse cluster rebalance 5"
}
