//go:build !race

package bubble

// Slowdown scales limits in real time. It is larger under the race detector.
const Slowdown = 1
