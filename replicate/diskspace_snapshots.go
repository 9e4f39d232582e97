package replicate

import (
	"fmt"
	"io"

	sm "github.com/lni/dragonboat/v4/statemachine"
)

// hasRoom reports whether the log can take so many bytes besides its entries.
func (s *space) hasRoom(bytes int64) bool {
	d := s.env.Host.logStore().Space()
	return d.Free < 0 || d.Prepared+min(d.Free, plenty)/s.segment*s.segment >= 2*bytes+s.lastReserve()/2
}

// awaitRoom waits until hasRoom. It returns false if stop is closed first, or the node is.
func (s *space) awaitRoom(bytes int64, stop <-chan struct{}) bool {
	for !s.hasRoom(bytes) {
		if stopped(stop) || !s.env.Stopper.waits(s.env.Timing.RTT) {
			return false
		}
	}
	return true
}

// withinFreeSpace returns a state that gives up its snapshot, and calls aborted, before a write would fail.
func (s *space) withinFreeSpace(state io.WriterTo, aborted func()) io.WriterTo {
	return &thriftyState{space: s, state: state, aborted: aborted}
}

type thriftyState struct {
	space   *space
	state   io.WriterTo
	aborted func()

	to               io.Writer
	written, checked int64
	err              error
}

// WriteTo implements io.WriterTo.
func (t *thriftyState) WriteTo(w io.Writer) (int64, error) {
	t.to = w
	n, err := t.state.WriteTo(t)
	if t.err != nil {
		t.aborted()
		return n, t.err
	}
	return n, err
}

func (t *thriftyState) Write(b []byte) (int, error) {
	const (
		buffered   = 2 << 20 // by Dragonboat, which writes that even if the snapshot is given up
		checkEvery = 64 << 10
	)
	t.written += int64(len(b))
	if t.written-t.checked >= checkEvery {
		t.checked = t.written
		needs := snapshotsAtOnce*min(t.written, buffered) + int64(len(b))
		if free := t.space.env.Host.logStore().Space().Free; free >= 0 && free < needs-ballastSize(t.space.env.Dir) {
			t.err = fmt.Errorf("%w: no disk space", sm.ErrSnapshotAborted)
		}
	}
	if t.err != nil {
		return 0, t.err
	}
	return t.to.Write(b)
}
