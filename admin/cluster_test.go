package admin_test

// Goal: the API names every state of a cluster, and the probes answer without showing anything else. Method: the figures of a cluster are
// made up, since this module has none; package replicate has the same with real nodes.

import (
	"encoding/json"
	"net/http"
	"net/http/httptest"
	"os"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/admin"
	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/test/admintest"
)

func TestClusterResponses(t *testing.T) {
	f := newFixture(t)
	decoded := func(v any) (o object) {
		text, err := json.Marshal(v)
		require.NoError(t, err)
		require.NoError(t, json.Unmarshal(text, &o))
		return o
	}
	c, o := admin.ClusterResponses(f.b,
		bourse.Stats{Cluster: admintest.TroubledCluster(), Memory: bourse.MemoryStats{Full: true}, Unroutable: 1})
	cluster, overview := decoded(c), decoded(o)
	require.NoError(t, conforms(resolved(openAPI().at("components.schemas.Cluster")), map[string]any(cluster)))
	cluster.has(t, `{"members.1.last_contact_ms":1500,"members.1.lag":70,"members.1.disk_free":0,"members.0.features":["f"],
		"members.2":{"node":"3","address":"c:1","state":"down","features":[],"replicas":0},"nodes.1":null,
		"problems.0":{"kind":"no_majority","severity":"error","node":"3","reporter":"1","text":"why"},"problems.15.text":"newer: why"}`)
	require.Equal(t, "no_majority at_risk single_copy under_replicated certificate other_cluster other_members duplicate_node "+
		"stale_data disk_hung disk_errors disk_full out_of_files removed joining other memory_full unreachable rejoining broken_link "+
		"newcomer_waits too_few_nodes too_few_groups disk_slow clock_skew old_release other_definitions unroutable",
		overview.column("problems", "kind"))
	overview.has(t, `{"problem_counts.at_risk":1,"problem_counts.disk_full":1,"problem_counts.memory_full":1}`)
	view, err := os.ReadFile("webui/views/problems.js")
	require.NoError(t, err)
	manual, err := os.ReadFile("../docs/cluster/failures.md")
	require.NoError(t, err)
	for _, kind := range engine.ProblemKinds() {
		require.Contains(t, string(view), "\n  "+kind+": {")
		require.Contains(t, string(manual), "`"+kind+"`")
	}
}

func TestProbes(t *testing.T) {
	f := newFixture(t, bourse.Queue{Name: "secret"})
	f.ok("GET /cluster").has(t, `{"members":[],"problems":[],"health":{"live":true,"ready":true,"safe_to_stop":true}}`)
	handlers := []http.Handler{f.h, admin.Health(f.b)}
	for _, f.h = range handlers {
		for _, probe := range []string{"live", "ready", "safe-to-stop"} {
			f.ok("GET /health/"+probe).has(t, `{"ok":true}`)
		}
		f.fails("method_not_allowed", "", "POST /health/ready")
	}
	for _, target := range []string{"/", "/health/", "/health/redy", "/queues", "/health/../queues/secret", "/cluster", "/assets/app.js"} {
		f.fails("no_route", "", "GET "+target, "Accept", "text/html")
	}
	require.NoError(t, f.b.Close())
	for _, f.h = range handlers {
		f.fails("unhealthy", "", "GET /health/live").has(t, `{"error.message":"not live: the broker is closed"}`)
		f.fails("unhealthy", "", "GET /health/ready")
		f.ok("GET /health/safe-to-stop")
	}
}

// Behind another router, a prefix with the segment "health" needs no Options.Prefix.
func TestPrefixNamedHealth(t *testing.T) {
	f := newFixture(t)
	for target, want := range map[string]string{"/health/admin/overview": `{"now"`, "/health/admin/health/ready": `{"ok":true}`} {
		w := httptest.NewRecorder()
		f.h.ServeHTTP(w, httptest.NewRequestWithContext(f.ctx, http.MethodGet, target, nil))
		require.True(t, strings.HasPrefix(w.Body.String(), want), "%s: %s", target, w.Body)
	}
}
