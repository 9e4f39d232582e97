// Package clocks has the test that crosses everything that depends on time with everything that a clock does.
//
//   - world_test.go: the true time, the clock of a computer, and the broker that runs on it
//   - histories_test.go: what happens to the clock and to the process, the crossing, and the exemptions
//   - timers_test.go: what ends after a duration or at a time of day, and its oracle
//   - schedules_test.go: the schedules, and their oracle
//   - cases_test.go: the cells that always run, and cases beside the crossing
//   - testclock_test.go: the TestClock itself
package clocks
