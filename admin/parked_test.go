package admin_test

// Goal: over HTTP, a parked message needs the permission for the queue in which it died. Method: package parkedtest.

import (
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse/admin"
	"github.com/boursemq/bourse/internal/test/parkedtest"
)

func TestParkedMessagesNeedTheirQueue(t *testing.T) { parkedtest.Cross(t, httpWays) }

// httpWays has the ways of a user of package admin: within a View, and through a handler on a client with fewer permissions.
var httpWays = []parkedtest.Way{
	{Name: "HTTP/View", Left: parkedtest.Own, Try: func(s *parkedtest.Site) {
		readParked(s, admin.Handler(s.Served, admin.Options{}), admin.View{Reads: parkedtest.Reads})
	}},
	{Name: "HTTP/client", Left: parkedtest.Own, Try: func(s *parkedtest.Site) {
		readParked(s, admin.Handler(s.Client(), admin.Options{}), admin.View{})
	}},
	{Name: "HTTP/client cancels all", Try: func(s *parkedtest.Site) {
		w := requestWithin(admin.Handler(s.Client(), admin.Options{}), admin.View{}, "POST", "/queues/"+parkedtest.Queue+"/cancel?all=true")
		require.Equal(s, http.StatusOK, w.Code, w.Body.String())
	}},
}

func requestWithin(h http.Handler, v admin.View, method, path string) *httptest.ResponseRecorder {
	w := httptest.NewRecorder()
	h.ServeHTTP(w, admin.WithView(httptest.NewRequest(method, path, nil), v))
	return w
}

func readParked(s *parkedtest.Site, h http.Handler, v admin.View) {
	get := func(path string, status int) string {
		w := requestWithin(h, v, "GET", strings.Replace(path, "PARKED", "/queues/"+parkedtest.Queue, 1))
		require.Equal(s, status, w.Code, "%s: %s", path, w.Body)
		return strings.Join(strings.Fields(w.Body.String()), "")
	}
	for _, path := range []string{"PARKED/messages", "PARKED/arrivals", "/job-records", "/job-records?q=error"} {
		body := get(path, http.StatusOK)
		require.Contains(s, body, parkedtest.Own[1], path)
		s.NoSecret(body)
	}
	require.Contains(s, get("PARKED/summary", http.StatusOK), `"matched":3`)
	s.NoSecret(get("PARKED", http.StatusOK))
	require.Contains(s, get("PARKED/summary?text=secret", http.StatusOK), `"matched":0`)
	require.NotContains(s, get("/job-records?count=true&q=secret", http.StatusOK), `"dead"`)
	get("PARKED/groups", http.StatusForbidden)
	for _, m := range s.Hidden {
		get("PARKED/messages/"+m.Locator.Token(), http.StatusNotFound)
		get("PARKED/messages/"+m.Locator.Token()+"/body", http.StatusNotFound)
		get("/job-records/"+m.ID+"?queue="+parkedtest.Queue, http.StatusNotFound)
	}
}
