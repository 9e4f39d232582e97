//go:build race

package bubble

// slowdown allows for the race detector, under which one virtual instant of a busy cluster can take minutes on a shared CPU.
const slowdown = 5
