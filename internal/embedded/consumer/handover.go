package consumer

import (
	"context"
	"maps"
	"math"
	"slices"
	"sync"
	"time"

	"github.com/boursemq/bourse/internal/backend"
	"github.com/boursemq/bourse/internal/embedded/commandlog"
)

// A single process with a lease in a bucket starts jobs only while offsite.Ownership allows that. Until then deliveries stay in the buffer.

const (
	// defaultGrace is how long a handover waits for the deliveries of a consumer that has no grace of its own, as a shutdown does.
	defaultGrace = 10 * time.Second
	// graceMargin is the time that a Work gets after its grace, to cancel its handlers and close.
	graceMargin = 3 * time.Second
)

// mayStart reports whether the program may get a delivery now. No other broker can have the messages of a log in memory.
func (c *Consumer) mayStart() bool { return c.env.Ownership.MayStart() || c.log.InMemory() }

// startDurability returns the durability of a command after which a job starts. It is usual, unless a crash must leave a trace.
func (c *Consumer) startDurability(usual commandlog.Durability) commandlog.Durability {
	isElsewhere := c.id.OfAMQP() || c.leased() && backend.GraceOf(c.listener) <= 0 // Its jobs cannot take this machine with them.
	if c.env.TracesStarts && !isElsewhere {
		return commandlog.DurablyEvenIfFull
	}
	return usual
}

// bequeathLease is called when the server of a client stops. A process that shares the directory can ack its running jobs only if it takes
// the directory over, so the bucket must not go to another broker first.
func (c *Consumer) bequeathLease() {
	if c.env.Ownership == nil || backend.GraceOf(c.listener) <= 0 {
		return
	}
	c.state.Lock()
	defer c.state.Unlock()
	if c.set.byID[c.id] == c && c.set.hasUnackedLocked(c) {
		c.env.Ownership.Bequeath()
	}
}

func (s *Set) list() []*Consumer {
	s.state.Lock()
	defer s.state.Unlock()
	return slices.Collect(maps.Values(s.byID))
}

// WakeAll is called when jobs may start again.
func (s *Set) WakeAll() {
	s.state.Lock()
	defer s.state.Unlock()
	for _, c := range s.byID {
		c.wake()
	}
}

// HandOver ends the deliveries. It returns when those under way are settled or have had their grace, or when ctx ends.
func (s *Set) HandOver(ctx context.Context) {
	var all sync.WaitGroup
	for _, c := range s.list() {
		if c.outer == nil {
			all.Go(func() { c.handOver(ctx) })
		}
	}
	all.Wait()
}

func (c *Consumer) handOver(ctx context.Context) {
	grace, limit := backend.GraceOf(c.listener), defaultGrace
	if grace > 0 {
		limit = min(grace, math.MaxInt64/2) + graceMargin
	}
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	defer c.env.Clock.AfterFunc(limit, cancel)()
	c.state.Lock()
	c.notify(backend.HandOver)
	c.state.Unlock()
	if grace > 0 {
		_ = c.await(ctx, nil) // It ends by itself.
		return
	}
	paused := make(chan struct{})
	go func() { // ends with the answer of the log
		defer close(paused)
		c.Pause()
	}()
	if c.await(ctx, paused) == nil {
		_ = c.await(ctx, c.set.whenDrained(c))
	}
}
