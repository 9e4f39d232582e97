// Package deployment runs what a RabbitMQ definitions file describes: a broker for each virtual host, an AMQP server for all of them, and
// one list of users for AMQP, package remote and HTTP. Both programs use it for serve -definitions.
//
// Users and policies come from the file, and are not stored. A reload has three steps: it validates the whole file, opens the brokers of
// new virtual hosts, and only then switches to the new state. The topology and the policies follow on a goroutine, which retries, so that a
// cluster without a quorum can still start and can still remove a user.
//
// # Files
//
//   - config.go: reading and validating a file; the virtual host of a cluster
//   - deployment.go: the state, and its reload
//   - brokers.go, directories.go: the brokers of the virtual hosts, and where their data is
//   - apply.go: declaring the topology and enforcing the policies
//   - logins.go, certificates.go: who a client is, by its password or its certificate; guest, and the logins beside the file
//   - access.go: what a user may do through AMQP and package remote
//   - web.go, metrics.go: the web UI, the probes and the metrics of all virtual hosts
//   - backup.go: one archive for all virtual hosts
//   - offsite.go: one bucket for all virtual hosts
//   - doc.go: this overview
package deployment
