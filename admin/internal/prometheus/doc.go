// Package prometheus serves the metrics of a broker in the Prometheus text format. Package admin has the public API and its documentation.
//
// The number of series is bounded, and no counter decreases or loses a message when queues are created and deleted. Where RabbitMQ has the
// same metric, the name is RabbitMQ's with the prefix "bourse_". docs/reference/metrics.md is generated from Catalog.
//
// # Files
//
//   - handler.go: the handler, and which queues get their own series
//   - metrics.go: names and help texts of the metrics of the broker, its queues, jobs and schedules
//   - cluster.go, clients.go, amqp.go: the same for a cluster, the clients of package remote, and AMQP connections
//   - flows.go, groups.go, jobproblems.go: the same for flows, message groups, and the problems of jobs
//   - outbox.go: the same for outboxes, and querying their databases
//   - catalog.go: all metrics at once, for the manual
//   - textformat.go: the text format
//   - doc.go: this overview
package prometheus
