// Package admin provides HTTP handlers for operating a running broker: a web UI with a JSON API (Handler), Prometheus metrics (Metrics),
// and health probes (Health). It also imports and exports RabbitMQ definitions files. The package never opens a port.
//
// Handler can read every message and delete every queue, so it is closed until it has a password, or is told of the program's own login:
//
//	mux.Handle("/admin/", admin.Handler(b, admin.Options{Password: os.Getenv("ADMIN_PASSWORD")}))
//
// Options.ReadOnly rejects all modifications, but messages remain readable. To prevent CSRF, cross-origin browser requests that would
// modify something are rejected.
//
// Health and Metrics expose no message content, and are meant to be mounted without authentication.
//
// docs/reference/http-api.md introduces the API. The OpenAPI specification, which Handler serves as openapi.json, has every route and
// field.
package admin
