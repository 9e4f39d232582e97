package commandlog

import (
	"context"
	"time"

	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/errtext"
	"github.com/boursemq/bourse/internal/logapi"
)

// A Raft group is stalled if it has lost its majority while the rest of the cluster goes on, or if this node is cut off from it. Code that
// serves other groups too must not wait for a stalled one. That applies to the scheduler, the forwarder of dead letters, a Work on several
// queues or shards, and a shutdown. The log of another node's local queues is stalled while that node takes no commands.

// stallCheckInterval is how often a waiting call checks whether its group has stalled.
const stallCheckInterval = 250 * time.Millisecond

// ErrStalled is the error of a call to a stalled Raft group.
var ErrStalled = errtext.Errorf("%w: too few replicas of the queue are up", engine.ErrNoQuorum)

// Stalled reports whether the Raft group of the log is stalled.
func (l *Log) Stalled() bool {
	is, _ := l.stalled()
	return is
}

// CanStall reports whether Stalled can ever be true.
func (l *Log) CanStall() bool {
	_, can := l.stalled()
	return can
}

func (l *Log) stalled() (is, can bool) {
	if !l.InMemory() {
		return l.cluster.Stalled(l.number)
	}
	return l.Owner != nil && l.Owner.Stalled(), l.Owner != nil
}

// AwaitOwner waits while this node holds too many commands for the log. Only that of another node's local queues holds any.
func (l *Log) AwaitOwner(ctx context.Context) error {
	if l.Owner != nil {
		return l.Owner.AwaitRoom(ctx)
	}
	return nil
}

// CancelWhenStalled calls cancel with ErrStalled if the Raft group of the log is stalled, now or before ctx ends. It does not block.
func (l *Log) CancelWhenStalled(ctx context.Context, cancel context.CancelCauseFunc) {
	if ctx.Err() != nil {
		return
	}
	if is, can := l.stalled(); is {
		cancel(ErrStalled)
	} else if can {
		l.env.Clock.AfterFunc(stallCheckInterval, func() { l.CancelWhenStalled(ctx, cancel) })
	}
}

// CallUnlessStalled is Call, but returns ErrStalled instead of waiting for a stalled group. The command may then still be applied, and
// pending gets its answer. With any other result pending is nil.
func (l *Log) CallUnlessStalled(ctx context.Context, how Durability, encode Encoder) (_ logapi.Answer, pending *PendingCall, _ error) {
	if _, can := l.stalled(); !can || ctx.Err() != nil {
		a, err := l.Call(ctx, how, encode)
		return a, nil, err
	}
	p, err := l.Begin(ctx, how, encode)
	if err != nil {
		return logapi.Answer{}, nil, err
	}
	return l.WaitUnlessStalled(p)
}

// WaitUnlessStalled is the second half of CallUnlessStalled, for a command that Begin has proposed.
func (l *Log) WaitUnlessStalled(p *PendingCall) (_ logapi.Answer, pending *PendingCall, _ error) {
	for !p.isOver() {
		if l.Stalled() {
			return logapi.Answer{}, p, ErrStalled
		}
		again := make(chan struct{})
		stop := l.env.Clock.AfterFunc(stallCheckInterval, func() { close(again) })
		select {
		case <-again:
		case <-p.done:
		case <-p.ctx.Done():
		}
		stop()
	}
	a, err := p.Wait()
	return a, nil, err
}

// isOver reports whether Wait would return at once.
func (p *PendingCall) isOver() bool {
	select {
	case <-p.done:
		return true
	default:
		return p.ctx.Err() != nil
	}
}
