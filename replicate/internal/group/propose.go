package group

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/internal/logapi"
	"github.com/boursemq/bourse/replicate/internal/raftentry"
)

// Propose implements logapi.Log. It copies a body after it has released l.mu, so that the callers of one group do that in parallel.
func (l *Log) Propose(p logapi.Proposal) error {
	b, gap, body, err := l.reserve(p)
	if len(body) > 0 {
		copy(gap, body)
		b.filling.RUnlock()
	}
	return err
}

// reserve adds p to a batch. If body is not empty, the caller must copy it into gap, and then release b.filling.
func (l *Log) reserve(p logapi.Proposal) (b *batch, gap, body []byte, _ error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if err := l.admitStorableLocked(p); err != nil {
		return nil, nil, nil, fmt.Errorf("replicate: propose to Raft group %d: %w", l.groupID, l.env.orFailure(err))
	}
	b = l.lastLocked()
	head, body := b.encode(p)
	n := len(head) + len(body)
	if n > raftentry.MaxCommandBytes {
		reason := fmt.Sprintf("%d bytes, the limit is %d", n, raftentry.MaxCommandBytes)
		return nil, nil, nil, &bourse.InvalidError{Field: "command", Reason: reason}
	}
	if !b.fits(n) {
		b = newBatch(n)
	}
	if len(b.proposals) == 0 {
		l.waiting = append(l.waiting, b)
	}
	gap = b.add(p, head, len(body))
	if len(body) > 0 {
		b.filling.RLock()
	}
	l.unsentBytes += raftentry.LengthBytes + n
	l.env.Space.Spend(raftentry.LengthBytes + n)
	if l.noteUrgencyLocked(p) {
		l.Poke()
	}
	return b, gap, body, nil
}

// admitStorableLocked waits until both the log and the disks have room for p. It returns an error if p is not accepted. It may release l.mu
// meanwhile.
func (l *Log) admitStorableLocked(p logapi.Proposal) error {
	var late <-chan time.Time
	for {
		if err := l.admitLocked(p); err != nil {
			return err
		}
		var blocked error
		if l.stalled != nil && errors.Is(l.stalled, errTooFewReplicas) {
			blocked = l.stalled
		}
		if wait, err := l.env.Space.Admit(l.groupID, p, blocked); !wait {
			return err
		}
		l.mu.Unlock()
		ctx := contextOf(p)
		if ctx == nil && late == nil { // without a majority the wait could last for ever
			late = time.After(l.env.Timing.Leaderless())
		}
		err := l.env.Space.AwaitShare(ctx, late)
		l.mu.Lock()
		if err != nil {
			return err
		}
	}
}

// admitLocked waits until there is room for p. It returns an error if p is not accepted.
func (l *Log) admitLocked(p logapi.Proposal) error {
	if err := l.refusalLocked(); err != nil || l.unsentBytes < maxUnsentBytes {
		return err
	}
	l.mu.Unlock()
	ctx := contextOf(p)
	// A proposal without a context could wait for ever if there is no majority. Such proposals are small, so they may exceed the limit.
	if ctx == nil && l.groups.IsShared() {
		l.mu.Lock()
		return l.refusalLocked()
	}
	stop := func() bool { return true }
	if ctx != nil {
		stop = context.AfterFunc(ctx, func() {
			l.mu.Lock()
			defer l.mu.Unlock()
			l.room.Broadcast()
		})
	}
	defer stop()
	l.mu.Lock()
	for {
		if err := l.refusalLocked(); err != nil || l.unsentBytes < maxUnsentBytes {
			return err
		}
		if ctx != nil && ctx.Err() != nil {
			return ctx.Err()
		}
		if l.stalled != nil {
			return l.stalled
		}
		l.room.Wait()
	}
}

// Refusal returns why the log takes no proposal now, disk space aside. It is nil if the log takes them.
func (l *Log) Refusal() error {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.refusalLocked()
}

// refusalLocked returns why no proposal is accepted now, or nil.
func (l *Log) refusalLocked() error {
	switch failure := l.env.Disk.Failure(); {
	case failure != nil:
		return failure
	case l.closing:
		return bourse.ErrClosed
	case l.stream != 0 || l.groups.IsShared():
		return nil
	case l.epoch == 0 && l.cutOff:
		return fmt.Errorf("%w: %w", bourse.ErrNotLeader, bourse.ErrNoQuorum)
	case l.epoch == 0:
		return bourse.ErrNotLeader
	}
	return nil
}

// lastLocked returns the batch that takes the next command. An empty one is new, and not among the waiting ones yet.
func (l *Log) lastLocked() *batch {
	if n := len(l.waiting); n > 0 && !l.waiting[n-1].full() {
		return l.waiting[n-1]
	}
	return newBatch(0)
}

// contextOf returns the context that limits how long Propose may wait for room for p, or nil if p has none.
func contextOf(p logapi.Proposal) context.Context {
	if i, ok := p.(interface{ Patience() context.Context }); ok {
		return i.Patience()
	}
	return nil
}
