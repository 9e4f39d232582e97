// Package outbox enqueues jobs in a transaction of your database: PostgreSQL, MySQL or SQLite. A job is enqueued if and only if its
// transaction commits.
//
//	box, err := outbox.New(db, b, outbox.Options{Dialect: outbox.Postgres})
//	err = box.CreateTables(ctx)
//	go box.Run(ctx)
//
//	id, err := welcome.Enqueue(ctx, box.Tx(tx), user)
//
// The transaction inserts a row, and a relay moves the rows to the broker. Every instance of a program calls Run, and one of them relays at
// a time. Delivery is at least once; Box.Once makes the database changes of a handler happen once.
// docs/topics/outbox.md is the manual.
//
// # Files
//
//   - box.go: Options and New
//   - tx.go: inserting jobs, and the adapter for pgx
//   - once.go: idempotent handlers
//   - finer.go: Once for the ends of a flow, and for the runs of a unique job from outside the outbox
//   - unique.go: the history of a unique job, and the relay's notes in it
//   - standin.go: applying a job in place of a row that its queue has dropped
//   - step.go: Once in the steps of a durable job
//   - wait.go: waiting for the result of a job
//   - flush.go: waiting for the relay
//   - stats.go: statistics
//   - stall.go: the problem of rows that are not relayed
//   - errors.go: errors
//   - dialect.go: what differs between the databases
//   - clause.go: composing the statements of Once
//   - schema.go: the tables
//   - row.go: a row and its encoding
//   - origin.go: the broker that a row comes from
//   - stamps.go: how a queue recognises a row that is relayed again
//   - rows.go: the relay's statements on rows
//   - statement.go: running a statement with a time limit
//   - redolog.go: making durable what MySQL has shown
//   - sqlitelock.go: waiting for SQLite's write lock
//   - stale.go: rows that a replica still has
//   - spare.go: the connection that the relay keeps
//   - run.go: Run, and the goroutines of the active relay
//   - lease.go: which instance relays
//   - yield.go: leaving the lease to an instance that may do better
//   - relay.go: relaying new rows, and when to look for them
//   - undeleted.go: deleting the rows that are relayed
//   - marks.go: keeping them until their jobs are in the bucket
//   - held.go: retrying the rows that were refused
//   - attempt.go: publishing one batch in order
//   - fanout.go: publishing to queues that share no log
//   - oldtables.go: the tables of the earlier outbox example
//   - report.go: bounded logging
//   - doc.go: this overview
package outbox
