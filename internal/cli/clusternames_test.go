package cli

import (
	"testing"

	"github.com/stretchr/testify/require"
)

// Goal: the CLI shows and accepts the names of nodes. Method: a fake cluster, and fixed answers.

func TestClusterNames(t *testing.T) {
	p, cluster := resizable(t)
	cluster.SetNames("box~1", "box~2", "web-3")
	_, table, _ := p.run("", "cluster")
	require.Regexp(t, `(?s)seen from node box~1; node box~1 leads.*\nweb-3 +node3:7000.*\n4 +node4:7000`, table)
	p.fails("box stands for the nodes box~1 (up) and box~2 (up)", "cluster", "remove", "box")
	require.Contains(t, p.ok("cluster", "remove", "web-3", "-no-wait"), "node web-3 at node3:7000 is being removed")

	moving := answering(t, `{"clustered":true,"voters":3,"replicas":3,"members":[{"node":"123456789","name":"web-0"}],`+
		`"moves":[{"group":"2","to":"123456789","reason":"share"}]}`)
	require.Regexp(t, `2 +- +web-0 +share`, moving.ok("cluster", "moves"))
}
