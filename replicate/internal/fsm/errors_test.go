package fsm

import (
	"errors"
	"fmt"
	"io"
	"testing"

	sm "github.com/lni/dragonboat/v4/statemachine"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/internal/direct"
	"github.com/boursemq/bourse/internal/test/enginetest"
	"github.com/boursemq/bourse/replicate/internal/test/testkit"
)

// Goal: Dragonboat recognizes the errors after which it may go on, with any version of its errors package. Method: they are unwrapped
// one by one, as the oldest version does.

// failingSnapshots is a machine whose snapshots fail with an error that has several causes.
type failingSnapshots struct {
	direct.Replica
	refuses bool // it fails before it writes
}

func (f failingSnapshots) Snapshot() (io.WriterTo, error) {
	if f.refuses {
		return nil, errors.New("not now")
	}
	return f, nil
}

func (failingSnapshots) WriteTo(io.Writer) (int64, error) {
	return 0, fmt.Errorf("%w: %w", bourse.ErrStorage, sm.ErrSnapshotStopped)
}

func TestErrorsForDragonboat(t *testing.T) {
	for refuses, want := range map[bool]error{true: sm.ErrSnapshotAborted, false: sm.ErrSnapshotStopped} {
		r := New(1, failingSnapshots{enginetest.NewMachine(), refuses}, nil, Env{})
		captured, err := r.PrepareSnapshot()
		testkit.Check(t).OK(err)
		innermost := r.SaveSnapshot(captured, io.Discard, nil, nil)
		for errors.Unwrap(innermost) != nil {
			innermost = errors.Unwrap(innermost)
		}
		if innermost == nil || innermost.Error() != want.Error() {
			t.Errorf("Dragonboat finds %q, want %q", innermost, want)
		}
	}
}
