package storage

import (
	"errors"
	"fmt"
	"math/rand"
	"runtime"
	"sync/atomic"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse/internal/test/testenv"
)

// Goal: a hanging file system call loses nothing and causes no wrong outcome. When it returns, the log continues and closes cleanly.
// Method: the application runs repeatedly, each time with another call hanging. Once nothing moves, power cuts are simulated on copies and
// compared with the model. The call is then released, in half of the runs during Close.

// settled returns when nothing has moved for a while. It only lets more happen: a test must hold whenever it returns.
func settled(moved func() int) {
	last := moved()
	for still := 0; still < 100; still++ {
		runtime.Gosched()
		if now := moved(); now != last {
			last = now
			still = 0
		}
	}
}

// stallAt makes the n-th call hang and returns its operation, or nothing if there were fewer calls.
func stallAt(t *testing.T, seed int64, n int) string {
	what := fmt.Sprintf("seed %d, call %d hangs", seed, n)
	rng := rand.New(rand.NewSource(seed<<20 + int64(n)))
	cuts := rand.New(rand.NewSource(seed<<20 - int64(n))) // rng is in use beside it
	fs := &MemFS{}
	var found []op
	durable := 0    // of them
	if seed%2 > 0 { // a directory that is there
		a := newApp()
		require.NoError(t, a.open("d", crashOptions(fs), nil), what)
		require.NoError(t, a.work(rng, 25), what)
		killed := fs.Crash(CrashKilled, nil)
		found, durable, _ = a.view()
		require.NoError(t, a.log.Close(), what)
		fs = killed
	}
	stall := NewStall(n)
	ffs := &FaultFS{FS: fs, Rule: stall.Rule}
	a := newApp()
	var opened atomic.Bool
	end := make(chan error, 1)
	go func() { // ends when the call is let go
		err := a.open("d", crashOptions(ffs), found)
		if err == nil {
			opened.Store(true)
			err = a.work(rng, 40)
		}
		if a.log != nil {
			err = errors.Join(err, a.log.Close())
		}
		end <- err
	}()
	select {
	case <-stall.Begun():
	case err := <-end:
		require.NoError(t, err, what)
		return ""
	}
	settled(func() int {
		ops, synced, reported := a.view()
		return ffs.Calls() + len(ops) + synced + reported
	})
	for _, mode := range CrashModes {
		_, synced, reported := a.view()
		cut := fs.Crash(mode, cuts.Intn)
		ops, _, _ := a.view()
		if !opened.Load() {
			ops = found
			synced = durable
			reported = len(found)
		}
		if mode == CrashKept || mode == CrashKilled {
			synced = reported
		}
		b := newApp()
		require.NoError(t, b.open("d", crashOptions(cut), ops), "%s, %s", what, mode)
		require.GreaterOrEqual(t, int(b.last), synced, "%s, %s", what, mode)
		require.NoError(t, b.log.Close(), what)
	}
	if opened.Load() && n%2 == 0 {
		closed := make(chan error, 1)
		go func() { closed <- a.log.Close() }() // ends when the call is let go
		settled(ffs.Calls)
		stall.Release()
		require.NoError(t, <-closed, what)
		if err := <-end; err != nil {
			require.ErrorIs(t, err, ErrClosed, what)
		}
	} else {
		stall.Release()
		require.NoError(t, <-end, what)
	}
	ops, _, _ := a.view()
	b := newApp()
	require.NoError(t, b.open("d", crashOptions(fs), ops), what)
	require.Len(t, ops, int(b.last), what) // what was let in is there, all of it
	require.NoError(t, b.log.Close(), what)
	return stall.Op()
}

func TestEveryCallStalls(t *testing.T) {
	testenv.NotQuick(t)
	points, ops := 0, map[string]int{}
	for seed := int64(0); points < *faultPoints/4 || needsSeed(seed, ops); seed++ {
		for n, more := 1, true; more; n++ {
			testenv.Within(fmt.Sprintf("seed %d, call %d hangs: all", seed, n), func() {
				op := stallAt(t, seed, n)
				more = op != ""
				if more {
					points++
					ops[op]++
				}
			})
		}
	}
	require.Empty(t, missedCalls(ops))
	fmt.Printf("stalls: %d points, 0 bad %v\n", points, ops)
}
