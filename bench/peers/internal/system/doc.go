// Package system starts the systems of the comparison, and gives each a workload.Client.
//
// # Files
//
//   - catalog.go: all systems, with their settings and what a confirm means there
//   - system.go: starting and stopping one of them
//   - delays.go: its slow disks and its slow network
//   - programs.go: finding and installing the servers
//   - stream.go: what the clients share
//   - floor.go: the floor
//   - bourse.go, bourseclient.go, bourseserver.go: the set-ups of bourse; their client; the server in a child process
//   - amqp.go, rabbitmq.go: the client for RabbitMQ and for bourse's listener; RabbitMQ's nodes
//   - deadletters.go: the calls of those two clients for the workload dead
//   - nats.go, natsclient.go: NATS servers; the client for JetStream
//   - river.go, postgres.go, asynq.go: River on both databases; PostgreSQL; asynq and Redis
package system
