package cli

// Goal: bourse cluster reserve-stop suits a preStop hook, and bourse cluster voters mentions the replicas. Method: a fake cluster.

import (
	"fmt"
	"io"
	"net/http"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/admin"
	"github.com/boursemq/bourse/internal/test/brokertest"
	"github.com/boursemq/bourse/internal/test/resizetest"
)

func TestClusterReserveStop(t *testing.T) {
	cluster := resizetest.NewStopper(resizetest.New(t))
	b := brokertest.Open(t, bourse.Options{Engine: cluster})
	api := admin.Handler(b, admin.Options{BehindLogin: true})
	p := testBroker{t: t, b: b, at: served(t, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if user, password, _ := r.BasicAuth(); r.Method == http.MethodPost && user+":"+password != "admin:a password" {
			w.WriteHeader(http.StatusUnauthorized)
			return
		}
		api.ServeHTTP(w, r)
	}))}
	p.fails("credentials", "cluster", "reserve-stop")
	t.Setenv("BOURSE_LOGIN", "admin:a password")
	unhealthy := func(want string, args ...string) {
		t.Helper()
		status, text, _ := p.run("", append([]string{"cluster", "reserve-stop"}, args...)...)
		require.Equal(t, exitUnhealthy, status)
		require.Contains(t, text, want)
	}
	unhealthy("not safe to stop: node 2 has reserved a stop\n")
	unhealthy("not safe to stop: node 2 has reserved a stop\n", "-wait", "2ms")
	_, view, _ := p.run("", "cluster")
	require.Contains(t, view, "node 2 has reserved a stop\n")

	cluster.Answers <- nil
	require.Equal(t, "safe to stop, and reserved for 1m30s\n", p.ok("cluster", "reserve-stop", "-for", "90s", "-wait", "1h"))
	for _, never := range []error{bourse.ErrUnsafeChange, bourse.ErrNoQuorum} {
		cluster.Answers <- fmt.Errorf("%w: the reason", never)
		unhealthy("the reason", "-wait", "1h")
	}
	cluster.Answers <- &bourse.InvalidError{Field: "Broker.ReserveStop", Reason: "needs Config.Join"}
	status, text, notes := p.run("", "cluster", "reserve-stop")
	require.Equal(t, exitOK, status)
	require.Equal(t, "safe to stop\n", text)
	require.Contains(t, notes, "nothing is reserved")

	p.fails("-for is", "cluster", "reserve-stop", "-for", "1s")
	p.fails("-for is for", "cluster", "-for", "10s")
	p.fails("-probe does not go with", "cluster", "reserve-stop", "-probe", "ready")
	require.Contains(t, running(t, t.TempDir()).ok("cluster", "reserve-stop"), "single process")
}

func TestTheOwnLoginStaysOnThisMachine(t *testing.T) {
	t.Setenv("BOURSE_LOGIN", "admin:a password")
	api := &apiClient{base: "http://node.invalid", login: http.Header{}}
	require.NoError(t, new(call).useOwnLogin(api))
	require.Empty(t, api.login)
}

func TestFiveVotersOfferFiveReplicas(t *testing.T) {
	posted := make(chan string, 1)
	p := testBroker{t: t, at: served(t, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.Method == http.MethodGet {
			fmt.Fprint(w, `{"clustered":true,"voters":5,"replicas":3,"replicas_note":"queues keep 3 replicas"}`)
			return
		}
		if body, _ := io.ReadAll(r.Body); r.Method == http.MethodPost {
			posted <- string(body)
		}
		w.WriteHeader(http.StatusNoContent)
	}))}
	require.Contains(t, p.ok("cluster", "voters", "5"), "queues keep 3 replicas; to give them five: bourse cluster rebalance 5\n")
	require.Empty(t, posted)
	require.Contains(t, p.ok("cluster", "voters", "5", "-replicas", "5"), "queues have 5 replicas by default")
	require.Equal(t, `{"replicas":5}`, <-posted)
	p.fails("want 1, 3 or 5", "cluster", "voters", "5", "-replicas", "4")
	p.fails("-replicas is for", "cluster", "-replicas", "5")
}
