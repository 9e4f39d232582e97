package cli

// Goal: bourse cluster prints what a node reports as text, and its exit status suits a probe. Method: a single broker, and canned responses
// in place of a node. TestRealCluster of admin/browsertest runs it against real nodes.

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"sync/atomic"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse/admin"
	"github.com/boursemq/bourse/internal/test/testenv"
)

func answering(t *testing.T, text string) testBroker {
	return testBroker{t: t, at: served(t, http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { fmt.Fprint(w, text) }))}
}

func TestClusterTable(t *testing.T) {
	const answer = `{"clustered":true,"node":"1","leader":"2","nodes":[{"node":"1","leads":4}],"members":[` +
		`{"node":"1","address":"a:1","state":"up","last_contact_ms":0,"lag":7,"disk_free":1024,"disk_total":2048,"features":["x","y"]},` +
		`{"node":"2","address":"b\u001b[2J","state":"down"}],"problems":[{"kind":"at_risk","severity":"error","text":"one\nmore"}],` +
		`"health":{"ready":true,"why_not_safe":"node 2 is down"}}`
	p := answering(t, answer)
	status, out, _ := p.run("", "cluster")
	require.Equal(t, exitUnhealthy, status)
	require.Equal(t, `seen from node 1; node 2 leads the metadata group; 0 queues without a leader
ready: yes
safe to stop: no, node 2 is down
error: at_risk: one\nmore
advice: start node 2 with the old data. The members cannot change until a majority of the voters is up

node  address   state  last contact  leads  lag  disk free  disk size  features
1     a:1       up     0ms           4      7    1.0 KiB    2.0 KiB    x,y
2     b\x1b[2J  down   -             0      -    -          -          -
`, out)
	status, out, _ = p.run("", "cluster", "-json")
	require.Equal(t, exitUnhealthy, status)
	require.JSONEq(t, answer, out)

	answering(t, `{"status":"ok"}`).fails("check the prefix", "cluster")
	answering(t, `{"status":"ok"}`).fails("check the prefix", "cluster", "-probe", "ready")
}

func TestANodeThatHasJustStartedGetsAdviceToo(t *testing.T) {
	status, out, _ := answering(t, `{"clustered":true,"node":"1","voters":0,"members":[{"node":"1","state":"joining"}],`+
		`"health":{"why_not_ready":"node 1 is in no cluster yet"}}`).run("", "cluster")
	require.Equal(t, exitUnhealthy, status)
	require.Contains(t, out, "advice: start all nodes of the cluster")
}

func TestClusterProbe(t *testing.T) {
	testenv.NotQuick(t)
	p := running(t, t.TempDir())
	require.Contains(t, p.ok("cluster"), "single process")
	require.Equal(t, "safe to stop\n", p.ok("cluster", "-probe", "safe-to-stop"))
	p.fails("want live, ready or safe-to-stop", "cluster", "-probe", "")
	p.fails("-wait is", "cluster", "-wait", "-1s")
	p.fails("too many", "cluster", "ready")
	testBroker{t: t, dir: p.dir}.fails("-at", "cluster")

	closed := opened(t, t.TempDir())
	require.NoError(t, closed.Close())
	var asked atomic.Int32
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		switch asked.Add(1) {
		case 1, 2:
			admin.Health(closed).ServeHTTP(w, r)
		case 3:
			w.WriteHeader(http.StatusBadGateway)
		case 4:
			admin.Health(p.b).ServeHTTP(w, r)
		default:
			panic(http.ErrAbortHandler)
		}
	}))
	defer server.Close()
	p.at = server.URL
	status, out, _ := p.run("", "cluster", "-probe", "ready", "-json")
	require.Equal(t, exitUnhealthy, status)
	require.JSONEq(t, `{"ok":false,"reason":"not ready: the broker is closed"}`, out)
	require.Equal(t, "ready\n", p.ok("cluster", "-probe", "ready", "-wait", "1h"))
	status, out, _ = p.run("", "cluster", "-probe", "live", "-wait", "1ms")
	require.Equal(t, exitUnhealthy, status)
	require.Contains(t, out, "no answer")
	p.fails("no answer", "cluster")
}
