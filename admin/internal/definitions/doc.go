// Package definitions converts between RabbitMQ's definitions files and bourse's declarations. Package admin has the public API and its
// documentation.
//
// The package promises three things. Nothing is dropped or changed silently: each loss is listed as an Omission. An import is idempotent,
// also over stored queues that lack settings of the same file. And memory stays proportional to the size of the file.
//
// # Files
//
//   - definitions.go: Read, Import and the limits
//   - file.go: parsing a file into its top-level lists
//   - table.go: typed access to the fields of one entry
//   - vhost.go: selecting the virtual host, and its default queue type
//   - import.go: the order of an import, the broker that it is for, and dangling references
//   - exchange.go, queue.go, binding.go: importing each kind of declaration
//   - missingends.go: the error for a binding whose exchange or queue is not imported
//   - arguments.go: the arguments and policies of a queue, as the input of package amqpargs
//   - reduce.go: what a queue does without if it exists already, or is not for AMQP clients
//   - opaque.go: lists and tables in the arguments of bindings
//   - policy.go: applying policies
//   - omissions.go: the list of omissions, and its size limit
//   - server.go, serverusers.go, serverpolicies.go: the whole file as the configuration of a server, with its users and policies
//   - export.go: Write
//   - exact.go: the field "bourse", which makes an export import again unchanged
//   - doc.go: this overview
package definitions
