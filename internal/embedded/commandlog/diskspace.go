package commandlog

import (
	"cmp"
	"context"
	"errors"
	"time"

	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/errtext"
)

// RefusedForSpace reports whether err says that a call has changed nothing because the disk is full.
func RefusedForSpace(err error) bool {
	return errors.Is(err, engine.ErrDiskFull) && !errors.Is(err, engine.ErrUnknownOutcome) && !errors.Is(err, engine.ErrNoQuorum)
}

// LowOnSpace reports whether a publish would get ErrDiskFull now.
func (l *Log) LowOnSpace() bool {
	if l.local != nil {
		return l.local.Store().Scarce()
	}
	return !l.InMemory() && l.cluster.LowOnSpace()
}

// spaceCheckInterval is how often AwaitSpace checks the disk. It has to poll, because nothing reports that another program has freed space.
const spaceCheckInterval = 100 * time.Millisecond

// AwaitSpace returns when LowOnSpace is false. If ctx ends first, the error matches ErrDiskFull and ctx.Err().
func (l *Log) AwaitSpace(ctx context.Context) error {
	for l.LowOnSpace() {
		if l.local != nil {
			l.local.Store().Reclaim()
		}
		again := make(chan struct{})
		stop := l.env.Clock.AfterFunc(spaceCheckInterval, func() { close(again) })
		select {
		case <-again:
			continue
		case <-ctx.Done():
		case <-l.env.Running.Done():
		}
		stop()
		return cmp.Or(l.env.CheckOpen(), errtext.Errorf("%w: %w", engine.ErrDiskFull, ctx.Err()))
	}
	return nil
}
