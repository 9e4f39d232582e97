// Package admin shows and steers a running broker over HTTP: a page for people, and a JSON API for programs.
//
// It has no login of its own. Whoever reaches the handler can read every message and delete every queue, so put it
// behind the middleware that guards the rest of your program:
//
//	mux.Handle("/admin/", requireLogin(admin.Handler(b, admin.Options{})))
//
// Options.ReadOnly refuses all changes, and still shows all messages. The package opens no port. Requests that change
// something are refused if a browser sends them for a page of another site.
//
// Health serves only the probes of a scheduler, and Metrics only the metrics. Both are meant to be mounted without the login.
//
// The routes are described in docs/admin.md, and by the OpenAPI file that the handler serves as openapi.json.
package admin
