package admin_test

// Goal: only an authenticated POST reserves a stop, and the API says when queues have fewer replicas than five voters suggest. Method: a
// made-up cluster.

import (
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/admin"
	"github.com/boursemq/bourse/internal/test/resizetest"
)

func TestReservingAStop(t *testing.T) {
	cluster := resizetest.NewStopper(resizetest.New(t))
	f := newFixtureWith(t, bourse.Options{Engine: cluster})
	f.ok("GET /cluster").has(t, `{"members.0.stop":null,"members.1.stop":"reserved"}`)
	f.fails("unhealthy", "", "POST /cluster/reserve-stop").has(t, `{"error.message":"not safe to stop: node 2 has reserved a stop"}`)
	f.fails("invalid", "for_ms", `POST /cluster/reserve-stop {"for_ms":1}`)
	f.fails("invalid", "wait_ms", "POST /cluster/reserve-stop?wait_ms=1h")
	f.fails("method_not_allowed", "", "GET /cluster/reserve-stop")
	go func() { // ends with the next request
		<-cluster.Waiting
		cluster.Answers <- nil
	}()
	f.ok(`POST /cluster/reserve-stop?wait_ms=50s {"for_ms":30000}`).has(t, `{"ok":true,"for_ms":30000}`)
	cluster.Answers <- bourse.ErrUnsafeChange
	f.fails("unsafe_change", "", "POST /cluster/reserve-stop?wait_ms=50s")

	f.h = admin.Handler(f.b, admin.Options{BehindLogin: true, ReadOnly: true})
	f.fails("read_only", "", "POST /cluster/reserve-stop")
	f.h = admin.Health(f.b)
	f.fails("no_route", "", "POST /cluster/reserve-stop")
}

func TestFiveVotersMentionTheReplicas(t *testing.T) {
	f, cluster := newPlacedFixture(t)
	cluster.replicas.Store(3)
	f.ok("GET /cluster").has(t, `{"replicas_note":null}`)
	f.fails("invalid", "replicas", `PUT /cluster/voters {"voters":5,"replicas":4}`)
	require.Equal(t, 3, cluster.Report().Voters)

	w := httptest.NewRecorder()
	f.h.ServeHTTP(w, httptest.NewRequestWithContext(f.ctx, http.MethodPut, "/cluster/voters", strings.NewReader(`{"voters":5}`)))
	require.Equal(t, http.StatusNoContent, w.Code)
	require.Contains(t, w.Header().Get("Bourse-Note"), "queues keep 3 replicas")
	require.Contains(t, f.ok("GET /cluster").at("replicas_note"), "queues keep 3 replicas")
	f.ok(`PUT /cluster/voters {"voters":5,"replicas":5}`)
	f.ok("GET /cluster").has(t, `{"voters":5,"replicas":5,"replicas_note":null}`)
}
