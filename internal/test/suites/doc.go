// Package suites holds the long tests of whole brokers: faults of a process, a disk or a directory, and leaks of resources. It has only
// tests. They use the public API, and internal/machine to inspect the state that a log recovers to.
//
// `go test ./...` runs each suite with a small size. The Makefile runs one with a larger size, which can be set:
//
//	make kill KILLS=20000
//
//	make kill     a process is killed at any moment: nothing confirmed is lost, nothing settled comes back
//	make power    the same when the power of a real disk is cut; needs root
//	make full     a disk fills up: publishes are refused with a typed error, and resume once there is space; needs root
//	make crash    the same as kill, for power cuts at each write and fsync, in memory
//	make faults   each call of the file system fails or hangs: the error is typed, nothing confirmed is lost
//	make damage   a directory is corrupted: the broker names the bad file or message, and never returns changed bytes
//	make soak     everything at once: memory, goroutines, descriptors and directory return to where they were
//	make idle     the same for each kind of command alone
//	make space    the directory stays small while a million messages pass
//	make backlog  a backlog of a million messages takes little memory, and opens quickly
//
// A randomized suite prints its seed when it fails, and the command that replays it.
package suites
