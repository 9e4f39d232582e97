package chansync

import (
	"sync"
	"testing"
	"testing/synctest"
	"time"
)

// With a sync.Mutex or a sync.Once these tests would hang.

func TestTimePassesWhileOthersWaitForTheMutex(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var m Mutex
		var all sync.WaitGroup
		start := time.Now()
		for range 3 {
			all.Go(func() {
				m.Lock()
				defer m.Unlock()
				<-time.After(time.Second)
			})
		}
		synctest.Wait()
		if m.TryLock() {
			t.Error("TryLock took a mutex that is held")
		}
		all.Wait()
		if took := time.Since(start); took != 3*time.Second {
			t.Errorf("three holders of one second each took %v", took)
		}
		if !m.TryLock() {
			t.Error("TryLock did not take a free mutex")
		}
	})
}

func TestOnceMakesAllCallersWait(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var once Once
		var all sync.WaitGroup
		calls := 0
		for range 3 {
			all.Go(func() {
				once.Do(func() {
					<-time.After(time.Second)
					calls++
				})
				if calls != 1 {
					t.Errorf("Do returned after %d calls", calls)
				}
			})
		}
		all.Wait()
	})
}
