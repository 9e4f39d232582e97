package admin_test

// Goal: the handler works wherever it is mounted, guards every route that changes something, and leaves nothing behind.

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"net/url"
	"os/exec"
	"runtime"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/admin"
	"github.com/boursemq/bourse/internal/test/brokertest"
	"github.com/boursemq/bourse/internal/test/inspect"
	"github.com/boursemq/bourse/internal/test/testenv"
)

func TestMountAnywhere(t *testing.T) {
	f := newFixture(t, bourse.Queue{Name: "queues"}, bourse.Queue{Name: "a/b"})
	mux := func(pattern string, h http.Handler) http.Handler {
		m := http.NewServeMux()
		m.Handle(pattern, h)
		return m
	}
	handler := f.h
	withPattern := func(pattern string) http.Handler {
		return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			r.Pattern = pattern
			handler.ServeHTTP(w, r)
		})
	}
	page := httptest.NewRecorder()
	f.h.ServeHTTP(page, httptest.NewRequest(http.MethodGet, "/", nil))
	for name, c := range map[string]struct {
		prefix string
		h      http.Handler
	}{
		"root":                    {"", f.h},
		"root of a mux":           {"", mux("/", f.h)},
		"mux":                     {"/admin", mux("/admin/", f.h)},
		"mux, stripped":           {"/admin", mux("/admin/", http.StripPrefix("/admin", f.h))},
		"mux, stripped with /":    {"/admin", mux("/admin/", http.StripPrefix("/admin/", f.h))},
		"stripped":                {"/a/b", http.StripPrefix("/a/b", f.h)},
		"other router":            {"/ops/broker", f.h},
		"other router in a mux":   {"/ops/broker", mux("/ops/", f.h)},
		"mux below a strip":       {"/a/queues", http.StripPrefix("/a", mux("/queues/", f.h))},
		"half stripped":           {"/a/queues", mux("/a/queues/", http.StripPrefix("/a", f.h))},
		"like a route":            {"/queues", mux("/queues/", f.h)},
		"like a route, stripped":  {"/queues", mux("/queues/", http.StripPrefix("/queues", f.h))},
		"like a route, by option": {"/x/queues", admin.Handler(f.b, admin.Options{BehindLogin: true, Prefix: "/x/queues/"})},
		"like a route, in chi":    {"/x/queues", withPattern("/x/queues/*")},
		"wildcards":               {"/t/queues/mq", mux("GET example.com/t/{tenant}/mq/{rest...}", f.h)},
		"escaped":                 {"/my%20mq", mux("/my%20mq/", f.h)},
	} {
		t.Run(name, func(t *testing.T) {
			get := func(path, accept string) *httptest.ResponseRecorder {
				w, r := httptest.NewRecorder(), httptest.NewRequest(http.MethodGet, path, nil)
				r.Header.Set("Accept", accept)
				c.h.ServeHTTP(w, r)
				return w
			}
			assert.Equal(t, 3.0, f.decoded(get(c.prefix+"/queues", "")).at("total"))
			assert.Equal(t, 3.0, f.decoded(get(c.prefix+"/queues/", "")).at("total"))
			assert.Equal(t, "queues", f.decoded(get(c.prefix+"/queues/queues", "")).at("queue.name"))
			assert.Equal(t, "a/b", f.decoded(get(c.prefix+"/queues/a%2Fb", "")).at("queue.name"))
			assert.Equal(t, "no_route", f.decoded(get(c.prefix+"/queues/x/queues/queues", "")).at("error.type"))
			assert.Equal(t, page.Body.String(), get(c.prefix+"/", "text/html").Body.String())
			if c.prefix != "" && name != "mux below a strip" { // that mux redirects by itself, to the stripped path
				w := get(c.prefix, "text/html")
				if _, isMux := c.h.(*http.ServeMux); isMux && w.Code == http.StatusTemporaryRedirect {
					assert.Equal(t, c.prefix+"/", w.Header().Get("Location")) // The handler itself never redirects.
				} else {
					assert.Equal(t, page.Body.String(), w.Body.String())
					assert.Contains(t, get(c.prefix+"?asset=start.js", "*/*").Body.String(), "await import(")
				}
			}
			assert.Contains(t, get(c.prefix+"/?asset=start.js", "*/*").Body.String(), "await import(")
			assert.Equal(t, http.StatusNotFound, get(c.prefix+"/?asset=../handler.go", "*/*").Code)
		})
	}
	assert.Equal(t, page.Body.String(), f.serve("GET /ops/broker").Body.String(), "without the header Accept, as from curl")
	f.h = mux("/admin/", f.h)
	f.fails("no_route", "", "GET /admin/queus")
}

func TestAnyName(t *testing.T) {
	f := newFixture(t)
	server := httptest.NewServer(http.StripPrefix("/admin", f.h))
	defer server.Close()
	for _, name := range []string{".", "..", "-", "a/b", "/", "%2F", "50%", "a b+c", "?#&=;", "messages", "<b>é\u2028"} {
		inQuery := "/queues/-?name=" + url.QueryEscape(name)
		f.ok("PUT " + inQuery)
		assert.Equal(t, name, f.ok("GET "+inQuery).at("queue.name"))
		f.ok("POST /queues/" + url.PathEscape(name) + `/messages {"body":"x"}`)
		assert.Equal(t, 1, f.stats(name).Ready)
		r, err := http.NewRequestWithContext(f.ctx, http.MethodDelete, server.URL+"/admin"+inQuery, nil)
		require.NoError(t, err)
		answer, err := server.Client().Do(r)
		require.NoError(t, err)
		require.NoError(t, answer.Body.Close())
		assert.Empty(t, inspect.Declarations(t, f.b), name)
	}
	f.ok("GET /exchanges/-?name=").has(t, `{"name":"","type":"direct"}`)
	f.fails("invalid", "name", "PUT /exchanges/-?name=")
	f.fails("invalid", "name", "DELETE /queues/a?name=b")
	f.fails("invalid", "name", "PUT /queues/%FF")
	f.fails("no_route", "", "DELETE /queues//q")
}

// Each request of the tour that changes something is refused first, and works afterwards.
func TestGuards(t *testing.T) {
	f := tourFixture(t)
	readOnly := *f
	readOnly.h = admin.Handler(f.b, admin.Options{BehindLogin: true, ReadOnly: true})
	for _, line := range tour {
		if strings.HasPrefix(line, "GET") {
			readOnly.ok(line)
			continue
		}
		state := func() string { return fmt.Sprint(inspect.Stats(t, f.b).Queues, inspect.Declarations(t, f.b)) }
		before := state()
		readOnly.fails("read_only", "", line)
		f.fails("cross_origin", "", line, "Sec-Fetch-Site", "cross-site")
		f.fails("cross_origin", "", line, "Sec-Fetch-Site", "same-site")
		f.fails("cross_origin", "", line, "Origin", "http://other.example")
		f.fails("cross_origin", "", line, "Origin", "null")
		require.Equal(t, before, state(), line)
		assert.Less(t, f.serve(line, "Sec-Fetch-Site", "same-origin").Code, 300, line)
	}
	assert.Equal(t, true, readOnly.ok("GET /overview").at("read_only"))
	f.fails("method_not_allowed", "", "GET /queues/dead/purge")
	assert.Equal(t, "GET, PUT, PATCH, DELETE", f.serve("OPTIONS /queues/q").Header().Get("Allow"))
	assert.Equal(t, http.StatusOK, f.serve("HEAD /overview").Code)

	trusting := http.NewCrossOriginProtection()
	require.NoError(t, trusting.AddTrustedOrigin("http://other.example"))
	f.h = admin.Handler(f.b, admin.Options{BehindLogin: true, CrossOrigin: trusting})
	assert.Equal(t, http.StatusOK, f.serve("PUT /queues/q", "Origin", "http://other.example").Code)
}

func TestClosedBroker(t *testing.T) {
	f := tourFixture(t)
	require.NoError(t, f.b.Close())
	for _, line := range tour {
		if !strings.HasPrefix(line, "GET /health/") { // see TestProbes
			f.fails("closed", "", line)
		}
	}
}

func TestSamplingEnds(t *testing.T) { synctest.Test(t, testSamplingEnds) }

func testSamplingEnds(t *testing.T) {
	clock := brokertest.NewClock()
	b := brokertest.Open(t, bourse.Options{Clock: clock})
	tick := func() { brokertest.Advance(t, b, clock, 5*time.Second) }
	tick()
	idle := brokertest.Pending(clock)
	kept := admin.Handler(b, admin.Options{BehindLogin: true})
	for range 10 {
		admin.Handler(b, admin.Options{BehindLogin: true})
	}
	testenv.Until(t, func() bool { runtime.GC(); tick(); return brokertest.Pending(clock) <= idle+1 }, "handlers that nobody holds stop")
	require.Equal(t, idle+1, brokertest.Pending(clock))
	require.NoError(t, b.Close())
	brokertest.Step(clock, clock.Now().Add(5*time.Second))
	brokertest.Rest(clock)
	assert.Zero(t, brokertest.Pending(clock))
	runtime.KeepAlive(kept)
}

func TestLinking(t *testing.T) {
	deps := func(format string, packages ...string) []string {
		out, err := exec.Command("go", append([]string{"list", "-deps", "-f", format}, packages...)...).Output()
		require.NoError(t, err)
		return strings.Fields(string(out))
	}
	core := deps("{{.ImportPath}}", "..")
	require.Contains(t, core, "github.com/boursemq/bourse/storage")
	for _, pkg := range []string{"github.com/boursemq/bourse/admin", "net/http"} {
		assert.NotContains(t, core, pkg, "a program without admin links it")
	}
	for _, pkg := range deps("{{.ImportPath}}", ".") {
		assert.NotContains(t, pkg, "bourse/remote", "admin links it")
	}
	const module = "{{with .Module}}{{.Path}}{{end}}"
	const matcher = "github.com/dlclark/regexp2/v2" // for the patterns of the policies in an import
	assert.NotContains(t, deps(module, ".."), matcher)
	assert.Subset(t, append(deps(module, ".."), matcher), deps(module, "."), "admin links a module of its own")
}
