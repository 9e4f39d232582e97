// Package killtest has the test of package outbox under kill -9. `.ci/check integrations/outbox` runs it in full size on all databases.
//
// Goal: each committed job is stored once, no other job is, Once applies each once, and the jobs of a group keep their order.
//
// Method: the test binary starts itself three times as an application. The test gives these instances transactions, and meanwhile kills
// them and the database, or suspends the relay. A seed decides the transactions and the faults, but not the scheduling, so a replay is
// likely to fail again, but not certain to. Each transaction inserts a row into the table orders for each of its jobs, and each handler
// a row into the table effects. In the end these tables are the judge. The run also fails if it has not been through the cases that it
// claims to cover.
//
// # Files
//
//   - kill_test.go: the test, its faults, and what a run must cover
//   - protocol_test.go: what the test and the instances tell each other
//   - application_test.go: an instance
//   - driver_test.go: the driver through which an instance sees the steps of its relay
//   - fleet_test.go: starting, feeding and killing the instances
//   - history_test.go: what has happened, and the judgement
//   - planted_test.go: bugs in package outbox that the test must find
package killtest
