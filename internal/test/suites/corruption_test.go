package suites_test

// Goal: an unreadable message affects only itself: no consumer waits for it, nothing is dropped, and Browse finds it. Method: a byte of its
// record is changed while the broker is closed, or the disk fails reads for a while.

import (
	"context"
	"sync/atomic"
	"syscall"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/internal/test/testenv"
	"github.com/boursemq/bourse/storage"
)

// states returns the numbers of ready, delayed, unacked and dying messages.
func states(q bourse.QueueStats) []int { return []int{q.Ready, q.Delayed, q.Unacked, q.Dying} }

// requireUnreadableDeadLetter checks that q holds only the message seq, as an unreadable dead letter, and returns its locator.
func requireUnreadableDeadLetter(t *testing.T, b *bourse.Broker, seq uint64) (at bourse.Locator) {
	t.Helper()
	require.NoError(t, b.Declare(ctx)) // waits until the reject is applied
	require.Equal(t, []int{0, 0, 0, 1}, states(stats(t, b, "q")))
	for m, err := range b.Browse(ctx, "q", bourse.BrowseOptions{}) {
		var corrupt *storage.CorruptError
		require.ErrorAs(t, err, &corrupt)
		require.Equal(t, []any{seq, bourse.StateDying, bourse.ReasonRejected}, []any{m.Seq, m.State, m.Reason})
		require.Equal(t, "it cannot be read: "+corrupt.Error(), m.Note)
		at = m.Locator
	}
	return at
}

// A corrupt message must not occupy the only prefetch slot of its consumer until the ack deadline, retry after retry.
func TestDamagedMessage(t *testing.T) {
	left := new(storage.MemFS)
	stored(t, left, bourse.Queue{Name: "q"}, "first", "broken", "third")
	flip(t, left, "broken")
	for _, auto := range []bool{false, true} {
		fs := crashed(left)
		b := open(t, bourse.Options{Engine: onFS(t, fs)})
		s, err := b.Subscribe(ctx, "q", bourse.SubscribeOptions{Prefetch: 1, AutoAck: auto})
		require.NoError(t, err)
		take := func(body string) {
			d := next(t, s)
			require.Equal(t, body, string(d.Body))
			if !auto {
				require.NoError(t, d.Ack())
			}
		}
		take("first")
		_, err = s.Next(ctx)
		require.ErrorIs(t, err, bourse.ErrStorage)
		take("third")
		requireUnreadableDeadLetter(t, b, 2)
		require.NoError(t, b.Close())

		b = open(t, bourse.Options{Engine: onFS(t, crashed(fs))})
		require.NoError(t, b.Cancel(ctx, requireUnreadableDeadLetter(t, b, 2)))
		q := stats(t, b, "q")
		require.Equal(t, []int{0, 0, 0, 0}, states(q))
		require.Equal(t, uint64(1), q.Discarded)

		flip(t, fs, "broken") // once the file is restored, the message arrives in the dead-letter queue
		b = open(t, bourse.Options{Engine: onFS(t, fs)})
		barrier(t, b, nil)
		d, err := b.Get(ctx, bourse.ParkingQueue)
		require.NoError(t, err)
		require.Equal(t, "broken", string(d.Body))
		require.Equal(t, bourse.ReasonRejected, d.Deaths[0].Reason)
	}
}

// The log after the newest checkpoint is needed to open the broker at all.
func TestDamageAfterCheckpoint(t *testing.T) {
	fs := new(storage.MemFS)
	stored(t, fs, bourse.Queue{Name: "q"})
	b := open(t, bourse.Options{Engine: onFS(t, fs)})
	send(t, b, "q", "first", "broken", "third")
	fs = crashed(fs) // Close would leave a checkpoint
	flip(t, fs, "broken")
	_, err := bourse.NewBroker(ctx, bourse.Options{Engine: onFS(t, fs)})
	require.ErrorIs(t, err, bourse.ErrStorage)
	var corrupt *storage.CorruptError
	require.ErrorAs(t, err, &corrupt)
	f, err := fs.Open(corrupt.File)
	require.NoError(t, err)
	record := make([]byte, 200)
	_, err = f.ReadAt(record, corrupt.Offset)
	require.NoError(t, err)
	require.Contains(t, string(record), "broke", "it is the record there")
}

// Get and Work also continue with the other messages.
func TestWorkBesideDamage(t *testing.T) {
	left := new(storage.MemFS)
	stored(t, left, bourse.Queue{Name: "q"}, "1", "broken a", "broken b", "broken c", "2", "3")
	for _, body := range []string{"broken a", "broken b", "broken c"} {
		flip(t, left, body)
	}
	b := open(t, bourse.Options{Engine: onFS(t, crashed(left))})
	var got []string
	for range 6 {
		if d, err := b.Get(ctx, "q"); err == nil {
			got = append(got, string(d.Body))
			require.NoError(t, d.Ack())
		} else {
			require.ErrorIs(t, err, bourse.ErrStorage)
		}
	}
	require.Equal(t, []string{"1", "2", "3"}, got)

	b = open(t, bourse.Options{Engine: onFS(t, crashed(left))})
	working, stop := testenv.Context(ctx)
	defer stop()
	got = nil
	require.NoError(t, b.Work(working, "q", func(_ context.Context, d *bourse.Delivery) error {
		got = append(got, string(d.Body))
		if len(got) == 3 {
			stop()
		}
		return nil
	}, bourse.WorkOptions{}))
	require.Equal(t, []string{"1", "2", "3"}, got)
	require.Equal(t, []int{0, 0, 0, 3}, states(stats(t, b, "q")))
}

// A message that a reject would discard, or that may be readable later, is retried when its deadline would have passed.
func TestUnreadableComesAgain(t *testing.T) {
	for _, discard := range []bool{true, false} {
		disk := &unreadableFS{MemFS: new(storage.MemFS)}
		stored(t, disk, bourse.Queue{Name: "q", DeadLetter: bourse.DeadLetter{Discard: discard}}, "broken", "good")
		clock := newClock()
		b := open(t, bourse.Options{Engine: onFS(t, disk), Clock: clock})
		s := consume(t, b, "q", 1)
		broken := func() {
			if discard {
				flip(t, disk, "broken")
			} else {
				disk.failing.Store(!disk.failing.Load())
			}
		}
		broken()
		_, err := s.Next(ctx)
		require.ErrorIs(t, err, bourse.ErrStorage)
		barrier(t, b, clock)
		require.Equal(t, []int{0, 1, 1, 0}, states(stats(t, b, "q")))
		broken()
		d := next(t, s)
		require.Equal(t, "good", string(d.Body))
		require.NoError(t, d.Ack())
		advance(t, b, clock, bourse.DefaultDeadline-1)
		nothing(t, b, clock, s)
		advance(t, b, clock, 1)
		d = next(t, s)
		require.Equal(t, []any{"broken", 2, 0}, []any{string(d.Body), d.Deliveries, d.Failures})
		require.NoError(t, d.Ack())
	}
}

// unreadableFS is a file system whose reads can be made to fail.
type unreadableFS struct {
	*storage.MemFS
	failing atomic.Bool
}

func (f *unreadableFS) Open(name string) (storage.File, error) {
	file, err := f.MemFS.Open(name)
	return unreadableFile{file, f}, err
}

type unreadableFile struct {
	storage.File
	fs *unreadableFS
}

func (f unreadableFile) ReadAt(b []byte, offset int64) (int, error) {
	if f.fs.failing.Load() {
		return 0, syscall.EIO
	}
	return f.File.ReadAt(b, offset)
}
