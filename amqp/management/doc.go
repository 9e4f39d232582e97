// Package management serves the read-only part of RabbitMQ's management HTTP API, for autoscalers, dashboards and probes that were written
// for RabbitMQ.
//
//	api, err := management.NewHandler(server, management.Options{Login: login})
//	defer api.Close()
//	mux.Handle("/api/", api)
//
// The handler shows the virtual hosts and the clients of an amqp.Server, which needs no listener for that. docs/reference/management-api.md
// lists the routes and the differences from RabbitMQ.
//
// An autoscaler takes a missing figure for zero, and stops the workers. So a request for a queue whose figures are not known fails with
// 503, and no rate is shown before it has been measured.
package management
