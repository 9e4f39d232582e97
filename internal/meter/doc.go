// Package meter measures latencies by sampling.
package meter
