package admin

import (
	"net/http"
	"slices"

	"github.com/boursemq/bourse/admin/internal/apierror"
	"github.com/boursemq/bourse/internal/credential"
	"github.com/boursemq/bourse/internal/server/basicauth"
)

// unprotected is the response of a handler whose program has not said how it is protected.
const unprotected = "admin.Handler is closed until the program says how it is protected: set admin.Options.Password to a password " +
	"that is not empty. If the program has a login of its own, set admin.Options.BehindLogin, or pass each request through admin.WithView."

// guard returns the handler for the requests that have not passed WithView. It passes to open those that the options admit.
func (s *server) guard(open http.Handler) http.Handler {
	password, err := credential.Password(s.opts.Password)
	switch {
	case err != nil:
		return s.closed("admin.Handler is closed, because admin.Options.Password " + err.Error())
	case password != "":
		// A person types the password without its newline or quotes, but a script may send the same text that the program has read.
		typed := basicauth.DigestOf(password)
		saved := basicauth.DigestOf(s.opts.Password)
		admits := func(_, given string) bool { return typed.Matches(given) || saved.Matches(given) }
		return s.exceptProbes(basicauth.Require(admits, open))
	case s.opts.BehindLogin:
		return open
	}
	return s.closed(unprotected)
}

// closed refuses requests with a reason: as text for a browser, and otherwise as an error of the API, which the CLI prints.
func (s *server) closed(reason string) http.Handler {
	return s.exceptProbes(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		w.Header().Set("Cache-Control", "no-store")
		if slices.ContainsFunc(r.Header.Values("Accept"), wantsHTML) {
			http.Error(w, reason, http.StatusForbidden)
			return
		}
		writeError(w, apierror.New("denied", "%s", reason))
	}))
}

// exceptProbes keeps the probes from next. An orchestrator has no login, and would restart a process whose liveness probe is refused. The
// routes of the API name addresses in their reasons, so Health answers in their place.
func (s *server) exceptProbes(next http.Handler) http.Handler {
	health := Health(s.b)
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if path, _ := s.belowMount(r); isProbe(path) {
			health.ServeHTTP(w, r)
			return
		}
		next.ServeHTTP(w, r)
	})
}
