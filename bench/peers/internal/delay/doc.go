// Package delay makes fsyncs and network hops slower, for programs that know nothing of it. It needs Linux.
//
// A helper process times each delay, because the benchmark's own process cannot. Go rounds a timer up to a millisecond in an idle process,
// and in a busy one the timer's goroutine waits for a CPU behind the code under test.
//
// # Files
//
//   - disk.go: the delay of each fsync, and the seccomp filter that stops the calls
//   - supervisor.go: the helper that holds each fsync for its time
//   - relay.go, stream.go: the helper that forwards TCP connections; one direction of a connection
//   - helper.go: starting a helper, and how it waits
package delay
