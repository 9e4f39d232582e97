package diskspace

import (
	"fmt"
	"io"

	sm "github.com/lni/dragonboat/v4/statemachine"

	"github.com/boursemq/bourse/internal/chans"
	"github.com/boursemq/bourse/replicate/internal/datadir"
)

// HasRoom reports whether the log can take so many bytes besides its entries.
func (s *Monitor) HasRoom(bytes int64) bool {
	d := s.env.Host.LogStore().Space()
	return d.Free < 0 || d.Prepared+min(d.Free, Unlimited)/s.segment*s.segment >= 2*bytes+s.lastReserve()/2
}

// AwaitRoom waits until HasRoom. It returns false if stop is closed first, or the node is.
func (s *Monitor) AwaitRoom(bytes int64, stop <-chan struct{}) bool {
	for !s.HasRoom(bytes) {
		if chans.IsClosed(stop) || !s.env.Stopper.Sleep(s.env.Timing.RTT) {
			return false
		}
	}
	return true
}

// WithinFreeSpace returns a state that gives up its snapshot, and calls aborted, before a write would fail.
func (s *Monitor) WithinFreeSpace(state io.WriterTo, aborted func()) io.WriterTo {
	return &boundedState{space: s, state: state, aborted: aborted}
}

// boundedState passes the state of a machine to a snapshot file, and checks the free space as it goes.
type boundedState struct {
	space   *Monitor
	state   io.WriterTo
	aborted func()

	to               io.Writer
	written, checked int64
	err              error
}

// WriteTo implements io.WriterTo.
func (t *boundedState) WriteTo(w io.Writer) (int64, error) {
	t.to = w
	n, err := t.state.WriteTo(t)
	if t.err != nil {
		t.aborted()
		return n, t.err
	}
	return n, err
}

func (t *boundedState) Write(b []byte) (int, error) {
	const (
		buffered   = 2 << 20 // Dragonboat buffers this much, and writes it even if the snapshot is given up
		checkEvery = 64 << 10
	)
	t.written += int64(len(b))
	if t.written-t.checked >= checkEvery {
		t.checked = t.written
		needs := snapshotsAtOnce*min(t.written, buffered) + int64(len(b))
		if free := t.space.env.Host.LogStore().Space().Free; free >= 0 && free < needs-datadir.BallastSize(t.space.env.Dir) {
			t.err = fmt.Errorf("%w: no disk space", sm.ErrSnapshotAborted)
		}
	}
	if t.err != nil {
		return 0, t.err
	}
	return t.to.Write(b)
}
