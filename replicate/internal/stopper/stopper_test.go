package stopper

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"github.com/boursemq/bourse"
)

func TestStopWaitsForCallsAndRefusesNewOnes(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := New()
		if !s.BeginCall() {
			t.Fatal("a call was refused before Stop")
		}
		returned := false
		go func() { // ends with the call
			s.Stop()
			returned = true
		}()
		synctest.Wait()
		if returned || !s.Stopped() {
			t.Errorf("during a call: Stop has returned: %v, Stopped: %v", returned, s.Stopped())
		}
		if s.BeginCall() {
			t.Error("a call began after Stop")
			s.EndCall()
		}
		s.EndCall()
		synctest.Wait()
		if !returned {
			t.Error("Stop still waits after the last call")
		}
	})
}

// A node does some work between Stop and Wait, so Stop must not wait for the goroutines.
func TestOnlyWaitWaitsForGoroutines(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s, start := New(), time.Now()
		s.Go(func() {
			<-s.Done()
			<-time.After(time.Second)
		})
		s.Stop()
		stopped := time.Since(start)
		s.Wait()
		if waited := time.Since(start); stopped != 0 || waited != time.Second {
			t.Errorf("Stop returned after %v, and Wait after %v", stopped, waited)
		}
	})
}

func TestSleepEndsEarly(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := New()
		if !s.Sleep(time.Second) || s.SleepContext(t.Context(), time.Second) != nil {
			t.Error("an undisturbed sleep failed")
		}
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		if err := s.SleepContext(ctx, time.Hour); !errors.Is(err, context.DeadlineExceeded) {
			t.Errorf("after the deadline: %v", err)
		}
		time.AfterFunc(time.Second, s.Stop)
		if s.Sleep(time.Hour) {
			t.Error("Sleep outlasted Stop")
		}
		if err := s.SleepContext(t.Context(), time.Hour); !errors.Is(err, bourse.ErrClosed) {
			t.Errorf("after Stop: %v", err)
		}
	})
}
