// Package clock is where a broker reads the time: elapsed time, corrections, the skew to a cluster, and a clock for tests.
package clock
