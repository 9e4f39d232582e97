package storage

import (
	"bytes"
	"encoding/binary"
	"errors"
	"runtime"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse/internal/test/testenv"
)

// Goal: freed segments are reused under load, and a late reader gets either ErrGone or the right bytes. Method: one goroutine appends,
// Commit frees all but the newest records, checkpoints are written concurrently, and readers read both kept and freed records.

func TestReclaimBesideReaders(t *testing.T) {
	testenv.NotQuick(t)
	const window, total = 50, 20_000
	var (
		l       *Log
		mu      sync.Mutex
		recent  []Committed // kept ones, without Data, and as many that are freed
		saving  atomic.Bool
		saves   sync.WaitGroup
		count   atomic.Int64
		written atomic.Int64
		done    = make(chan struct{})
	)
	body := func(seq uint64) []byte {
		return bytes.Repeat(binary.LittleEndian.AppendUint64(nil, seq), 1+int(seq%40))
	}
	commit := func(batch []Committed, err error) {
		if err != nil {
			t.Error(err)
		}
		mu.Lock()
		defer mu.Unlock()
		for _, c := range batch {
			l.Keep(c.Pos, 2)
			l.Free(c.Pos)
			c.Stream = binary.LittleEndian.Uint64(c.Data)
			c.Data = nil
			recent = append(recent, c)
			if len(recent) > window {
				l.Free(recent[len(recent)-1-window].Pos)
			}
		}
		recent = recent[max(0, len(recent)-2*window):]
		if l.SinceCheckpoint() > 8*testSegment && saving.CompareAndSwap(false, true) {
			m := l.Mark()
			saves.Go(func() {
				err := l.WriteCheckpoint(m, bytes.NewReader([]byte("state")))
				if err != nil && !errors.Is(err, ErrClosed) { // the last one may be late
					t.Error(err)
				}
				written.Add(1)
				saving.Store(false)
			})
		}
		if n := int64(len(batch)); count.Add(n) == total && n > 0 {
			close(done)
		}
	}
	l, _ = open(t, "d", Options{FS: &MemFS{Volatile: true}, SegmentBytes: testSegment, CacheBytes: -1, Commit: commit})
	var readers sync.WaitGroup
	var gone, right atomic.Int64
	for g := range 2 {
		readers.Go(func() {
			for i := g; ; i++ {
				select {
				case <-done:
					return
				default:
				}
				mu.Lock()
				if len(recent) == 0 {
					mu.Unlock()
					continue
				}
				at := i % len(recent)
				c, kept := recent[at], len(recent)-at <= window/2
				mu.Unlock()
				b, err := l.Read(c.Pos, 0, nil)
				switch {
				case err == nil:
					right.Add(1)
					if !bytes.Equal(b, body(c.Stream)) {
						t.Errorf("record %d reads back other bytes", c.Sequence)
					}
				case !errors.Is(err, ErrGone) || kept && count.Load() < window/2:
					t.Error(err)
				default:
					gone.Add(1)
				}
			}
		})
	}
	testenv.Within("appending", func() {
		for i := range uint64(total) {
			if err := l.Append(1, i%16 == 0, raw(body(i))); err != nil {
				t.Fatal(err)
			}
			for i%500 == 0 && count.Load()+500 < int64(i) { // many batches, not a few large ones
				runtime.Gosched()
			}
		}
		<-done
	})
	readers.Wait()
	require.Positive(t, right.Load())
	require.Positive(t, written.Load())

	// At rest: what is kept, and the spares.
	require.NoError(t, l.Append(1, true, raw(body(total))))
	require.NoError(t, l.Close())
	saves.Wait()
	st := l.Stats()
	require.EqualValues(t, window, st.Live)
	require.Less(t, st.Bytes, int64(4<<20), "%+v", st)
	t.Logf("%d reads right, %d gone, %d checkpoints, %+v", right.Load(), gone.Load(), written.Load(), st)
}

// Of two marks at one sequence number, the later may need fewer segments. Those are reused once its checkpoint is durable, so the earlier
// mark must be rejected.
func TestOlderMarkIsRefused(t *testing.T) {
	l, _ := open(t, "d", Options{FS: &MemFS{}, SegmentBytes: testSegment})
	older, later := l.Mark(), l.Mark()
	require.NoError(t, l.WriteCheckpoint(later, bytes.NewReader(nil)))
	require.ErrorIs(t, l.WriteCheckpoint(older, bytes.NewReader(nil)), ErrSuperseded)
	require.NoError(t, l.WriteCheckpoint(later, bytes.NewReader(nil)))
	require.NoError(t, l.Close())
}
