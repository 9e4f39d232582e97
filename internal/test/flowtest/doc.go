// Package flowtest runs random flows on any broker and checks them from outside: no step starts before its dependencies have ended, none is
// released twice, and none is left waiting. The tests that use it supply the crashes, failovers and restores.
//
// A graph follows from a seed and its number, so every process knows all of them. Handlers and submitters append what they do to a journal
// outside the broker. The oracle compares the graphs, the journal, the counters of the queues and what package flow reports.
//
//	graph.go    generates the random graphs
//	remedy.go   what becomes of a dead step besides a replay: retries, skips, timeouts, lost dead letters
//	journal.go  the files that all processes of a run append to
//	app.go      the application: submitters, handlers, and an operator who replays dead letters
//	oracle.go   the checks of a finished run
//	stages.go   for tests in one process: pausing a run half way, and finishing it
package flowtest
