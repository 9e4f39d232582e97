// Package pool runs the handlers of Work: concurrency, weights, timeouts and deadline extension.
package pool
