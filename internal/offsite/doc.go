// Package offsite keeps a copy of the log of a single process in a bucket, and restores it. DESIGN.md has the reasons.
//
// The copy is one chain of numbered objects, across restarts and restores. A link has the records since the link before it, and names the
// base, a backup from which a restore starts. A claim takes a number without adding anything, and thereby stops the previous writer.
//
// With Wait, a lease beside the chain says who may start jobs. Without Wait, a heartbeat in its place says that the broker runs.
//
// An Uploader has one goroutine for links, and at most one each for a base, a check and retention. Every call of the Bucket runs on a
// further goroutine, which nothing waits for. An Ownership has one for its lease or heartbeat. All locks are leaf locks.
//
//   - options.go, errors.go: the settings and the errors
//   - client.go, repeat.go, listing.go, prefetch.go: the calls of the Bucket, with timeouts and retries
//   - link.go: the format and the names of objects
//   - chain.go: finding links by number and by time, and claiming
//   - claim.go: claiming the state on which a start has decided
//   - note.go: the file BUCKET
//   - decide.go: what to do when directory and bucket disagree
//   - open.go: the steps before the log is opened
//   - restore.go: downloading a chain into a directory
//   - lease.go: the format of the lease, and how a broker asks for it, takes it and watches it
//   - role.go, ownership.go, keep.go: what a broker may do in each role; its present role; renewing the lease, and handing it over
//   - heartbeat.go: writing the heartbeat, and waiting for the silence of the previous broker
//   - uploader.go, upload.go: the life of a run, and its links
//   - base.go, retention.go: writing bases, and deleting what has expired
//   - probe.go, check.go: whether the store is fit, and whether it still has what a restore needs
//   - status.go: the lag and the problems
package offsite
