// Package cron computes when a schedule runs. It reads no clock.
//
//   - parse.go: cron expressions, and errors that say what to write instead
//   - misread.go: valid expressions that new schedules may not have
//   - times.go: run times in a time zone, across daylight saving changes
//   - catchup.go: what a schedule does about missed runs
//   - wrongclock.go: which runs a wrong clock must not cause
package cron
