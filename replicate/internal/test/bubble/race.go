//go:build race

package bubble

// Slowdown allows for the race detector, under which one virtual instant of a busy cluster can take minutes on a shared CPU.
const Slowdown = 5
