package admin_test

// Goal: without a login, a Handler shows nothing but its probes, and changes nothing. Method: every route, and every other kind of path, is
// requested under every kind of protection by every kind of caller.

import (
	"fmt"
	"maps"
	"net/http"
	"net/http/httptest"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/admin"
	"github.com/boursemq/bourse/internal/backend"
	"github.com/boursemq/bourse/internal/test/brokertest"
	"github.com/boursemq/bourse/internal/test/inspect"
)

const (
	remedies    = `admin\.Options\.Password.*admin\.Options\.BehindLogin.*admin\.WithView`
	noLogin     = "(no Authorization header)"
	anyPassword = "(any)"
)

var protections = map[string]struct {
	opts   admin.Options
	view   bool
	admits []string // the passwords that open the handler
	says   string   // a pattern for the response of a closed handler; empty if it asks for a password
}{
	"none":                {says: remedies},
	"other options":       {opts: admin.Options{ReadOnly: true, Backup: true}, says: remedies},
	"blank password":      {opts: admin.Options{Password: " \r\n"}, says: remedies},
	"empty file":          {opts: admin.Options{Password: "\ufeff"}, says: remedies},
	"empty quotes":        {opts: admin.Options{Password: `""`}, says: remedies},
	"password":            {opts: admin.Options{Password: "s3:cret"}, admits: []string{"s3:cret"}},
	"newline":             {opts: admin.Options{Password: "s3:cret\n"}, admits: []string{"s3:cret", "s3:cret\n"}},
	"Notepad":             {opts: admin.Options{Password: "\ufeffs3:cret\r\n"}, admits: []string{"s3:cret", "\ufeffs3:cret\r\n"}},
	"UTF-16":              {opts: admin.Options{Password: "\xff\xfep\x00w\x00\n\x00"}, admits: []string{"pw", "\xff\xfep\x00w\x00\n\x00"}},
	"env file":            {opts: admin.Options{Password: `"s3:cret"`}, admits: []string{"s3:cret", `"s3:cret"`}},
	"two lines":           {opts: admin.Options{Password: "# ours\ns3:cret"}, says: "Password has several lines"},
	"invisible":           {opts: admin.Options{Password: "s3:cret\u200b"}, says: "Password has an invisible character"},
	"Latin-1":             {opts: admin.Options{Password: "s3:cret\xe9"}, says: "Password is not in UTF-8"},
	"variable":            {opts: admin.Options{Password: "${ADMIN_PASSWORD}"}, says: "Password is a variable"},
	"own login":           {opts: admin.Options{BehindLogin: true}, admits: []string{anyPassword}},
	"own login, password": {opts: admin.Options{BehindLogin: true, Password: "s3:cret"}, admits: []string{"s3:cret"}},
	"own login, mistake":  {opts: admin.Options{BehindLogin: true, Password: "a\nb"}, says: "Password has several lines"},
	"view":                {view: true, admits: []string{anyPassword}},
	"view, password":      {view: true, opts: admin.Options{Password: "s3:cret"}, admits: []string{anyPassword}},
}

// everyRequest returns a line "METHOD /path" for each route, and for the paths that are none.
func everyRequest() []string {
	lines := []string{
		"GET /", "GET /?asset=start.js", "GET /assets/app.js", "HEAD /overview", "OPTIONS /overview", "GET /unknown",
		"GET /health", "GET /health/live/queues", "GET /queues/health/live", "GET /queues/q/jobs/live", "GET /health%2Flive",
	}
	placeholders := strings.NewReplacer("{name}", "q", "{ref}", "1", "{id}", "1", "{job}", "m0", "{flow}", "f", "{signal}", "s")
	for _, route := range slices.Sorted(maps.Keys(admin.RouteTable())) {
		lines = append(lines, placeholders.Replace(route))
	}
	return lines
}

func TestEveryRouteUnderEveryProtection(t *testing.T) {
	probes := []string{"GET /health/live", "GET /health/ready", "GET /health/safe-to-stop"}
	for name, p := range protections {
		t.Run(name, func(t *testing.T) {
			f := newFixture(t, bourse.Queue{Name: "q"})
			f.sendMany("q", 1, bourse.Message{Body: []byte("private")})
			mux := http.NewServeMux()
			mux.Handle("/admin/", admin.Handler(f.b, p.opts))
			send := func(line, password, accept string) *httptest.ResponseRecorder {
				method, path, _ := strings.Cut(line, " ")
				r := httptest.NewRequestWithContext(f.ctx, method, "/admin"+path, nil)
				r.Header.Set("Accept", accept)
				if password != noLogin {
					r.SetBasicAuth("anybody", password)
				}
				if p.view {
					r = admin.WithView(r, admin.View{})
				}
				w := httptest.NewRecorder()
				mux.ServeHTTP(w, r)
				return w
			}
			state := func() string { return fmt.Sprint(inspect.Stats(t, f.b).Queues, inspect.Declarations(t, f.b)) }
			before := state()
			says := regexp.MustCompile(p.says)

			var admitted []string
			for _, password := range []string{noLogin, "", "wrong", "s3", "s3:cret", "s3:cret ", "pw", p.opts.Password} {
				if slices.Contains(p.admits, password) || slices.Contains(p.admits, anyPassword) {
					require.Equal(t, "private", send("GET /queues/q/messages/1/body", password, "").Body.String(), "%q", password)
					admitted = append(admitted, password)
					continue
				}
				for _, line := range everyRequest() {
					w := send(line, password, "*/*")
					switch {
					case slices.Contains(probes, line):
						require.JSONEq(t, `{"ok":true}`, w.Body.String(), line)
					case p.says == "":
						require.Equal(t, http.StatusUnauthorized, w.Code, "%s with %q", line, password)
						require.Contains(t, w.Header().Get("WWW-Authenticate"), "Basic ")
						require.Equal(t, "a login is required\n", w.Body.String())
					default:
						require.Equal(t, http.StatusForbidden, w.Code, "%s with %q", line, password)
						require.Equal(t, "denied", f.decoded(w).at("error.type"))
						require.Regexp(t, says, w.Body.String())
						require.NotContains(t, w.Body.String(), "cret")
					}
				}
			}
			require.Equal(t, before, state())

			if p.says != "" {
				page := send("GET /", noLogin, "text/html,*/*")
				require.Equal(t, http.StatusForbidden, page.Code)
				require.Contains(t, page.Header().Get("Content-Type"), "text/plain")
				require.Regexp(t, says, page.Body.String())
				return
			}
			for _, line := range everyRequest() {
				w := send(line, admitted[0], "*/*")
				require.NotEqual(t, http.StatusUnauthorized, w.Code, line)
				require.NotContains(t, w.Body.String(), "admin.Handler is closed", line)
			}
		})
	}
}

// disconnected is a backend whose health names an address.
type disconnected struct{ backend.Backend }

func (disconnected) Health() backend.Health {
	return backend.Health{Live: true, WhyNotReady: "not connected to a server: jobs.example"}
}

func TestProbesWithoutLoginNameNoAddress(t *testing.T) {
	f := newFixture(t)
	parts := backend.PartsOf(f.b)
	b := backend.NewBroker(disconnected{parts.Backend}, parts.Clock, parts.Log).(*bourse.Broker)
	for _, opts := range []admin.Options{{}, {Password: "s3cret"}} {
		f.h = admin.Handler(b, opts)
		require.Equal(t, "not ready: not connected to a server", f.fails("unhealthy", "", "GET /health/ready").at("error.message"))
	}
	f.h = admin.Handler(b, admin.Options{BehindLogin: true})
	require.Contains(t, f.fails("unhealthy", "", "GET /health/ready").at("error.message"), "jobs.example")
}

// Behind a proxy, strangers have the address of the operators, who may each type another user name.
func TestWrongPasswordsSpareTheKnownOneUnderAnyName(t *testing.T) {
	h := admin.Handler(brokertest.Open(t, bourse.Options{}), admin.Options{Password: "s3:cret"})
	logIn := func(user, password string) *httptest.ResponseRecorder {
		r := httptest.NewRequest("GET", "/queues", nil)
		r.SetBasicAuth(user, password)
		w := httptest.NewRecorder()
		h.ServeHTTP(w, r)
		return w
	}
	require.Equal(t, http.StatusOK, logIn("backup", "s3:cret").Code)
	for i := range 10 {
		logIn(fmt.Sprint("stranger", i), fmt.Sprint("guess", i))
	}
	require.Contains(t, logIn("ann", "another guess").Body.String(), "too many wrong passwords")
	require.Equal(t, http.StatusOK, logIn("ann", "s3:cret").Code)
}
