//go:build !race

package bubble

const slowdown = 1
