// Package jobs tests jobs with whole brokers, most of them in synctest bubbles. It has only tests.
//
//   - deployments_test.go, stops_test.go: the suites of package jobtest, in one process and through remote
//   - many_*: Kind.HandleMany
//   - problems_*: what the statistics and the log say about failing jobs. The fault harness does the same in clusters.
//   - records_*: the values and the history of jobs, with their limits, their memory and disk, and corruption
package jobs
