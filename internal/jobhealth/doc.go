// Package jobhealth finds the faults of jobs that only the process which runs or publishes them can see. It logs them, and lists them for
// Stats.JobProblems together with those that clients and other nodes report. It takes plain values, so it runs no user code.
//
// A healthy job reads an immutable table, which is empty unless something has gone wrong, and takes no lock. Monitor.mu is a leaf lock,
// except for the clock and the broker's logger, which never blocks. One timer reviews the table while that has entries.
//
// # Files
//
//   - monitor.go: the table of kinds, and its timer
//   - failures.go: the log of failed jobs, and jobs_failing
//   - unknownkind.go: unknown_kind
//   - options.go: option_ignored
//   - warnonce.go: warnings that are no problem of their own
//   - stuck.go: handler_stuck
//   - reports.go: the problems of other processes, and merging them with those of this one
package jobhealth
