// Package localengine is the engine of a single process. It commits the commands of all replicas to one write-ahead log, and answers a
// durable command only after its fsync. Publishes and other frequent commands are applied before that, as soon as they are written, so that
// the acks behind them need not wait; see unsynced.go.
//
// Commands are applied on the log's commit goroutine, which also captures the state for checkpoints and backups between two batches.
// Another goroutine writes each checkpoint. The lock order is pins.mu, Engine.mu, then the locks of a machine and of the log.
//
//   - engine.go, open.go: the Engine, and opening its directory
//   - replay.go: recovering a replica from the checkpoint and the log
//   - log.go, commit.go: proposing commands, and applying committed batches
//   - unsynced.go: the commands that are applied and wait for their fsync
//   - checkpoint.go, checkpointformat.go: when checkpoints are written, and their format
//   - backup.go: capturing the state for a backup or a compaction
//   - scrub.go: removing erased jobs from the directory and the bucket
//   - restored.go: the first start of a restored directory
//   - offsite.go: where the backup to a bucket joins the opening and the closing
//   - identity.go: the identity of a directory, and the record of its runs
//   - clocknote.go: the file that remembers steps back of the wall clock
//   - memorylog.go: the log without a disk, for transient messages
package localengine
