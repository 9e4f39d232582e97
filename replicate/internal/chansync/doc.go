// Package chansync has mutexes and a once that are built on channels, for work that waits for timers or for the network.
//
// Callers of the mutexes wait on a channel. A goroutine that waits for a sync.Mutex or a sync.Once stops the clock of a testing/synctest
// bubble, so the timer that the holder is waiting for would never fire.
package chansync
