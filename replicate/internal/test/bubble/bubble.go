// Package bubble runs tests of clusters in the virtual time of testing/synctest.
package bubble

import (
	"fmt"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/boursemq/bourse/internal/test/testenv"
)

// standstill is how long, in real time, the clock of a bubble may stand still. It only ends a hang.
const standstill = Slowdown * 3 * time.Minute

// Run calls f in a bubble. The cleanups that f registers run in the bubble too, and all goroutines must have ended after them.
//
// A goroutine that waits for a sync.Mutex or for real I/O stops virtual time. If that lasts, Run shows the stacks and ends the process.
func Run(t *testing.T, f func(t *testing.T)) {
	t.Helper()
	RunAt(t, time.Time{}, f)
}

// RunAt is Run with a clock that shows start when f is called. Otherwise a bubble begins in the year 2000.
func RunAt(t *testing.T, start time.Time, f func(t *testing.T)) {
	t.Helper()
	var ticks atomic.Int64
	done := make(chan struct{})
	defer close(done)
	go watch(t.Name(), &ticks, done) // until Run returns
	synctest.Test(t, func(t *testing.T) {
		if start.After(time.Now()) {
			<-time.After(time.Until(start))
		}
		ended := make(chan struct{})
		t.Cleanup(func() { close(ended) })
		go count(&ticks, ended) // until the last cleanup; synctest.Test waits for it
		f(t)
	})
}

// count counts the ticks of the bubble's clock. They get rarer while watch has plenty, since a virtual year would have 300 million.
func count(ticks *atomic.Int64, ended <-chan struct{}) {
	const interval, plenty = 100 * time.Millisecond, 10_000
	ticker := time.NewTicker(interval)
	defer ticker.Stop()
	for {
		select {
		case <-ticker.C:
			ticker.Reset(interval * time.Duration(min(1+ticks.Add(1)/plenty, 50)))
		case <-ended:
			return
		}
	}
}

// watch runs outside the bubble.
func watch(name string, ticks *atomic.Int64, done <-chan struct{}) {
	for {
		select {
		case <-done:
			return
		case <-time.After(standstill):
		}
		if ticks.Swap(0) == 0 {
			testenv.ShowStacks(name + " hangs")
			panic(fmt.Sprintf("%s: virtual time has stood still for %v; look for a goroutine that waits for a mutex", name, standstill))
		}
	}
}
