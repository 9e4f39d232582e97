package storage

import (
	"fmt"
	"sync/atomic"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse/internal/test/testenv"
)

func TestAnIdleLogIsSmall(t *testing.T) {
	fs, ops := &MemFS{}, []op(nil)
	for range 3 {
		a := newApp()
		require.NoError(t, a.open("d", Options{FS: fs, MinFree: 1}, ops))
		require.NoError(t, a.append(op{size: 300, sync: true}))
		require.NoError(t, a.wait())
		testenv.Until(t, func() bool { return prepared(a) }, "the spares")
		require.Less(t, fs.Used(), int64(11<<20))
		require.NoError(t, a.log.Close())
		ops, _, _ = a.view()
	}
}

// growingLog opens a log whose segments grow from testSegment to eight times that, on a disk with room for so many small ones.
func growingLog(t *testing.T, room int64) (*app, *MemFS) {
	fs, a := &MemFS{}, newApp()
	fs.SetCapacity(room * testSegment)
	o := Options{FS: fs, SegmentBytes: 8 * testSegment, firstSegmentBytes: testSegment, MinFree: 32 * testSegment}
	require.NoError(t, a.open("d", o, nil))
	t.Cleanup(func() { require.NoError(t, a.log.Close()) })
	return a, fs
}

// Full spares must not take a small disk below the watermark, where it would stay when the log is drained.
func TestSegmentsGrowOnlyIfThereIsRoom(t *testing.T) {
	for room, grows := range map[int64]bool{54: false, 104: true} {
		a, _ := growingLog(t, room)
		for range 2 {
			fillToMark(t, a)
			drain(t, a, "draining")
			addsAgain(t, a)
		}
		require.Equal(t, grows, a.log.preallocator.size.grown.Load())
		require.NoError(t, a.check())
	}
}

// Another program takes the last byte, before the log grows or just as it does. Records that add no data must go on for ever.
func TestASmallLogWorksOnAFullDisk(t *testing.T) {
	for _, grown := range []bool{false, true} {
		t.Run(fmt.Sprint("grown=", grown), func(t *testing.T) {
			a, fs := growingLog(t, 104)
			require.NoError(t, a.append(op{size: 300, sync: true}))
			require.NoError(t, a.wait())
			testenv.Until(t, func() bool { return prepared(a) }, "the spares")
			fs.SetCapacity(fs.Used())
			a.log.preallocator.size.grown.Store(grown)
			for range 30 * testSegment / 300 {
				testenv.Until(t, func() bool {
					if a.log.Reclaimable() > 0 {
						require.NoError(t, a.writeCheckpoint(0))
					}
					return a.append(op{size: 300}) == nil
				}, "room for an ack")
				require.NoError(t, a.wait())
				drain(t, a, "draining")
			}
			fs.SetCapacity(104 * testSegment)
			addsAgain(t, a)
			require.NoError(t, a.check())
		})
	}
}

// A record that is larger than a full segment gets a larger file, whether or not the disk has room for full spares.
func TestALargeRecordDoesNotGrowTheSegments(t *testing.T) {
	a, fs := growingLog(t, 54)
	require.NoError(t, a.append(op{size: 8 * testSegment, sync: true}))
	require.NoError(t, a.wait())
	require.NoError(t, a.log.Close())

	l, err := Open("d", Options{FS: fs, SegmentBytes: 8 * testSegment, firstSegmentBytes: testSegment, MinFree: 32 * testSegment})
	require.NoError(t, err)
	require.NoError(t, l.Close())
	require.False(t, l.preallocator.size.grown.Load())
}

// On a full disk, copies take the space of acks. That pays only for a segment that is nearly empty, whatever its size.
func TestAFullDiskCompactsOnlyNearlyEmptySmallSegments(t *testing.T) {
	l := newLog("d", Options{FS: &MemFS{}, SegmentBytes: 8 * testSegment, firstSegmentBytes: testSegment}.withDefaults())
	l.reclaimer.size.grown.Store(true)
	l.disk.full = ErrDiskFull
	small := &segment{number: 1, size: testSegment}
	small.live.Store(1)
	l.segments.add(small)
	l.segments.setCommitted(2)
	for live, compacted := range map[int64]bool{testSegment / 8: true, testSegment - headerBytes - endBytes: false} {
		small.bytes.Store(live)
		victim, _ := l.reclaimer.victim()
		require.Equal(t, compacted, victim != nil, "%d live bytes", live)
	}
}

// Logs that share a disk, as virtual hosts do, may all count on the same room when they grow. Draining them must still end the shortage.
func TestADrainedLogShrinksBelowTheWatermark(t *testing.T) {
	a, fs := growingLog(t, 104)
	for range 2 {
		fs.SetCapacity(104 * testSegment)
		addsAgain(t, a)
		fillToMark(t, a)
		require.True(t, a.log.preallocator.size.grown.Load())

		drain(t, a, "draining")
		fs.SetCapacity(58 * testSegment)
		testenv.Until(t, func() bool {
			if a.log.Reclaimable() > 0 {
				_ = a.writeCheckpoint(0) // It may not fit until the free files are gone.
			}
			a.log.preallocator.wake()
			return a.log.preallocator.watermark.headroom() > 0
		}, "room above the watermark")
		addsAgain(t, a)
		require.NoError(t, a.check())
	}
}

// While the truncation of a spare hangs, acks go on into that spare, and the truncation then cuts none of them off.
func TestASpareIsUsableWhileItShrinks(t *testing.T) {
	var armed atomic.Bool
	fs, a, stall := &MemFS{}, newApp(), NewStall(1)
	faulty := &FaultFS{FS: fs, Rule: func(call, name string, _ int) error {
		if call == "truncate" && armed.CompareAndSwap(true, false) {
			return stall.Rule(call, name, 1)
		}
		return nil
	}}
	fs.SetCapacity(104 * testSegment)
	o := Options{FS: faulty, SegmentBytes: 8 * testSegment, MinFree: 32 * testSegment}
	require.NoError(t, a.open("d", o, nil))
	testenv.Until(t, func() bool { return prepared(a) }, "full spares")
	require.NoError(t, a.log.Close())
	o.firstSegmentBytes = testSegment
	a = newApp()
	require.NoError(t, a.open("d", o, nil))
	testenv.Until(t, func() bool { return prepared(a) }, "the spares")

	armed.Store(true)
	fs.SetCapacity(fs.Used())
	a.log.preallocator.wake()
	testenv.Within("acks during the truncation", func() {
		<-stall.Begun()
		defer stall.Release()
		require.Equal(t, minSpares, a.log.Stats().Spares)
		for a.log.Stats().Spares == minSpares {
			require.NoError(t, a.append(op{size: 300}))
			require.NoError(t, a.wait())
		}
	})
	require.NoError(t, a.log.Close())

	ops, _, _ := a.view()
	fs.SetCapacity(104 * testSegment)
	a = newApp()
	require.NoError(t, a.open("d", o, ops))
	require.Len(t, ops, int(a.last))
	require.NoError(t, a.log.Close())
}

// Nothing tells the log that another program has freed space, so it must try again before it rejects an ack.
func TestTheFirstAckFindsFreedSpace(t *testing.T) {
	a, fs := growingLog(t, 54)
	testenv.Until(t, func() bool { return prepared(a) }, "the spares")
	fs.SetCapacity(fs.Used())
	var err error
	for err == nil {
		err = a.append(op{size: 300})
	}
	require.ErrorIs(t, err, ErrDiskFull)
	require.NoError(t, a.wait())

	a.log.gauge.beginChange() // No attempt to allocate is under way when the space is freed.
	fs.SetCapacity(54 * testSegment)
	a.log.gauge.endChange()
	require.NoError(t, a.append(op{size: 300}))
}

// What a checkpoint leaves of the reserve is the room for the next one. If a small segment took it, nothing could be freed again.
func TestTheRestOfTheReserveStaysReserved(t *testing.T) {
	a, fs := growingLog(t, 54)
	testenv.Until(t, func() bool { return prepared(a) }, "the spares")
	capacity := fs.Used()
	fs.SetCapacity(capacity)
	require.NoError(t, a.writeCheckpoint(0))
	require.Less(t, capacity-fs.Used(), int64(testSegment))
	require.NoError(t, a.writeCheckpoint(0))
}
