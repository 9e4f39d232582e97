package cli

// Goal: bourse cluster revive shows the plan, and carries out that plan only when it is confirmed. Method: canned responses in place of a
// node, and the real API for the refusals.

import (
	"fmt"
	"io"
	"net/http"
	"testing"

	"github.com/stretchr/testify/require"
)

func TestClusterRevive(t *testing.T) {
	const plan = `{"plan":"7-abc","groups":[{"group":"7"}],"report":["May be lost: some"]}`
	posted := make(chan string, 1)
	p := testBroker{t: t, at: served(t, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.Method == http.MethodGet {
			fmt.Fprint(w, plan)
			return
		}
		body, _ := io.ReadAll(r.Body)
		posted <- r.URL.Query().Get("name") + " " + string(body)
		w.WriteHeader(http.StatusNoContent)
	}))}
	p.fails("nothing was changed", "cluster", "revive", "mail")
	require.Empty(t, posted)
	require.Regexp(t, `(?s)May be lost: some.*mail is revived`, p.ok("cluster", "revive", "mail", "-yes"))
	require.Equal(t, `mail {"plan":"7-abc"}`, <-posted)
	require.JSONEq(t, plan, p.ok("cluster", "revive", "mail", "-yes", "-json"))

	p, _ = resizable(t)
	p.fails("too few", "cluster", "revive")
	p.fails("-wait does not go with revive", "cluster", "revive", "mail", "-wait", "1s")
	p.fails("-yes is for", "cluster", "moves", "-yes")
	p.fails("stores every queue on every member", "cluster", "revive", "mail", "-yes")
}

func TestReviveWithoutAMajorityOfTheVoters(t *testing.T) {
	p := testBroker{t: t, at: served(t, http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		fmt.Fprint(w, `{"clustered":true,"health":{"ready":false},"members":[{"role":"voter","state":"catching_up"},`+
			`{"role":"voter","state":"down"},{"role":"voter","state":"down"},{"role":"spare","state":"up"}]}`)
	}))}
	p.fails("2 of 3 are down", "cluster", "revive", "mail")
}
