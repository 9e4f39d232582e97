package commandlog

import (
	"cmp"
	"context"
	"errors"
	"time"

	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/backend"
	"github.com/boursemq/bourse/internal/chans"
	"github.com/boursemq/bourse/internal/errtext"
	"github.com/boursemq/bourse/internal/logapi"
	"github.com/boursemq/bourse/internal/model"
	"github.com/boursemq/bourse/storage"
)

// RefusedForSpace reports whether err says that a call has changed nothing because the disk is full.
func RefusedForSpace(err error) bool {
	return errors.Is(err, engine.ErrDiskFull) && !errors.Is(err, engine.ErrUnknownOutcome) && !errors.Is(err, engine.ErrNoQuorum)
}

// refusedForBytes is RefusedForSpace without a shortage of file descriptors, which erasing the history does not cure.
func refusedForBytes(err error) bool {
	return RefusedForSpace(err) && !errors.Is(err, storage.ErrNoDescriptor)
}

// LowOnSpace reports whether a publish would get ErrDiskFull now.
func (l *Log) LowOnSpace() bool {
	if l.local != nil {
		return l.local.Store().Scarce()
	}
	return !l.InMemory() && l.cluster.LowOnSpace()
}

// maxErrorTextBytes is how much error text a local log takes while it is low on space. That is enough to show why jobs fail.
const maxErrorTextBytes = 64 << 10

// AdmitErrorText reports whether the error of a failed job may be stored, and counts it. Each checkpoint holds these texts, and one that
// does not fit on the disk frees no segment for acks.
func (l *Log) AdmitErrorText(text string) bool {
	if l.local == nil || !l.LowOnSpace() {
		l.errorTextBytes.Store(0)
		return true
	}
	return l.errorTextBytes.Add(int64(min(len(text), model.MaxNoteBytes))) <= maxErrorTextBytes
}

// spaceCheckInterval is how often AwaitSpace checks the disk. It has to poll, because nothing reports that another program has freed space.
const spaceCheckInterval = 100 * time.Millisecond

// AwaitSpace returns when LowOnSpace is false. If ctx ends first, the error matches ErrDiskFull and ctx.Err().
func (l *Log) AwaitSpace(ctx context.Context) error {
	for l.LowOnSpace() {
		l.env.History.Nudge()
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

// reserveUser is a proposal that a handler may make.
type reserveUser interface {
	storage.Impatient
	// UseReserve makes it a storage.Mover.
	UseReserve()
}

// grantReserve is called for a proposal that a low disk has refused, and reports whether to propose it again. A handler whose publish fails
// cannot ack its job, so the backlog would never drain. Its publish therefore counts as a move.
func (l *Log) grantReserve(p logapi.Proposal) bool {
	user, ok := p.(reserveUser)
	if !ok || user.Patience() == nil || !backend.IsForHandler(user.Patience()) || l.local != nil && !l.local.HasReserve() {
		return false
	}
	user.UseReserve()
	return true
}

// historyTimeout limits how long a refused command waits for the space of the history.
const historyTimeout = 10 * time.Second

// awaitHistory has the history of jobs erased, to make room for a proposal that a full disk has refused. It reports whether to propose
// again.
func (l *Log) awaitHistory(p logapi.Proposal) bool {
	h := &l.env.History
	caller, waits := p.(storage.Impatient)
	if freer, ok := p.(storage.Freer); ok && freer.Frees() { // it may be the erasure itself
		return false
	}
	if !waits || !h.TakesDisk() {
		h.Nudge()
		return waits && h.Erased.Load() && !l.LowOnSpace() // it may have done so just after the refusal
	}
	ctx, cancel := context.WithCancel(caller.Patience())
	defer cancel()
	defer context.AfterFunc(l.env.Running, cancel)()
	defer l.env.Clock.AfterFunc(historyTimeout, cancel)()
	done := make(chan struct{})
	select {
	case h.EraseAll <- done:
		_, erased := chans.Await(ctx, done)
		return erased
	case <-ctx.Done():
		return false
	}
}
