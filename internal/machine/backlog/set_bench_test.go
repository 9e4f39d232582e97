package backlog

import (
	"fmt"
	"testing"

	"github.com/stretchr/testify/require"
)

var waitingCounts = []int{1_000, 1_000_000}

func waitingReadySet(levels, waiting int) (Set, uint64) {
	r, seq := New(levels), uint64(0)
	for range waiting {
		seq++
		r.Push(&Entry{Seq: seq, Level: uint8(seq % uint64(levels))})
	}
	return r, seq
}

func BenchmarkReadySet(b *testing.B) {
	for _, levels := range []int{1, 10, 256} {
		for _, waiting := range waitingCounts {
			b.Run(fmt.Sprintf("levels=%d/waiting=%d", levels, waiting), func(b *testing.B) {
				r, seq := waitingReadySet(levels, waiting)
				b.ReportAllocs()
				for b.Loop() {
					seq++
					r.Push(&Entry{Seq: seq, Level: uint8(seq % uint64(levels))})
					r.pop()
				}
			})
		}
	}
}

// The message that was popped is requeued each time.
func BenchmarkReadySetReturn(b *testing.B) {
	for _, waiting := range waitingCounts {
		b.Run(fmt.Sprintf("waiting=%d", waiting), func(b *testing.B) {
			r, _ := waitingReadySet(1, waiting)
			b.ReportAllocs()
			for b.Loop() {
				r.Insert(r.pop())
			}
		})
	}
}

// One message is pushed, and one is removed from the middle of the backlog.
func BenchmarkReadySetRemove(b *testing.B) {
	for _, waiting := range waitingCounts {
		b.Run(fmt.Sprintf("waiting=%d", waiting), func(b *testing.B) {
			r, seq := waitingReadySet(1, waiting)
			next := uint64(waiting / 2)
			b.ReportAllocs()
			for b.Loop() {
				seq++
				r.Push(&Entry{Seq: seq})
				next++
				r.Remove(0, next)
			}
		})
	}
}

func TestPushAndPopAllocateNothing(t *testing.T) {
	r, seq := waitingReadySet(10, 10_000)
	r.UseFullBlocks()
	require.Zero(t, testing.AllocsPerRun(5000, func() {
		seq++
		r.Push(&Entry{Seq: seq, Level: uint8(seq % 10)})
		r.pop()
	}))
}
