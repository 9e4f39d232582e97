// Package faults is the fault harness. A run takes a set-up, draws workloads and queue settings, and inflicts one fault after the other.
// After each fault everything must heal, and however the run ends, its history is judged. replicate/README.md says how to use it.
//
// Package world has the two worlds in which a run can take place, package app the program of its processes, and package history the
// checkers. This package directs a run:
//
//	launch.go    each run is a process of its own, so that even a crash leaves a history to judge
//	setup.go     the set-ups, and the drawing of workloads and queue settings
//	run.go       the loop over the faults, and the ways in which a run ends
//	member.go    starting, ending and asking processes; their supervisor
//	observer.go  the transcript, the history, and what follows from the events so far
//	heal.go      what must hold after each fault
//	watch.go, paths.go    what must hold while the network is broken, and after its repair
//	transient.go transient messages and exclusive queues, and the loss of their owner
//	table.go     all faults, and what each needs
//	crash.go, network.go, disk.go, operator.go, resize.go, revive.go, workload.go, sessions.go, users.go, sickness.go,
//	links.go, outage.go, shortage.go   the faults
//	scheduler.go, majorities.go   a scheduler that acts on the probes, and the check that it costs no majority
//	ageing.go, ageingcluster.go   a year of a service and hours of a cluster, in which nothing may keep growing
//	certificate.go  certificates for nodes
//	failover.go, memory.go, cost.go   measurements, which use the same processes
package faults
