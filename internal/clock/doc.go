// Package clock is where a broker reads the time. Durations follow elapsed time, so setting the wall clock moves no deadline.
//
//   - keeper.go: the broker's time, timers, and corrections of the wall clock
//   - skew.go: the offset to the cluster time
//   - majority.go: the time on which the wall clocks of a cluster agree
//   - yield.go: yielding the CPU for a bounded share of the time
//   - manual.go, stepping.go: the clock that tests move by hand, and its methods for this module's own tests
package clock
