// Package enginetest is the conformance suite for the implementations of logapi.Engine. It also exports the suite's parts, which the tests
// of package replicate use by themselves.
//
// Each case uses the suite's own [Machine], which is small and deterministic. It records every command in order, and reports the calls
// that package logapi forbids. [Memory] is the smallest engine that passes. The suite's own tests inject faults into that engine, and
// require that the suite detects each of them.
//
//   - cases.go: the cases
//   - harness.go: opening, closing and restarting the engine under test
//   - call.go: proposals that check the calls of Done
//   - machine.go: the recording state machine
//   - memory.go, fault.go: the reference engine, and the faults that can be injected into it
//   - defaults.go: the bases of test doubles for the interfaces of package direct
//   - features.go: checks through a broker that the features of queues survive a restart or a change of leader
package enginetest
