package chansync

import (
	"context"
	"slices"
	"testing"
	"testing/synctest"
	"time"
)

func TestKeyedMutexServesWaitersInOrder(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var m KeyedMutex
		var order []int
		unlock := m.Lock(t.Context(), 1)
		for i := range 3 {
			go func() { // ends when it has had the mutex
				defer m.Lock(t.Context(), 1)()
				order = append(order, i)
			}()
			synctest.Wait()
		}
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		if m.Lock(ctx, 2) == nil {
			t.Error("one key blocks another")
		}
		if m.Lock(ctx, 1) != nil {
			t.Error("a mutex was taken twice")
		}
		unlock()
		synctest.Wait()
		if !slices.Equal(order, []int{0, 1, 2}) {
			t.Errorf("the waiters got the mutex in the order %v", order)
		}
	})
}
