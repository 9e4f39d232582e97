// Package collect gathers the jobs of a Work into the calls of Kind.HandleMany. Each job keeps the goroutine of its handler, which joins a
// Collector and waits for the job's outcome. So the pool treats it like any other job, and the queues know nothing of calls.
//
// # Goroutines and locks
//
// Each call runs on a goroutine of its own, for which its jobs wait. Timers only start such goroutines. The end of a job's context is
// reported under the locks of the pool and the backend, so no method of a Delivery is called under Collector.mu, except Settled.
//
// # Files
//
//   - job.go: a handler of many jobs, one of its jobs, and what both need from the pool
//   - collector.go: which jobs share a call, and when it starts
//   - call.go: running a call; its context and its outcomes
//   - retries.go: keeping a poison job from using up the retries of other jobs
//   - limits.go: the settings that keep a call from filling
//   - crowding.go: groups whose calls stay small because there are too many of them
//   - stepper.go: the same calls one step at a time, for package boursetest
package collect
