package browsertest

// Goal: the web UI works inside an application, whatever its router and middleware do to a request, and says why if it cannot. Method: the
// applications of admin/routertest run as processes, so that this module does not depend on the routers.

import (
	"bufio"
	"fmt"
	"io"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/chromedp/chromedp/kb"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/admin"
	"github.com/boursemq/bourse/internal/test/testenv"
)

// The last prefix consists of segments that also begin routes of the API.
var prefixes = []string{"/jobs", "/ops/v1.2/broker", "/assets/queues"}

func TestRouters(t *testing.T) {
	program := filepath.Join(t.TempDir(), "routertest")
	if out, err := exec.Command("go", "build", "-C", "../routertest", "-tags", "nomsgpack", "-o", program, ".").CombinedOutput(); err != nil {
		t.Fatalf("%v\n%s", err, out)
	}
	apps, err := exec.Command(program).Output()
	if err != nil || len(apps) == 0 {
		t.Fatalf("no applications: %v", err)
	}
	for i, app := range strings.Fields(string(apps)) {
		for j := range testenv.Size(1, len(prefixes)) {
			prefix := prefixes[(i+j)%len(prefixes)]
			t.Run(app+prefix, func(t *testing.T) {
				// A proxy that rewrites the Host header depends on Sec-Fetch-Site. With that header, Echo would ask for no token.
				origin := startApp(t, program, "-app", app, "-prefix", prefix, fmt.Sprint("-plain=", app != "http-proxy"))
				useApp(t, app, origin+prefix)
				checkProtection(t, origin, prefix)
			})
		}
	}
	for _, app := range []string{"echo-remove-redirect", "echo-add-redirect"} {
		t.Run(app+" without a prefix", func(t *testing.T) {
			useApp(t, app+"-root", startApp(t, program, "-app", app, "-prefix", "", "-plain"))
		})
	}
	for app, words := range map[string]string{"http": "CSRF token", "chi": "CSRF token", "echo": "missing csrf token", "gin": "CSRF token"} {
		t.Run(app+" requires a token", func(t *testing.T) {
			p := openTab(t, startApp(t, program, "-app", app, "-covered", "-plain")+"/admin/", queueAddress("mail"))
			p.click("", "Pause")
			p.see("#notifications", "refused this change before it reached the broker", words, "CSRF middleware did that, exempt /admin/ from")
			p.want(`!test.words(document.body).includes("session")`)
			p.picture("router-" + app + "-csrf")
		})
	}
	t.Run("a proxy rewrites the host", func(t *testing.T) {
		p := openTab(t, startApp(t, program, "-app", "http-proxy", "-plain")+"/admin/", queueAddress("mail"))
		p.click("", "Pause")
		p.see("#notifications", "admin.Options.CrossOrigin")
	})
}

// startApp returns the origin of a new application. It makes the test parallel.
func startApp(t *testing.T, program string, args ...string) string {
	t.Parallel()
	app := exec.CommandContext(t.Context(), program, args...)
	app.Stderr = os.Stderr
	app.StdinPipe() // The application ends with this pipe, even if the test process is killed.
	printed, _ := app.StdoutPipe()
	if err := app.Start(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { app.Wait() })
	line, err := bufio.NewReader(printed).ReadString('\n')
	if err != nil {
		t.Fatal(err)
	}
	return strings.TrimSpace(line)
}

// useApp opens the web UI with and without a trailing slash, and makes a change with each method of HTTP that a job needs.
func useApp(t *testing.T, app, address string) {
	p := openTab(t, address+"/", "")
	p.see(".problems", "1 dead letter", "550 mailbox unavailable")
	p.click("", "Replay")
	p.click("", "Replay 1 job")
	p.see("#notifications", "Replayed 1 job")
	p.see(".tiles", "Waiting 3")

	p.load("about:blank")
	p.load(address + queueAddress("mail"))
	p.rows(".records", 3)
	p.want(`test.$(".brand img").naturalWidth > 0 && getComputedStyle(test.$(".clip")).whiteSpace === "nowrap"`)
	p.picture("router-" + app)
	p.fill("q", "welcome"+kb.Enter)
	p.rows(".records", 1)
	p.click(".records", "welcome")
	p.see(".body", `"Q&A <b>today</b>"`)
	p.click("", "Edit")
	p.fill("body", "{}")
	p.click("dialog", "Save")
	p.until(`test.words(test.$(".body")) === "{}"`)
	p.click("", "Cancel job")
	p.click("dialog", "Cancel 1 job")
	p.see("#notifications", "Cancelled")
}

// checkProtection checks that the lines of the manual leave both the broker and the application protected against CSRF.
func checkProtection(t *testing.T, origin, prefix string) {
	client := http.Client{CheckRedirect: func(r *http.Request, _ []*http.Request) error {
		r.Method = http.MethodPost
		return nil
	}}
	post := func(path, from string) (int, string) {
		r, _ := http.NewRequestWithContext(t.Context(), http.MethodPost, origin+path, nil)
		r.Header.Set("Origin", from)
		response, err := client.Do(r)
		if err != nil {
			t.Fatal(err)
		}
		defer response.Body.Close()
		body, _ := io.ReadAll(response.Body)
		return response.StatusCode, strings.ToLower(string(body))
	}
	status, body := post(prefix+"/queues/mail/purge", "http://other.example")
	equal(t, "a purge from another site: "+body, status == http.StatusForbidden && strings.Contains(body, "cross-origin"), true)
	status, body = post("/transfer", origin)
	equal(t, "a form without a token: "+body, status >= 400 && strings.Contains(body, "csrf token"), true)
	status, body = post(prefix+strings.Repeat("/..", strings.Count(prefix, "/"))+"/transfer", origin)
	equal(t, "that form by way of the prefix: "+body, status >= 400, true)
}

func TestARefusedChangeIsExplained(t *testing.T) {
	s := newSite(t, bourse.Options{})
	s.declare(bourse.Queue{Name: "q"})
	p := s.open(queueAddress("q"))
	for _, c := range []struct {
		status    int
		alsoReads bool
		says      string
	}{
		{403, false, "before it reached the broker (HTTP 403: " + shownMarkup + "). If its CSRF middleware did that, exempt /ops/broker/"},
		{302, false, "(a redirect). If its CSRF"},
		{403, true, "If your session has expired"},
		{302, true, "If your session has expired"},
		{405, false, "must route POST requests below /ops/broker/"},
		{413, false, "limits the size"},
		{429, false, "limits the rate"},
		{200, false, "may or may not have been applied"},
		{408, false, "timed out. The change may or may not have been applied"},
		{503, false, "timed out. The change may or may not have been applied"},
	} {
		s.intercept(func(w http.ResponseWriter, r *http.Request) bool {
			if r.Method == http.MethodGet && !c.alsoReads {
				return false
			}
			w.Header().Set("Location", "login")
			http.Error(w, markup, c.status)
			return true
		})
		p.click("", "Pause")
		p.see("#notifications", c.says)
		p.want(`!window.hacked && !test.$("#notifications img")`)
		p.click("#notifications", "Dismiss")
	}
	equal(t, "paused", s.stats("q").Paused, false)
}

func TestARouteForThePageAloneIsExplained(t *testing.T) {
	s := newSite(t, bourse.Options{})
	p := s.open("")
	handler := admin.Handler(s.b, admin.Options{BehindLogin: true})
	s.intercept(func(w http.ResponseWriter, r *http.Request) bool {
		mux := http.NewServeMux()
		mux.Handle("/ops/broker", handler)
		mux.ServeHTTP(w, r)
		return true
	})
	p.load(strings.TrimSuffix(s.url, "/"))
	p.see("#connection", "cannot load /ops/broker/assets/app.js (HTTP 404)", "must route all paths below /ops/broker/")
	p.picture("router-page-alone")
}
