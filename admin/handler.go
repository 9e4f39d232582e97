package admin

import (
	"cmp"
	"errors"
	"net/http"
	"slices"
	"strings"
	"time"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/admin/internal/apierror"
	"github.com/boursemq/bourse/admin/internal/availability"
	"github.com/boursemq/bourse/internal/server/httplimit"
)

// Options configures a Handler. With the zero value, it refuses every request that has not passed WithView, except the health probes.
type Options struct {
	// Password makes the handler ask for HTTP Basic authentication, with any user name. Beyond loopback, serve it over TLS. A byte order
	// mark, and white space and quotes around it, are ignored, so it can be the content of a file. An empty password opens nothing.
	Password string
	// BehindLogin says that the program authenticates every request before it reaches the handler. A Password is still required if set.
	BehindLogin bool
	// ReadOnly rejects every modifying request with status 403, and hides the actions in the web UI.
	ReadOnly bool
	// Prefix is the path under which the handler is mounted, as it appears in the URL.Path of its requests. Set it only if that path
	// contains the first segment of an API route, such as /queues/, and the router neither strips it nor sets Request.Pattern.
	// http.ServeMux and chi set that; Echo v4 and Gin do not.
	Prefix string
	// CrossOrigin protects modifying requests against CSRF. Set it to trust another origin, such as that of a proxy that rewrites the
	// Host header. If it is nil, no other origin is trusted.
	CrossOrigin *http.CrossOriginProtection
	// AMQP, if not nil, is the server whose connections the handler lists and closes, in all its virtual hosts.
	AMQP AMQPServer
	// Impersonate allows a publish or a schedule to have the AMQP property user-id, with any name. By default such a request gets status
	// 403, because AMQP consumers trust that property to name the publisher.
	Impersonate bool
	// Backup adds the route /backup, from which bourse backup downloads the result of Broker.Backup. It is open to every user who may read
	// all queues, also with ReadOnly.
	Backup bool
}

// Handler returns the web UI and the JSON API for b. They can read every message and delete every queue, so say how they are protected:
//
//	mux.Handle("/admin/", admin.Handler(b, admin.Options{Password: os.Getenv("ADMIN_PASSWORD")}))
//
// A program with a login of its own sets Options.BehindLogin instead, or calls WithView. With none of the three, the status is 403. Only
// the probes below health/ answer without a login, as those of Health do.
//
// It works under any path prefix, with or without http.StripPrefix. The URL of the web UI may omit the trailing slash.
// Exempt it from your CSRF middleware: the web UI sends no token, and the handler has its own protection; see Options.CrossOrigin.
//
// For its charts, the handler samples the statistics of b every five seconds, on b's Clock. It needs no cleanup: sampling stops when b is
// closed or the handler is garbage collected. After b is closed, the API returns status 503, as it does while a broker from
// package remote has no server.
func Handler(b *bourse.Broker, opts Options) http.Handler {
	if opts.CrossOrigin == nil {
		opts.CrossOrigin = http.NewCrossOriginProtection()
	}
	s := &server{b: b, clock: b.Clock(), opts: opts, history: startHistory(b)}
	s.guarded = s.guard(http.HandlerFunc(s.serveAdmitted))
	return s
}

// server implements Handler. Its fields never change.
type server struct {
	b       *bourse.Broker
	clock   bourse.Clock
	opts    Options
	history *history
	guarded http.Handler // serveAdmitted, behind the protection that opts name
}

// requestTimeout is how long a request waits for the broker, for example for room in a full queue or for the other nodes of a cluster.
const requestTimeout = time.Minute

func (s *server) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	w.Header().Set("X-Content-Type-Options", "nosniff")
	if hasView(r) {
		s.serveAdmitted(w, r)
		return
	}
	s.guarded.ServeHTTP(w, r)
}

// serveAdmitted serves a request whose sender has logged in.
func (s *server) serveAdmitted(w http.ResponseWriter, r *http.Request) {
	path, exact := s.belowMount(r)
	if s.tryServeWebUI(w, r, path, exact) {
		return
	}
	w.Header().Set("Cache-Control", "no-store")
	w.Header().Set("Content-Security-Policy", "default-src 'none'; frame-ancestors 'none'; sandbox")
	w.Header().Set("Cross-Origin-Resource-Policy", "same-origin")
	switch response, err := s.call(w, r, path); {
	case err != nil:
		writeError(w, err)
	case response == nil:
		w.WriteHeader(http.StatusNoContent)
	default:
		if own, ok := response.(http.HandlerFunc); ok {
			own(w, r)
		} else {
			writeJSON(w, http.StatusOK, response)
		}
	}
}

// call finds the route of a request, checks that it is allowed, and calls it.
func (s *server) call(w http.ResponseWriter, r *http.Request, path []string) (any, error) {
	found, allowed := findRoute(r.Method, path)
	switch {
	case len(allowed) == 0:
		return nil, apierror.New("no_route", "there is no route %.255q; openapi.json lists the routes", r.URL.EscapedPath())
	case found == nil:
		w.Header().Set("Allow", strings.Join(allowed, ", "))
		return nil, apierror.New("method_not_allowed", "this route takes %s, not %.20q", strings.Join(allowed, ", "), r.Method)
	}
	if found.method != http.MethodGet {
		if err := s.opts.CrossOrigin.Check(r); err != nil {
			return nil, apierror.New("cross_origin", "cross-origin requests may not modify the broker: %v; if a proxy rewrites the "+
				"Host header, trust its origin with admin.Options.CrossOrigin", err)
		}
		if s.readOnly(r) {
			return nil, apierror.New("read_only", "this handler is read-only")
		}
		defer s.history.invalidate() // Even a failed request may have changed something.
	}
	req, err := newRequest(r, found, path)
	if err == nil && found.method == http.MethodGet {
		err = req.checkNoBody()
	}
	if err == nil {
		err = viewOf(r).check(found, req)
	}
	if err != nil {
		return nil, err
	}
	if isProbe(path) {
		return found.serve(s, req)
	}
	if err := availability.Check(s.b); err != nil {
		return nil, err
	}
	if found.method == http.MethodGet && req.waitParam() == 0 { // A long poll would hold its room while it waits.
		if err := httplimit.Reserve(r.Context(), 1); err != nil {
			return nil, errBusy()
		}
	}
	read, ctx := availability.NewReader(r.Context(), s.b)
	req.read = read
	req.ctx = viewOf(r).restrict(ctx)
	defer req.read.Close()
	defer s.clock.AfterFunc(requestTimeout, req.read.Close)()
	response, err := found.serve(s, req)
	if found.method == http.MethodGet {
		// If the connection was lost meanwhile, the response may consist of empty results.
		err = cmp.Or(availability.CheckConnection(s.b), req.read.Err(), err)
		if err == nil && httplimit.Reserve(r.Context(), 1) != nil { // Only a long poll has no room yet.
			return nil, errBusy()
		}
	} else if err != nil && !errors.Is(err, bourse.ErrUnknownOutcome) {
		err = cmp.Or(req.read.Err(), err) // A failed read has cancelled the change, and says why.
	}
	return response, err
}

// errBusy is the error of a request for which the server has no room.
func errBusy() error { return apierror.New("memory_full", "%v", httplimit.ErrBusy) }

// tryServeWebUI serves r if it asks for the web UI or one of its files, and reports whether it did.
func (s *server) tryServeWebUI(w http.ResponseWriter, r *http.Request, path []string, exact bool) bool {
	if r.Method != http.MethodGet && r.Method != http.MethodHead {
		return false
	}
	switch {
	case len(path) > 1 && path[0] == "assets":
		serveWebUIFile(w, r, strings.Join(path[1:], "/"))
	case len(path) > 0:
		return false
	case r.URL.Query().Has("asset"):
		// The page names its files in the query. A relative path would depend on whether the URL in the browser ends in a slash, which
		// middleware hides from this handler. A redirect to one form would loop with middleware that prefers the other.
		serveWebUIFile(w, r, r.URL.Query().Get("asset"))
	case exact, slices.ContainsFunc(r.Header.Values("Accept"), wantsHTML):
		serveWebUIFile(w, r, "")
	default:
		return false
	}
	return true
}

func wantsHTML(accept string) bool { return strings.Contains(accept, "text/html") }
