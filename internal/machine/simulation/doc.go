// Package simulation has only tests. They run the state machine under the seeded simulator of internal/test/sim, and check that the
// simulator finds mistakes that are planted in the machine. They are a package of their own, so that the build with the mistakes is
// small.
package simulation
