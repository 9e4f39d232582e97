// Package management serves the read-only part of RabbitMQ's management HTTP API, for autoscalers, dashboards and probes that were written
// for RabbitMQ.
//
//	api, err := management.NewHandler(server, management.Options{Login: login})
//	defer api.Close()
//	mux.Handle("/api/", api)
//
// The handler shows the virtual hosts and the clients of an amqp.Server, which needs no listener for that. TLS is up to your HTTP server.
// "The management API" in docs/rabbitmq/clients.md says how to set up the tools, and lists the health checks.
//
// An autoscaler takes a missing figure for zero, and stops the workers. So a request for a queue whose figures are not known fails with
// 503, and no rate is shown before it has been measured. Just after a start or an outage, a request may wait a second for a rate. In a
// list without the parameter name, a queue whose nodes do not answer has the state "down" and no figures. The overview and the virtual
// hosts then lack their totals.
//
// # Differences from RabbitMQ
//
//   - Connections, channels and lists of consumers have only the AMQP clients of the node that answers.
//   - Fields about Erlang and a queue's memory are left out. So are disk_free_limit, the message_stats of exchanges and channels, and a
//     channel's mode and prefetch.
//   - The message_stats of a virtual host and of the overview are sums over the queues, so a publish counts once for each queue that gets
//     it. A queue's publish includes dead letters from other queues. Its deliver counts all deliveries, like deliver_get, and it has no
//     get or deliver_no_ack.
//   - The counts survive a restart. redeliver counts every delivery that has the flag redelivered, so also the wake-up of a durable job.
//   - A queue's arguments are derived from its settings, so those that repeat a default are left out. It has no policy, but
//     effective_policy_definition has the settings that policies have changed. A queue from Go has the type classic.
//   - A node is running if the node that answers can reach it, and partitions is always empty. mem_used is what counts against the memory
//     limit; the process takes more.
//   - rabbitmq_version, product_name and the cluster's name follow amqp.Options.Version and Product.
//   - Past samples, such as lengths_age, and the parameter disable_stats have no effect.
//   - Writes get 405, except that a PUT of a virtual host that exists succeeds if it would change nothing.
package management
