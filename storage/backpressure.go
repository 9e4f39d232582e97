package storage

import (
	"context"
	"sync"
)

// Impatient is a Payload with a context that limits how long Append blocks. Append can block until the next segment is allocated, which
// takes arbitrarily long on an unresponsive disk.
type Impatient interface {
	Payload
	// Patience returns the context, or nil for no limit. It is called once per wait, on the appending goroutine. The log holds no lock
	// while it calls Patience or uses the context.
	Patience() context.Context
}

// room is the condition variable on which appenders wait. It counts the broadcasts, so that a goroutine that released
// the lock can tell whether it has missed one.
type room struct {
	sync.Cond
	told uint64
}

// Broadcast wakes all appenders that wait. The caller holds the lock.
func (r *room) Broadcast() {
	r.told++
	r.Cond.Broadcast()
}

// waitLocked waits until there may be room for p, and returns an error if the record may not be appended any more. It
// releases the lock while it waits.
func (l *Log) waitLocked(p Payload, adds bool) error {
	var err error
	if i, ok := p.(Impatient); ok {
		err = l.waitWithLocked(i)
	} else {
		l.room.Wait()
	}
	if refused := l.admitLocked(adds); refused != nil {
		return refused
	}
	return err
}

// waitWithLocked waits until there may be room or the context of p has ended.
func (l *Log) waitWithLocked(p Impatient) error {
	told := l.room.told
	l.mu.Unlock()
	defer l.mu.Lock()
	ctx := p.Patience()
	if ctx == nil {
		ctx = context.Background()
	}
	if err := ctx.Err(); err != nil {
		return err
	}
	stop := context.AfterFunc(ctx, func() {
		l.mu.Lock()
		defer l.mu.Unlock()
		l.room.Broadcast()
	})
	defer stop()
	l.mu.Lock()
	if l.room.told == told {
		l.room.Wait()
	}
	l.mu.Unlock()
	return ctx.Err()
}
