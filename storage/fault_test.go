package storage

import (
	"bytes"
	"fmt"
	"runtime"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse/internal/test/testenv"
)

// Goal: a failed write or fsync is permanent, but a full disk is not. Method: rules that make single calls fail, and a MemFS of limited
// capacity. fault_call_test.go makes every call fail in turn.

// An fsync that has failed is not retried, although the retry would succeed.
func TestFailedSyncIsFinal(t *testing.T) {
	var fail atomic.Bool
	ffs := &FaultFS{FS: &MemFS{}, Rule: func(op, name string, _ int) error {
		if op == "sync" && strings.HasSuffix(name, "1.log") && fail.CompareAndSwap(true, false) {
			return syscall.EIO
		}
		return nil
	}}
	c := newCollector()
	l, _ := open(t, "d", Options{FS: ffs, Commit: c.commit})
	require.NoError(t, l.Append(1, true, raw("a")))
	c.wait(1)
	fail.Store(true)
	require.NoError(t, l.Append(1, true, raw("b")))
	c.wait(2)
	require.ErrorIs(t, c.err, ErrFailed)
	require.ErrorIs(t, c.err, syscall.EIO)
	require.ErrorIs(t, l.Append(1, true, raw("c")), ErrFailed)
	b, err := l.Read(c.seen[0].Pos, 0, nil)
	require.NoError(t, err)
	require.Equal(t, "a", string(b))
	syncs := l.Stats().Syncs
	require.ErrorIs(t, l.Close(), ErrFailed)
	require.Equal(t, syncs, l.Stats().Syncs)
}

// The writer fsyncs a segment before it continues in the next, and the kernel reports a failure only once. A batch that is still waiting
// for the syncer must not count a later fsync of that file as its own success.
func TestFailedSyncCoversWhatWaits(t *testing.T) {
	var pause, fail atomic.Bool
	clock := &pausingClock{release: make(chan struct{})}
	ffs := &FaultFS{FS: &MemFS{}, Rule: func(op, name string, _ int) error {
		switch {
		case op != "sync" || !strings.HasSuffix(name, "1.log"):
		case pause.CompareAndSwap(true, false):
			clock.armed.Store(true) // The syncer reads the clock after this fsync, without its lock.
		case fail.CompareAndSwap(true, false):
			return syscall.EIO
		}
		return nil
	}}
	var outcomes []error // one for each record; read after Close
	l, _ := open(t, "d", Options{FS: ffs, SegmentBytes: 4096, clock: clock, Commit: func(batch []Committed, err error) {
		for range batch {
			outcomes = append(outcomes, err)
		}
	}})
	until := func(n *atomic.Uint64, sequence uint64) {
		for n.Load() < sequence {
			runtime.Gosched()
		}
	}
	pause.Store(true)
	require.NoError(t, l.Append(1, true, raw("synced")))
	for !clock.paused.Load() {
		runtime.Gosched()
	}
	require.NoError(t, l.Append(1, true, raw("written")))
	until(&l.syncer.written, l.Stats().Sequence)
	fail.Store(true)
	require.NoError(t, l.Append(1, true, raw(strings.Repeat("x", 3950)))) // into the next segment
	for !l.Stats().Failed {
		runtime.Gosched()
	}
	close(clock.release)
	require.ErrorIs(t, l.Close(), ErrFailed)
	require.Len(t, outcomes, 3)
	require.NoError(t, outcomes[0])
	require.ErrorIs(t, outcomes[1], syscall.EIO)
	require.ErrorIs(t, outcomes[2], syscall.EIO)
}

// pausingClock stands still. Once it is armed, its next reading blocks until release is closed.
type pausingClock struct {
	fsyncClock
	armed, paused atomic.Bool
	release       chan struct{}
}

func (c *pausingClock) Elapsed() time.Duration {
	if c.armed.CompareAndSwap(true, false) {
		c.paused.Store(true)
		<-c.release
	}
	return 0
}

// A kernel may mark pages that it failed to write as clean. They can be read, but no later fsync writes them. So recovery must rewrite the
// records that it accepts.
func TestFsyncDropsPages(t *testing.T) {
	fs := &MemFS{}
	var fail atomic.Bool
	ffs := &FaultFS{FS: fs, Rule: func(op, name string, _ int) error {
		if op == "sync" && fail.CompareAndSwap(true, false) {
			require.NoError(t, fs.forget(name))
			return syscall.EIO
		}
		return nil
	}}
	for _, before := range []int{0, 1, 3} {
		testenv.Within("forgetting", func() {
			dir := fmt.Sprint(before)
			a := newApp()
			require.NoError(t, a.open(dir, Options{FS: ffs, SegmentBytes: testSegment}, nil))
			for range before {
				require.NoError(t, a.append(op{size: 600, sync: true}))
				require.NoError(t, a.wait())
			}
			for !prepared(a) { // so that no other sync is hit
				runtime.Gosched()
			}
			fail.Store(true)
			require.NoError(t, a.append(op{size: 600, sync: true}))
			require.ErrorIs(t, a.wait(), ErrFailed)
			require.ErrorIs(t, a.log.Close(), ErrFailed)

			ops, _, _ := a.view()
			b := newApp()
			require.NoError(t, b.open(dir, Options{FS: fs, SegmentBytes: testSegment}, ops))
			require.Equal(t, before+1, int(b.last))
			lost := fs.Crash(CrashLost, nil)
			require.NoError(t, b.log.Close())
			c := newApp()
			require.NoError(t, c.open(dir, Options{FS: lost, SegmentBytes: testSegment}, ops))
			require.Equal(t, before+1, int(c.last))
			require.NoError(t, c.log.Close())
		})
	}
}

// On a full disk, new data is rejected but acks continue. After records are freed and a checkpoint is written, data is accepted again
// without a new Open.
func TestDiskFullAndBack(t *testing.T) {
	for _, reopen := range []bool{false, true} {
		t.Run(fmt.Sprintf("reopen=%t", reopen), func(t *testing.T) {
			fs := &MemFS{}
			fs.SetCapacity(12 * testSegment)
			a := newApp()
			o := Options{FS: fs, SegmentBytes: testSegment, Spare: 2}
			require.NoError(t, a.open("d", o, nil))
			fill := func() {
				testenv.Within("filling", func() {
					for {
						if err := a.append(op{size: 300, sync: true}); err != nil {
							require.ErrorIs(t, err, ErrDiskFull)
							break
						}
						require.NoError(t, a.wait())
					}
				})
			}
			for round := range 4 {
				fill()
				require.Equal(t, 1, a.log.Stats().Spares, "the reserve")
				if reopen {
					require.NoError(t, a.log.Close())
					ops, _, _ := a.view()
					a = newApp()
					require.NoError(t, a.open("d", o, ops))
					fill()
				}
				drain(t, a, fmt.Sprintf("round %d", round))
				testenv.Within("recovering", func() {
					for {
						err := a.append(op{size: 300, sync: true})
						if err == nil {
							break
						}
						require.ErrorIs(t, err, ErrDiskFull)
					}
				})
				require.NoError(t, a.wait())
			}
			require.NoError(t, a.check())
			require.NoError(t, a.log.Close())
		})
	}
}

// drain drops all records, and writes a checkpoint whenever the space for acks is used up.
func drain(t *testing.T, a *app, what string) {
	t.Helper()
	save := func() {
		require.NoError(t, a.wait(), what)
		// Nothing else runs, so the mark may be taken here.
		require.NoError(t, a.log.WriteCheckpoint(a.log.Mark(), bytes.NewReader(a.encode())), what)
	}
	testenv.Within(what, func() {
		for _, id := range sortedIDs(a.live) {
			for {
				err := a.append(op{drop: id})
				if err == nil {
					break
				}
				require.ErrorIs(t, err, ErrDiskFull, what)
				require.NoError(t, a.wait(), what)
				if a.log.Stats().Dead > 0 {
					save()
				}
			}
		}
		save()
	})
}

// Killed on a full disk again and again: it opens each time, and drains in the end.
func TestDiskFullKilled(t *testing.T) {
	fs := &MemFS{}
	fs.SetCapacity(10 * testSegment)
	var ops []op
	rng := newSource(1)
	for round := range 12 {
		a := newApp()
		o := Options{FS: fs, SegmentBytes: testSegment, Spare: 2}
		require.NoError(t, a.open("d", o, ops), "round %d", round)
		testenv.Within("filling", func() {
			for a.append(op{size: 300, sync: true}) == nil {
				require.NoError(t, a.wait())
			}
		})
		require.NoError(t, a.wait())
		if round == 11 {
			drain(t, a, "at the end")
		}
		killed := fs.Crash(CrashKilled, rng.Intn)
		ops, _, _ = a.view()
		require.NoError(t, a.log.Close())
		fs = killed
	}
}

// A checkpoint on a full disk changes nothing, and uses the reserve if that helps.
func TestCheckpointDiskFull(t *testing.T) {
	fs := &MemFS{}
	a := newApp()
	require.NoError(t, a.open("d", Options{FS: fs, SegmentBytes: testSegment}, nil))
	require.NoError(t, a.append(op{size: 10, sync: true}))
	require.NoError(t, a.wait())
	testenv.Within("preparing", func() {
		for !prepared(a) {
			runtime.Gosched() // The preallocator gives no other sign.
		}
	})
	m := a.log.Mark()
	require.NoError(t, a.log.WriteCheckpoint(m, bytes.NewReader(a.encode())))
	names, err := fs.ReadDir("d")
	require.NoError(t, err)
	fs.SetCapacity(fs.Used())
	require.ErrorIs(t, a.log.WriteCheckpoint(m, bytes.NewReader(make([]byte, 2*testSegment))), ErrDiskFull)
	require.NoError(t, a.append(op{size: 10, sync: true}))
	require.NoError(t, a.wait())
	require.NoError(t, a.log.WriteCheckpoint(a.log.Mark(), bytes.NewReader(a.encode())), "by the reserve")
	require.NoError(t, a.log.Close())
	after, err := fs.ReadDir("d")
	require.NoError(t, err)
	require.Contains(t, names, reserveName)
	require.NotContains(t, after, reserveName)
	require.NotContains(t, strings.Join(after, " "), tempSuffix)
	ops, _, _ := a.view()
	b := newApp()
	require.NoError(t, b.open("d", Options{FS: fs, SegmentBytes: testSegment}, ops))
	require.Equal(t, 2, int(b.last))
	require.NoError(t, b.log.Close())
}

// The space of the reserve goes to the checkpoint that needs it, even if the preallocator is asked for a segment at that moment.
func TestReserveIsForTheCheckpoint(t *testing.T) {
	fs, asked := &MemFS{}, 0
	a := newApp()
	rule := func(op, name string, _ int) error {
		if op == "write" && strings.HasSuffix(name, checkpointSuffix+tempSuffix) && !a.log.reserve.exists() {
			asked++
			for range 1000 { // what it does beside a write gives no sign
				a.log.preallocator.wake()
				runtime.Gosched()
			}
		}
		return nil
	}
	require.NoError(t, a.open("d", Options{FS: &FaultFS{FS: fs, Rule: rule}, SegmentBytes: testSegment, Spare: 2}, nil))
	testenv.Until(t, func() bool { return prepared(a) }, "preparing")
	fs.SetCapacity(fs.Used())
	for a.append(op{size: 300, sync: true}) == nil {
		require.NoError(t, a.wait())
	}
	require.True(t, a.log.Stats().Full)
	require.NoError(t, a.log.WriteCheckpoint(a.log.Mark(), bytes.NewReader(a.encode())))
	require.Positive(t, asked)
	require.NoError(t, a.log.Close())
}

// However full the disk was, and however much of it checkpoints took, a drained log can write a checkpoint and has space again.
func TestDrainedLogIsNeverStuck(t *testing.T) {
	for _, state := range []int{500, 1500, 2500, 3300} {
		for more := range 3 {
			fs, a := &MemFS{}, newApp()
			require.NoError(t, a.open("d", Options{FS: fs, SegmentBytes: testSegment, Spare: 2}, nil))
			testenv.Until(t, func() bool { return prepared(a) }, "preparing")
			fs.SetCapacity(fs.Used() + int64(more)*testSegment)
			for round := range 12 {
				for a.append(op{size: 300, sync: true}) == nil {
					require.NoError(t, a.wait())
				}
				for _, id := range sortedIDs(a.live) {
					if a.append(op{drop: id}) != nil {
						break // no space for an ack
					}
					require.NoError(t, a.wait())
				}
				testenv.Until(t, func() bool {
					a.log.preallocator.wake() // as each refusal does
					err := a.log.WriteCheckpoint(a.log.Mark(), bytes.NewReader(make([]byte, state)))
					if err != nil {
						require.ErrorIs(t, err, ErrDiskFull)
					}
					return err == nil
				}, fmt.Sprintf("a checkpoint of %d bytes, %d segments more, round %d", state, more, round))
			}
			require.NoError(t, a.log.Close())
		}
	}
}

// Other programs can take the reserve's space while a checkpoint uses it. The log then makes a new reserve out of a spare. Otherwise the
// disk would stay full, since acks can take all remaining space and a checkpoint needs some.
func TestLostReserveComesBack(t *testing.T) {
	fs, a := &MemFS{}, newApp()
	require.NoError(t, a.open("d", Options{FS: fs, SegmentBytes: testSegment, Spare: 2}, nil))
	testenv.Until(t, func() bool { return prepared(a) }, "preparing")
	fs.SetCapacity(fs.Used())
	fill := func() {
		for a.append(op{size: 300, sync: true}) == nil {
			require.NoError(t, a.wait())
		}
		require.NoError(t, a.wait())
	}
	fill()
	a.log.reserve.Lock()
	require.True(t, a.log.reserve.release())
	fs.SetCapacity(fs.Used())
	a.log.reserve.Unlock()
	fill()
	testenv.Until(t, func() bool {
		a.log.preallocator.wake() // as each refusal does
		return a.log.reserve.exists()
	}, "another reserve")
	for _, id := range sortedIDs(a.live) {
		if a.append(op{drop: id}) != nil {
			break // no space for an ack
		}
		require.NoError(t, a.wait())
	}
	testenv.Until(t, func() bool {
		a.log.preallocator.wake() // as each refusal does
		err := a.log.WriteCheckpoint(a.log.Mark(), bytes.NewReader(make([]byte, 500)))
		if err != nil {
			require.ErrorIs(t, err, ErrDiskFull)
		}
		return err == nil
	}, "a checkpoint")
	require.NoError(t, a.log.Close())
}

// forget marks unsynced content of a file as synced although it is not durable. Some kernels do that to pages that
// could not be written.
func (m *MemFS) forget(name string) error {
	f, err := m.Open(name)
	if err != nil {
		return err
	}
	n := f.(*memFile).node
	n.mu.Lock()
	defer n.mu.Unlock()
	n.pending = nil
	return nil
}
