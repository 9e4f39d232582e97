// Package problems tests what the statistics and the log say about failing jobs, with whole brokers in synctest bubbles. The fault harness
// does the same in clusters.
package problems
