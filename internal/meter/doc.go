// Package meter collects the counters and latency histograms behind a broker's statistics.
//
//   - stopwatch.go: timing a sample of events
//   - queues.go: sums for each queue and in total
package meter
