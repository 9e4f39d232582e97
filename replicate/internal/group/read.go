package group

import (
	"context"
	"errors"
	"fmt"
	"sync/atomic"
	"time"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/internal/logapi"
)

// Read implements logapi.Log.
func (l *Log) Read(ref logapi.Ref, _ int, dst []byte) ([]byte, error) {
	dst, err := l.replica.Bodies().Read(ref, dst)
	if err != nil {
		return dst, fmt.Errorf("replicate: read from Raft group %d: %w", l.groupID, err)
	}
	return dst, nil
}

// Pin implements direct.GroupLog.
func (l *Log) Pin(f func()) (logapi.Pinned, error) {
	r := l.replica
	r.Lock()
	defer r.Unlock()
	if r.DetachedLocked() {
		return nil, fmt.Errorf("replicate: pin Raft group %d: %w", l.groupID, l.env.orFailure(bourse.ErrClosed))
	}
	f()
	l.groups.pins.Add(1)
	return countedPin{Pinned: r.Bodies().Pin(r.CommandsLocked()), pins: &l.groups.pins}, nil
}

// countedPin is a pin that Registry.HasPins knows of.
type countedPin struct {
	logapi.Pinned
	pins *atomic.Int64
}

// Release implements logapi.Pinned.
func (p countedPin) Release() {
	p.Pinned.Release()
	p.pins.Add(-1)
}

// HasPins reports whether a backup reads from this node, on whichever node it runs.
func (r *Registry) HasPins() bool { return r.pins.Load() > 0 }

// CatchUp implements direct.GroupLog. Without a majority it waits until ctx ends.
func (l *Log) CatchUp(ctx context.Context) error {
	l.hurry()
	for {
		termCtx := l.TermContext()
		changes := l.leaderChanges.Load()
		try, cancel := context.WithTimeout(ctx, l.env.Timing.Request())
		stop := context.AfterFunc(termCtx, cancel)
		err := l.readIndex(try)
		stop()
		cancel()
		if err == nil {
			l.caughtUpAt.Store(changes + 1)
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
			return fmt.Errorf("replicate: catch up with Raft group %d: %w", l.groupID, l.env.orFailure(err))
		}
	}
}

// readIndex waits until the replica, or the host of a proxied log, has applied all that is committed now.
func (l *Log) readIndex(ctx context.Context) error {
	if l.env.Disk.Failure() != nil { // the machine is detached, so an answer would prove nothing
		return bourse.ErrClosed
	}
	if l.Proxied() {
		return l.client.ReadIndex(ctx)
	}
	return l.env.Host.ReadIndex(ctx, l.groupID)
}

// Behind implements direct.GroupLog. It is true from each change of the leader until the next CatchUp, because the replica may have missed
// entries in between.
func (l *Log) Behind() bool { return l.caughtUpAt.Load() != l.leaderChanges.Load()+1 }

// termScope is the time until the leader changes or opens its epoch. A read index request from that time may never be answered: it went to
// a dead leader, or a new leader dropped it before its first commit. Publishes wait for CatchUp meanwhile, so CatchUp repeats the request
// as soon as the scope ends.
type termScope struct {
	ctx    context.Context // nil until current is called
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

// VerifyCaughtUp reports whether the replica applies all entries that are committed now within timeout.
func (l *Log) VerifyCaughtUp(ctx context.Context, timeout time.Duration) bool {
	if leader, _, known, _ := l.env.Host.LeaderOf(l.groupID); !known || leader == 0 || l.replica.IsRestoring() {
		return false
	}
	limit := timeout
	// A new replica loses a read request that starts while it replays the membership changes of its group. So the first attempts are short.
	if l.Proxied() {
		limit /= 8
	}
	for ; limit <= timeout && ctx.Err() == nil; limit *= 2 {
		try, cancel := context.WithTimeout(ctx, limit)
		err := l.env.Host.ReadIndex(try, l.groupID)
		cancel()
		if err == nil {
			return true
		}
	}
	return false
}

// KeepsUp reports whether the replica applies all entries that are committed now within half an election timeout. Unlike a handover, this
// check does not pause the group.
func (l *Log) KeepsUp() bool {
	ctx, cancel := context.WithTimeout(context.Background(), l.env.Timing.Election()/2)
	defer cancel()
	return l.env.Host.ReadIndex(ctx, l.groupID) == nil
}
