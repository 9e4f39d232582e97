package browsertest

// Goal: an operator rebalances a cluster, sees where queues are, which are stopped or stale, and pauses the moves. Names and zones stay
// text. Method: a made-up cluster, whose answers get the fields that admin's TestPlacingReplicas checks.

import (
	"encoding/json"
	"io"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/admin"
	"github.com/boursemq/bourse/internal/test/resizetest"
)

// placement adds the fields of a cluster that places replicas to the answers of the API.
type placement struct {
	api                            http.Handler
	placed, paused, stale, stalled atomic.Bool
}

type fields = map[string]any

func (c *placement) serve(w http.ResponseWriter, r *http.Request) bool {
	switch route := r.Method + " " + strings.TrimPrefix(r.URL.Path, "/ops/broker/"); route {
	case "POST cluster/rebalance":
		body, _ := io.ReadAll(r.Body)
		c.placed.Store(string(body) == `{"replicas":3}`)
	case "POST cluster/moves/pause", "POST cluster/moves/resume":
		c.paused.Store(strings.HasSuffix(route, "pause"))
	case "GET queues/-/revival":
		w.Header().Set("Content-Type", "application/json")
		return json.NewEncoder(w).Encode(fields{"plan": "2-abc", "report": []string{"May be lost: <i>some</i>"}}) == nil
	case "POST queues/-/revival":
		body, _ := io.ReadAll(r.Body)
		c.stalled.Store(string(body) != `{"plan":"2-abc"}`)
	case "GET overview", "GET cluster", "GET queues", "GET queues/-":
		got, answer := httptest.NewRecorder(), fields{}
		c.api.ServeHTTP(got, r)
		if !c.placed.Load() || got.Code != http.StatusOK || json.Unmarshal(got.Body.Bytes(), &answer) != nil {
			return false
		}
		c.amend(answer)
		w.Header().Set("Content-Type", "application/json")
		return json.NewEncoder(w).Encode(answer) == nil
	default:
		return false
	}
	w.WriteHeader(http.StatusNoContent)
	return true
}

// amend changes the clusters and queues in an answer.
func (c *placement) amend(answer any) {
	switch v := answer.(type) {
	case []any:
		for _, element := range v {
			c.amend(element)
		}
	case fields:
		for _, field := range v {
			c.amend(field)
		}
		if v["totals"] != nil {
			v["stale"] = c.stale.Load()
			v["nodes"] = []string{"1", "2", "3"}
		} else if v["node"] == "1" && v["role"] != nil {
			v["zone"] = "<i>eu</i>"
			v["replicas"] = 12
		} else if v["clustered"] == true {
			v["moves_paused"] = c.paused.Load()
			v["replicas"] = 3
			v["moves"] = []fields{{
				"group": "2", "from": "3", "to": "4", "reason": "rebuild", "text": "<i>node 3</i> has been down for long",
				"since": "2030-01-01T11:58:00Z",
			}}
			if c.stalled.Load() {
				v["stopped"] = []string{"<i>mail</i>"}
				v["problems"] = []fields{{"kind": "no_majority", "severity": "error", "text": "why", "reporter": "1"}}
			}
		}
	}
}

func TestPlacement(t *testing.T) {
	const name, fits = "<i>mail</i>", `test.all("html, .list, #sections").every((e) => e.scrollWidth <= e.clientWidth)`
	s := newSite(t, bourse.Options{Engine: resizetest.New(t)})
	cluster := &placement{api: admin.Handler(s.b, admin.Options{BehindLogin: true})}
	s.intercept(cluster.serve)
	p := s.open("#/cluster")
	p.see("main", "Every member stores every queue")
	p.click("main", "Rebalance")
	p.see("dialog", "no way back")
	equal(t, "rebalanced before the confirmation", cluster.placed.Load(), false)
	p.click("dialog", "Rebalance")
	p.see("main", "Queues have 3 replicas by default", "node1:7000 12", "<i>eu</i>", "<i>node 3</i> has been", "rebuild 2 node 3 node 4")
	p.click("main", "Pause moves")
	p.see("main", "Moves are paused")
	p.click("main", "Resume moves")
	p.see("main", "Pause moves")
	equal(t, "paused", cluster.paused.Load(), false)

	p.visit("#/queues")
	p.click("", "New queue")
	p.fill("name", name)
	p.want(`(test.$("dialog select").value = "3")`)
	p.click("dialog", "Declare")
	p.see("main", "The queue is empty")
	p.visit(queueAddress(name) + "&tab=settings")
	p.see("main", "Replicas 3", "Stored on nodes 1, 2, 3")

	cluster.stale.Store(true)
	p.see("main", "stale figures", "No node that stores this queue has answered")
	p.picture("placement-queue")
	p.visit(queueAddress(name))
	p.click("main", "Delete")
	p.see("dialog", "Their number is unknown")
	p.click("dialog", "Back")
	p.visit("#/queues")
	p.see("main table", "Nodes", "1, 2, 3", "stale figures")
	p.picture("placement-queues")

	cluster.stalled.Store(true)
	p.visit("#/cluster")
	p.see("main", "Some queues have lost their majority", "Stopped queues", "is up: "+name)
	p.want(`!test.$("main i")`)
	p.picture("placement-desk")
	p.want(fits)
	p.phone()
	p.picture("placement-phone")
	p.want(fits)
	p.click("main", "Revive")
	p.see("dialog", "May be lost: <i>some</i>")
	p.click("dialog", "Revive")
	p.until(`!test.$("main").textContent.includes("Stopped queues")`)
}
