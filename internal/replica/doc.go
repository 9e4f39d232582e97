// Package replica is the shell around one state machine: effects, timers, consumers and backpressure.
package replica
