package cli

// Goal: the CLI shows where queues are stored, and rebalances, lists, pauses and resumes moves. Method: canned responses in place of a
// node, and the real API for the refusals.

import (
	"fmt"
	"io"
	"net/http"
	"path"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse/admin"
)

func TestClusterRebalanceAndPause(t *testing.T) {
	var view atomic.Value
	posted := make(chan string, 1)
	p := testBroker{t: t, at: served(t, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.Method == http.MethodGet {
			fmt.Fprint(w, view.Load())
			return
		}
		body, _ := io.ReadAll(r.Body)
		_, route, _ := strings.Cut(r.URL.Path, "/cluster/")
		posted <- r.Method + " " + route + " " + string(body)
		w.WriteHeader(http.StatusNoContent)
	}))}
	view.Store(`{"clustered":true,"replicas":0}`)
	require.Contains(t, p.ok("cluster", "moves"), "every member stores every queue")
	require.Contains(t, p.ok("cluster", "rebalance", "3"), "3 replicas by default")
	require.Equal(t, `POST rebalance {"replicas":3}`, <-posted)
	require.Contains(t, p.ok("cluster", "moves", "pause"), "moves are paused")
	require.Equal(t, "POST moves/pause ", <-posted)

	view.Store(`{"clustered":true,"replicas":3,"moves_paused":true}`)
	require.JSONEq(t, `{"replicas":3,"moves_paused":true,"moves":[]}`, p.ok("cluster", "moves", "-json"))
	require.Contains(t, p.ok("cluster", "rebalance", "1"), "nothing moves until")
	require.Equal(t, `POST rebalance {"replicas":1}`, <-posted)
	require.JSONEq(t, `{"moves_paused":false}`, p.ok("cluster", "moves", "resume", "-json"))
	require.Equal(t, "POST moves/resume ", <-posted)
}

func TestClusterRebalanceRefusals(t *testing.T) {
	p, _ := resizable(t)
	p.fails("want 1, 3 or 5", "cluster", "rebalance", "2")
	p.fails("want 1, 3 or 5", "cluster", "rebalance", "many")
	p.fails("too few", "cluster", "rebalance")
	p.fails("too many", "cluster", "moves", "pause", "now")
	p.fails("want pause, resume or nothing", "cluster", "moves", "stop")
	p.fails("-wait does not go with rebalance", "cluster", "rebalance", "3", "-wait", "1s")
	p.fails("-probe does not go with moves", "cluster", "moves", "-probe", "ready")
	p.fails("is a test double, which cannot do that", "cluster", "rebalance", "3")
	p.fails("is a test double, which cannot do that", "cluster", "moves", "pause")
	p.fails("is a test double, which cannot do that", "cluster", "moves", "resume")

	p.at = served(t, admin.Handler(p.b, admin.Options{BehindLogin: true, ReadOnly: true}))
	p.fails("read-only", "cluster", "moves", "pause")
	p.fails("read-only", "cluster", "rebalance", "3")
	running(t, t.TempDir()).fails("single process", "cluster", "moves")
}

func TestPlacedClusterTables(t *testing.T) {
	p := answering(t, `{"clustered":true,"node":"1","leader":"1","health":{"ready":true,"safe_to_stop":true},"voters":1,"replicas":3,`+
		`"moves_paused":true,"stopped":["mail","a\u001b[2J"],"members":[`+
		`{"node":"1","address":"a:1","state":"up","role":"voter","zone":"eu\n1","replicas":12},`+
		`{"node":"2","address":"b:1","state":"up","role":"spare","replicas":0}],`+
		`"moves":[{"group":"7","to":"2","reason":"raise","text":"too few"}]}`)
	status, out, _ := p.run("", "cluster")
	require.Equal(t, exitUnhealthy, status)
	require.Contains(t, out, `
3 replicas by default; 1 move running; moves are paused, so lost replicas are not rebuilt
2 queues stopped: mail, "a\x1b[2J"

node  address  state  role   last contact  leads  lag  disk free  disk size  features  replicas  zone
1     a:1      up     voter  -             0      -    -          -          -         12        eu\n1
2     b:1      up     spare  -             0      -    -          -          -         0         -
`)
	require.Contains(t, p.ok("cluster", "moves"), `

group  from  to  reason  since  details
7      -     2   raise   -      too few
`)
}

func TestQueueNodes(t *testing.T) {
	answers := map[string]string{
		"/overview": `{"problems":[]}`, "/schedules": `{"schedules":[]}`,
		"/queues": `{"total":2,"queues":[{"name":"a","nodes":["1","4","7"]},` +
			`{"name":"b","nodes":["2"],"stale":true,"problems":["paused"]}]}`,
	}
	answer := func(w http.ResponseWriter, r *http.Request) { fmt.Fprint(w, answers["/"+path.Base(r.URL.Path)]) }
	p := testBroker{t: t, at: served(t, http.HandlerFunc(answer))}
	for _, out := range []string{p.ok("stats"), p.ok("top", "-count", "1")} {
		require.Regexp(t, `problems +nodes\na .* - +1,4,7\nb .* paused,stale +2\n`, out)
	}
	require.NotContains(t, running(t, t.TempDir()).ok("stats"), "nodes")
}
