package localengine

// Goal: an engine in memory frees its log without encoding the state of its machines. Method: a machine that counts its snapshots.

import (
	"io"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse/internal/logapi"
)

// stateless is a machine that keeps no command.
type stateless struct{ snapshots atomic.Int64 }

func (*stateless) Apply(logapi.Bodies, []logapi.Entry)    {}
func (*stateless) Lead(bool)                              {}
func (*stateless) Restore(logapi.Bodies, io.Reader) error { return nil }

func (m *stateless) Snapshot() (io.WriterTo, error) {
	m.snapshots.Add(1)
	return strings.NewReader(""), nil
}

// filler is a command of so many bytes.
type filler int

func (f filler) AppendTo(dst []byte) []byte { return append(dst, make([]byte, f)...) }
func (filler) Durable() bool                { return true }
func (filler) Done(logapi.Answer, error)    {}

func TestCheckpointsInMemoryTakeNoSnapshot(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const segments = 32
		e, err := Open(t.Context(), "", Options{})
		require.NoError(t, err)
		m := new(stateless)
		log, err := e.Open(t.Context(), 1, m)
		require.NoError(t, err)
		for range 8 * segments {
			require.NoError(t, log.Propose(filler(memorySegmentBytes/8)))
		}
		synctest.Wait()
		require.Less(t, e.Stats().Segments, segments/4)
		require.Zero(t, m.snapshots.Load())

		require.NoError(t, e.Backup(t.Context(), io.Discard))
		require.EqualValues(t, 1, m.snapshots.Load(), "a backup has the state")
		require.NoError(t, e.Close())
	})
}
