// Package admin provides HTTP handlers for operating a running broker: a web UI with a JSON API (Handler), Prometheus metrics (Metrics),
// and health probes (Health). It also imports and exports RabbitMQ definitions files. The package never opens a port.
//
// Handler has no authentication. Anyone who can reach it can read every message and delete every queue, so wrap it in your own middleware:
//
//	mux.Handle("/admin/", requireLogin(admin.Handler(b, admin.Options{})))
//
// Options.ReadOnly rejects all modifications, but messages remain readable. To prevent CSRF, cross-origin browser requests that would
// modify something are rejected.
//
// Health and Metrics expose no message content, and are meant to be mounted without authentication.
//
// docs/admin.md introduces the API. The OpenAPI specification, which Handler serves as openapi.json, has every route and field.
//
// # Files
//
// Request handling:
//
//   - doc.go: this overview
//   - handler.go: Handler, Options, and the checks that every request passes
//   - mount.go: finds the end of the mount prefix in a path
//   - routes.go: the route table; a new route also needs an entry in openapi.json and in the tour in openapi_test.go
//   - request.go: query parameters and request size limits
//   - longpoll.go: requests that wait for the end of a job or a flow
//   - jsondecoder.go, jsonscanner.go: strict, streaming decoding of request bodies
//   - jsonvalues.go: the JSON encoding of durations, times, bodies and headers
//   - duration.go: ParseDuration
//   - errors.go: error types, their HTTP statuses, and the JSON names of Go fields
//   - connection.go: what differs if the broker is in another process
//   - page.go: serves the web UI from the directory page
//
// Declarations and messages:
//
//   - declare.go: declaring and deleting queues, exchanges and bindings, and listing the last two
//   - queuesettings.go: the JSON form of a bourse.Queue
//   - schedules.go: the schedule routes
//   - publish.go: publishing
//   - browse.go: message lists, summaries and body downloads
//   - jobs.go: jobs by their id: status, progress, waiting and abort; the list of finished jobs
//   - flows.go: the flows of package flow, and their steps
//   - flowimpact.go: what a removal of messages would do to flows
//   - arrivals.go: tailing a queue
//   - largebodies.go: answers whose large bodies are written piece by piece
//   - filter.go, textsearch.go: message filters and text search
//   - actions.go: pause, purge, single-message changes and bulk actions
//   - passes.go: repeats a bulk action until no matching message is left
//   - selection.go: the set of messages that a summary has counted, for a bulk action
//
// Monitoring:
//
//   - overview.go, queues.go, cluster.go: the overview, the queue statistics and the cluster with its members
//   - placement.go: the replicas of a cluster's queues: their moves, rebalancing and pausing
//   - clients.go: the routes and metrics for the clients of package remote
//   - amqp.go: the same for the connections of package amqp
//   - problems.go: problem detection
//   - history.go: samples for the charts, and the statistics cache
//   - chartline.go: the ranges of the charts, and how samples are condensed for them
//   - health.go: Health and the probes
//   - metrics.go: Metrics, and which queues get their own series
//   - metricsnames.go: metric names and help texts
//   - metricstext.go: the Prometheus text format
//
// RabbitMQ definitions:
//
//   - definitions.go: the public types, and the import functions
//   - definitionsroutes.go: GET and POST /definitions
//   - definitionsfile.go: a file's encodings, limits and top-level lists
//   - definitionstable.go: typed access to the fields of one entry
//   - definitionsvhost.go: selects the virtual host and its default queue type
//   - definitionsimport.go: the import order, exchanges, and existing declarations
//   - definitionsqueue.go: imports queue types and arguments
//   - definitionsbinding.go: imports bindings and their weights
//   - definitionspolicy.go: policy matching
//   - definitionsnotes.go: the notes about omissions, and their size limit
//   - definitionsexport.go: the export
//   - definitionsexact.go: the field "bourse", which makes an export import again unchanged
package admin
