// Package api holds the tests of package bourse that use a whole broker through its public API. It has no code of its own.
//
// The tests fall into these groups:
//
//   - semantics_*: the rules of queues, one feature at a time. `.ci/check remote/semantics` runs them through package remote too.
//   - model_*: random sequences of calls, compared with a naive reference implementation.
//   - golden_*: data directories that releases have written, which are in the testdata folder of the repository's root.
//   - pool_*: the handlers of Work and WorkQueues.
//   - validation_*: invalid arguments, and the errors that they cause.
//   - All others are named for the feature that they test.
//
// harness_test.go has the helpers that the tests share, and internals_test.go their access to the private state of a broker.
package api
