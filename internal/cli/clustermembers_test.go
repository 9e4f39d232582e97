package cli

// Goal: bourse cluster remove and voters change the members, follow the progress, and explain each refusal. Method: a fake cluster.
// replicate/cmd/bourse-node tests the same with real nodes.

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/admin"
	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/test/brokertest"
	"github.com/boursemq/bourse/internal/test/inspect"
	"github.com/boursemq/bourse/internal/test/resizetest"
	"github.com/boursemq/bourse/internal/test/testenv"
)

func resizable(t *testing.T) (testBroker, *resizetest.Resizer) {
	cluster := resizetest.New(t)
	b := brokertest.Open(t, bourse.Options{Engine: cluster})
	return testBroker{t: t, b: b, at: served(t, admin.Handler(b, admin.Options{BehindLogin: true}))}, cluster
}

func TestClusterRemove(t *testing.T) {
	testenv.NotQuick(t)
	p, cluster := resizable(t)
	out, result := runInBackground(t, "cluster", "remove", "node3:7000", "-at", p.at)
	out.await(t, "node 3: being removed: 0 of 2")
	cluster.SetChange(3, "being removed: 1 of 2 Raft groups done")
	out.await(t, "node 3: being removed: 1 of 2")
	_, table, _ := p.run("", "cluster")
	require.Regexp(t, `(?s)3 voters and 1 spare; 3 wanted: a spare is promoted.*node 3: being removed: 1 of 2.*node4:7000 +up +spare`, table)
	require.NotContains(t, out.String(), "is removed")
	cluster.Drop(3)
	require.Equal(t, exitOK, result())
	require.Contains(t, out.String(), "node 3 at node3:7000 is removed\n")

	require.JSONEq(t, `{"node":"4","removed":false}`, p.ok("cluster", "remove", "4", "-no-wait", "-json"))
	status, text, _ := p.run("", "cluster", "remove", "4", "-wait", "1ms")
	require.Equal(t, exitUnhealthy, status)
	require.Contains(t, text, "is not removed yet")
	status, _, _ = p.run("", "cluster")
	require.Equal(t, exitUnhealthy, status, "a change is running")

	out, result = runInBackground(t, "cluster", "remove", "1", "-at", p.at)
	out.await(t, "node 1: being removed")
	require.NoError(t, p.b.Close())
	require.Equal(t, exitOK, result())
	require.Contains(t, out.String(), "has accepted its removal and has stopped")
}

func TestClusterVoters(t *testing.T) {
	p, _ := resizable(t)
	require.Equal(t, "3 voters and 1 spare; 5 wanted: start 1 more node\n", p.ok("cluster", "voters", "5"))
	require.Equal(t, 5, inspect.Stats(t, p.b).Cluster.Voters)
	status, out, warning := p.run("", "cluster", "voters", "1")
	require.Equal(t, exitOK, status)
	require.Contains(t, out, "the surplus stays while node 3 cannot vote")
	require.Contains(t, warning, "warning: with 1 voter the cluster stops if that node fails")
}

func TestClusterCancelRemoval(t *testing.T) {
	p, cluster := resizable(t)
	require.Contains(t, p.ok("cluster", "cancel-removal", "3"), "no removal of it is pending")
	out, result := runInBackground(t, "cluster", "remove", "3", "-at", p.at)
	out.await(t, "node 3: being removed")
	require.Equal(t, "node 3 at node3:7000 stays; its removal is cancelled\n", p.ok("cluster", "cancel-removal", "3"))
	require.Equal(t, exitUnhealthy, result())
	require.Contains(t, out.String(), "stays, since its removal was cancelled")
	cluster.SetStage(3, engine.StageRemoving)
	p.fails("can no longer be cancelled", "cluster", "cancel-removal", "3")
}

func TestClusterRemoveWarnsAndGoesOn(t *testing.T) {
	p, cluster := resizable(t)
	_, table, _ := p.run("", "cluster")
	require.Contains(t, table, "advice: start node 3. Remove a node that is lost for good")
	cluster.Drop(4)
	status, _, warning := p.run("", "cluster", "remove", "3", "-no-wait")
	require.Equal(t, exitOK, status)
	require.Contains(t, warning, "warning: without node 3 the cluster has 2 voters, and stops if one more fails. Add a node first")
}

func TestClusterRefusals(t *testing.T) {
	p, _ := resizable(t)
	p.fails("would cost the majority: node 3 is down", "cluster", "remove", "2")
	p.fails(`no member has the name, id or address "node3"; the members are 1 at node1:7000, `, "cluster", "remove", "node3")
	p.fails("want 1, 3, 5 or 7", "cluster", "voters", "4")
	p.fails("want 1, 3, 5 or 7", "cluster", "voters", "many")
	p.fails("too few", "cluster", "remove")
	p.fails("too many", "cluster", "remove", "3", "4")
	p.fails("-probe does not go with", "cluster", "remove", "3", "-probe", "ready")
	p.fails("exclude each other", "cluster", "remove", "3", "-wait", "1s", "-no-wait")
	p.fails("does not wait", "cluster", "voters", "5", "-wait", "1s")
	p.fails("-no-wait is for", "cluster", "-no-wait")
	for _, m := range inspect.Stats(t, p.b).Cluster.Members {
		require.Empty(t, m.Change)
	}

	p.at = served(t, admin.Handler(p.b, admin.Options{BehindLogin: true, ReadOnly: true}))
	p.fails("read-only", "cluster", "remove", "3")
	running(t, t.TempDir()).fails("single process", "cluster", "voters", "3")
	answering(t, `{"clustered":true,"voters":3,"members":[{"node":"5","address":"a:1","state":"down"},`+
		`{"node":"6","address":"a:1","state":"up"}]}`).fails("nodes 5 (down) and 6 (up); name one of them", "cluster", "remove", "a:1")
}
