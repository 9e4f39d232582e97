package admit

// Goal: the gate keeps to the memory limit, and admits operations that free memory first.
// Method: direct calls on a gate with known usage.

import (
	"context"
	"errors"
	"math/rand"
	"runtime"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse/internal/backend"
	"github.com/boursemq/bourse/internal/machine"
	"github.com/boursemq/bourse/internal/model"
)

func TestBudgetShares(t *testing.T) {
	for _, limit := range []int64{MinMemory, 100_000_000, DefaultMemory, 1 << 50} {
		var b memoryLimit
		b.open(limit)
		require.Positive(t, b.low)
		require.Less(t, b.low, b.high)
		require.LessOrEqual(t, b.high+int64(CacheOf(limit))+limit/AheadShare+limit/slackShare, limit)
		require.Positive(t, CacheOf(limit))
	}
	var b memoryLimit
	b.open(DefaultMemory)
	require.Greater(t, b.high, int64(9_000_000*(machine.EntryBytes+machine.RecordBytes)),
		"the default holds nine million messages even if no block of the backlog is packed")
}

func TestHistoriesYieldTheirMemoryToMessages(t *testing.T) {
	g := &Gate{maxCount: 100, maxBytes: 1 << 30, afterFunc: never}
	g.memory.open(MinMemory)
	require.EqualValues(t, MinMemory/8, g.HistoryRoom())
	g.AddUsage(model.MemoryUsage{Messages: g.memory.low - 100})
	require.EqualValues(t, 100, g.HistoryRoom())
	g.AddUsage(model.MemoryUsage{Messages: 200})
	require.Zero(t, g.HistoryRoom())
}

// A broker that is full of IDs, which no consumer frees, admits one message at a time.
func TestBudgetOfIDs(t *testing.T) {
	g := &Gate{maxCount: 100, maxBytes: 1 << 30, afterFunc: never}
	g.memory.open(MinMemory)
	g.AddUsage(model.MemoryUsage{IDs: MinMemory})
	require.NoError(t, g.Acquire(context.Background(), 1, false))
	require.False(t, g.TryAcquire(1, false))
	g.AddUsage(model.MemoryUsage{Messages: 50})
	g.Release(1)
	require.False(t, g.TryAcquire(1, false))
	require.True(t, g.TryAcquire(1, true), "it frees")
	g.Release(1)
	ended, cancel := context.WithCancel(context.Background())
	cancel()
	require.ErrorIs(t, g.Acquire(ended, 1, false), backend.ErrMemoryFull)
	g.AddUsage(model.MemoryUsage{Messages: -50})
	require.True(t, g.TryAcquire(1, false))
	g.Release(1)
	g.AddUsage(model.MemoryUsage{IDs: -MinMemory})
	require.True(t, g.TryAcquire(1, false))
	require.True(t, g.TryAcquire(1, false))
}

// An operation that frees memory waits only behind other such operations.
func TestGateFreesFirst(t *testing.T) {
	g := &Gate{maxCount: 1, maxBytes: 1 << 30, afterFunc: never}
	g.memory.open(MinMemory)
	ctx := context.Background()
	require.NoError(t, g.Acquire(ctx, 1, false))
	var order []string
	var mu sync.Mutex
	var all sync.WaitGroup
	for i, name := range []string{"a", "b", "frees 1", "frees 2"} {
		all.Go(func() {
			if err := g.Acquire(ctx, 1, i > 1); err != nil {
				t.Error(err)
			}
			mu.Lock()
			order = append(order, name)
			mu.Unlock()
			g.Release(1)
		})
		for g.waiting() <= i {
			runtime.Gosched()
		}
	}
	g.Release(1)
	all.Wait()
	require.Equal(t, []string{"frees 1", "frees 2", "a", "b"}, order)
}

// Publishers wait, give up and are admitted, while consumers free their messages. The stored messages and those in flight never take more
// than high, and nobody is left waiting at the end.
func TestGateWithinBudget(t *testing.T) {
	const publishers, each = 8, 1500
	g := &Gate{maxCount: 6, maxBytes: 1 << 30, afterFunc: never}
	g.memory.open(MinMemory)
	var all, consumers sync.WaitGroup
	var gaveUp, inside atomic.Int64
	stored := make(chan int64, publishers*each)
	for p := range publishers {
		all.Go(func() {
			rng := rand.New(rand.NewSource(int64(p)))
			for range each {
				ctx, cancel := context.WithCancel(context.Background())
				if rng.Intn(8) == 0 {
					cancel()
				}
				n := int64(rng.Intn(MinMemory / 8))
				err := g.Acquire(ctx, n, false)
				cancel()
				if err != nil {
					if !errors.Is(err, context.Canceled) {
						t.Error(err)
					}
					gaveUp.Add(1)
					continue
				}
				if now := inside.Add(1); now > g.maxCount {
					t.Errorf("%d on their way, more than %d", now, g.maxCount)
				}
				// As in a replica, a message first counts as stored, and only then stops counting as in flight.
				if total := g.memory.messages.Load() + n; total > g.memory.high {
					t.Errorf("%d in memory with one of %d on its way, more than %d", total, n, g.memory.high)
				}
				g.AddUsage(model.MemoryUsage{Messages: n})
				inside.Add(-1)
				g.Release(n)
				stored <- n
			}
		})
	}
	for range 2 {
		consumers.Go(func() {
			for n := range stored {
				g.AddUsage(model.MemoryUsage{Messages: -n})
			}
		})
	}
	all.Wait()
	close(stored)
	consumers.Wait()
	require.Zero(t, g.memory.messages.Load())
	require.Zero(t, g.InFlight().Count())
	require.Zero(t, g.InFlight().bytes())
	require.Zero(t, g.waiting())
	require.True(t, g.TryAcquire(1, false))
	require.Positive(t, gaveUp.Load())
}

func TestAlarmGoesToTheBrokerThatUsesTheMost(t *testing.T) {
	var large, blocked Gate
	pool := NewPool(MinMemory)
	for _, g := range []*Gate{&large, &blocked} {
		g.Init(10, MinMemory, MinMemory, never)
		pool.Join(g)
	}
	large.AddTransient(MinMemory)
	blocked.AddTransient(1)
	require.False(t, large.AlarmLasts())
	require.False(t, blocked.TryAcquire(1, false))
	require.Len(t, large.Alarms(), 1)
	require.Empty(t, blocked.Alarms())
	require.True(t, large.AlarmLasts())
	large.AddTransient(-MinMemory)
	require.False(t, large.AlarmLasts())
}

// never is an AfterFunc whose timers do not fire.
func never(time.Duration, func()) func() bool { return func() bool { return true } }
