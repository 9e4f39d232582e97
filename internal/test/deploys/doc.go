// Package deploys tests that a bucket has one owner at a time. Whole programs run in virtual time under a supervisor, which restarts on an
// empty directory whatever has exited or is not live. It has only tests.
//
// A failure prints the end of a timeline. The flag -timeline prints all of it, also for a case that passes.
package deploys
