package storage

import "context"

// Impatient is a Payload with a context that limits how long Append blocks. Append can block until the next segment is allocated, which
// takes arbitrarily long on an unresponsive disk.
type Impatient interface {
	Payload
	// Patience returns the context, or nil for no limit. It is called once per wait, on the appending goroutine. The log holds no lock
	// while it calls Patience or uses the context.
	Patience() context.Context
}

// waitLocked waits until there may be room for p. It returns an error if the record can no longer be appended, and releases the lock while
// it waits.
func (a *appender) waitLocked(p Payload, adds bool) error {
	var err error
	if i, ok := p.(Impatient); ok {
		err = a.state.awaitRoomOrContextLocked(i)
	} else {
		a.state.awaitRoomLocked()
	}
	if rejected := a.admitLocked(adds); rejected != nil {
		return rejected
	}
	return err
}

// awaitRoomOrContextLocked is like awaitRoomLocked, but also returns when the context of p ends. The context is user code, so it is used
// only without the lock.
func (s *logState) awaitRoomOrContextLocked(p Impatient) error {
	seen := s.broadcasts
	s.Unlock()
	defer s.Lock()
	ctx := p.Patience()
	if ctx == nil {
		ctx = context.Background()
	}
	if err := ctx.Err(); err != nil {
		return err
	}
	stop := context.AfterFunc(ctx, func() {
		s.Lock()
		defer s.Unlock()
		s.wakeAppendersLocked()
	})
	defer stop()
	s.Lock()
	if s.broadcasts == seen {
		s.room.Wait()
	}
	s.Unlock()
	return ctx.Err()
}
