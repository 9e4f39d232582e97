package group

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/engine"
)

// Read implements bourse.Log.
func (l *Log) Read(ref bourse.Ref, _ int, dst []byte) ([]byte, error) {
	dst, err := l.replica.Bodies().Read(ref, dst)
	if err != nil {
		return dst, fmt.Errorf("replicate: read from shard %d: %w", l.groupID, err)
	}
	return dst, nil
}

// Pin implements engine.Pinner.
func (l *Log) Pin(f func()) (engine.Pinned, error) {
	r := l.replica
	r.Lock()
	defer r.Unlock()
	if r.DetachedLocked() {
		return nil, fmt.Errorf("replicate: pin shard %d: %w", l.groupID, bourse.ErrClosed)
	}
	f()
	return r.Bodies().Pin(r.CommandsLocked()), nil
}

// CatchUp implements engine.Follower. Without a majority it waits until ctx ends.
func (l *Log) CatchUp(ctx context.Context) error {
	l.hurry()
	for {
		termCtx := l.TermContext()
		changes := l.changes.Load()
		try, cancel := context.WithTimeout(ctx, l.env.Timing.Request())
		stop := context.AfterFunc(termCtx, cancel)
		err := l.readIndex(try)
		stop()
		cancel()
		if err == nil {
			l.caught.Store(changes + 1)
			return nil
		}
		select {
		case <-time.After(l.env.Timing.RTT):
		case <-termCtx.Done():
		case <-l.ended:
			err = bourse.ErrClosed
		case <-ctx.Done():
			err = fmt.Errorf("%w: %w", bourse.ErrNoQuorum, ctx.Err())
		}
		if errors.Is(err, bourse.ErrClosed) || errors.Is(err, bourse.ErrNoQuorum) {
			return fmt.Errorf("replicate: catch up with shard %d: %w", l.groupID, err)
		}
	}
}

// readIndex waits until the replica, or the host of a proxied log, has applied all that is committed now.
func (l *Log) readIndex(ctx context.Context) error {
	if l.Proxied() {
		return l.client.ReadIndex(ctx)
	}
	return l.env.Host.ReadIndex(ctx, l.groupID)
}

// Behind implements engine.Follower. A replica that hears no leader, or a new one, may have missed what came in between.
func (l *Log) Behind() bool { return l.caught.Load() != l.changes.Load()+1 }

// termScope is the time until the leader changes or opens its epoch. A read index request of that time may never be answered: it went to
// a dead leader, or a new leader has dropped it before its first commit. Publishes wait for CatchUp then, so it asks again at once.
type termScope struct {
	ctx    context.Context // nil: nobody has asked for it
	cancel context.CancelFunc
}

func (r *termScope) current() context.Context {
	if r.ctx == nil {
		r.ctx, r.cancel = context.WithCancel(context.Background())
	}
	return r.ctx
}

func (r *termScope) end() {
	if r.ctx != nil {
		r.cancel()
		r.ctx = nil
	}
}

// TermContext returns a context that ends when the leader changes or opens its epoch. A request to Dragonboat that is still unanswered
// then may never be answered, and should be made again.
func (l *Log) TermContext() context.Context {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.termScope.current()
}

// EndTerm ends the context of TermContext.
func (l *Log) EndTerm() {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.termScope.end()
}

// VerifyCaughtUp reports whether the replica soon has applied all that is committed now.
func (l *Log) VerifyCaughtUp(ctx context.Context) bool {
	if leader, _, known, _ := l.env.Host.LeaderOf(l.groupID); !known || leader == 0 || l.replica.IsRestoring() {
		return false
	}
	limit := l.env.Timing.Request()
	if l.Proxied() { // a new replica loses a read that it begins while it replays the changes of its group
		limit /= 8
	}
	for ; limit <= l.env.Timing.Request() && ctx.Err() == nil; limit *= 2 {
		try, cancel := context.WithTimeout(ctx, limit)
		err := l.env.Host.ReadIndex(try, l.groupID)
		cancel()
		if err == nil {
			return true
		}
	}
	return false
}

// KeepsUp reports whether this replica soon has all that is committed now. The question holds nobody up, as a call would.
func (l *Log) KeepsUp() bool {
	ctx, cancel := context.WithTimeout(context.Background(), l.env.Timing.Election()/2)
	defer cancel()
	return l.env.Host.ReadIndex(ctx, l.groupID) == nil
}
