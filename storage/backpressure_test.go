package storage

import (
	"context"
	"sync/atomic"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse/internal/test/testenv"
)

// Goal: the log holds no lock while it uses the context of an Impatient, which may be of any type. Method: each method of the context calls
// the log, while a segment that cannot be created blocks an Append.

// askingContext asks the log before it answers.
type askingContext struct {
	context.Context
	log   *Log
	asked *atomic.Int64
}

func (c askingContext) ask() {
	c.log.Stats()
	c.asked.Add(1)
}

func (c askingContext) Done() <-chan struct{} { c.ask(); return c.Context.Done() }
func (c askingContext) Err() error            { c.ask(); return c.Context.Err() }
func (c askingContext) Value(key any) any     { c.ask(); return c.Context.Value(key) }

// impatient is a Payload of a kilobyte that waits as long as a context lasts.
type impatient struct{ ctx context.Context }

func (impatient) AppendTo(dst []byte) []byte  { return append(dst, make([]byte, 1<<10)...) }
func (p impatient) Patience() context.Context { return p.ctx }

func TestContextIsUsedWithoutLock(t *testing.T) {
	var armed atomic.Bool
	begun, hang := make(chan struct{}), make(chan struct{})
	rule := func(op, _ string, _ int) error {
		if op == "create" && armed.CompareAndSwap(true, false) {
			close(begun)
			<-hang
		}
		return nil
	}
	log, err := Open("d", Options{FS: &FaultFS{FS: &MemFS{}, Rule: rule}, SegmentBytes: 4 << 10, Commit: func([]Committed, error) {}})
	require.NoError(t, err)
	require.NoError(t, log.Replay(func([]Committed) error { return nil }))
	armed.Store(true)
	waits, giveUp := context.WithCancel(context.Background())
	defer giveUp()
	asking := askingContext{waits, log, new(atomic.Int64)}
	testenv.Within("a context that asks the log", func() {
		gaveUp := make(chan error, 1)
		go func() { // ends when waits does
			var err error
			for err == nil {
				err = log.Append(1, true, impatient{asking})
			}
			gaveUp <- err
		}()
		<-begun
		testenv.Until(t, func() bool { return asking.asked.Load() > 0 }, "waiting for room")
		giveUp()
		require.ErrorIs(t, <-gaveUp, context.Canceled)
		close(hang)
		require.NoError(t, log.Append(1, true, impatient{context.Background()}))
		require.NoError(t, log.Close())
	})
}
