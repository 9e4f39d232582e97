package admin_test

// Goal: no route leads around a View. Method: requests for what the view hides, through the routes of other objects.

import (
	"net/http"
	"testing"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/admin"
)

// withView returns a copy of f whose requests are served within v.
func (f *fixture) withView(v admin.View) *fixture {
	limited := *f
	limited.h = http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) { f.h.ServeHTTP(w, admin.WithView(r, v)) })
	return &limited
}

func TestAViewHidesTheClientsOfOtherUsers(t *testing.T) {
	f := newClientsFixture(t)
	disconnect := "DELETE /clients/" + f.ok("GET /clients?search=worker").text("clients.0.id")

	other := f.withView(admin.View{User: "test"})
	other.ok("GET /queues/mail").has(t, `{"consumers.0.unacked":2,"consumers.0.client":null}`)
	other.fails("not_found", "", disconnect)

	own := f.withView(admin.View{User: "worker"})
	own.ok("GET /queues/mail").has(t, `{"consumers.0.client.name":"worker"}`)
	own.ok(disconnect)
}

func TestAViewHidesTheFlowsOfAReadableQueue(t *testing.T) {
	f := newFixture(t, bourse.Queue{Name: "q"})
	limited := f.withView(admin.View{Reads: func(queue string) bool { return queue == "q" }})
	limited.ok("GET /queues/q/messages")
	for _, query := range []string{"", "?scope=queue", "?step=other/a"} {
		f.ok("GET /queues/q/flows" + query)
		limited.fails("denied", "", "GET /queues/q/flows"+query)
	}
}
