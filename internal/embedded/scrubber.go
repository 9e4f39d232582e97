package embedded

import (
	"context"
	"errors"
	"time"

	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/chans"
	"github.com/boursemq/bourse/internal/model"
)

// A scrub may rewrite most of the backlog. So the erasures of scrubDelay share one, and a scrub is followed by a pause of scrubPauseFactor
// times its duration.
const (
	scrubDelay       = time.Minute
	scrubPauseFactor = 10
	maxScrubPause    = time.Hour
)

// scrubber removes the bytes of erased jobs from the files of this node.
//
// A job leaves commands that nothing refers to any more, such as its earlier progress, or its publish in the Raft group in which it died.
// So a scrub removes all freed commands of all replicas. The first machine has the time of the last erasure, and the engine remembers for
// which erasure it has last scrubbed. A node therefore catches up on a scrub after a restart or a snapshot too.
type scrubber struct {
	broker  *Broker
	ctx     context.Context
	cancel  context.CancelFunc
	stopped chan struct{}
	turn    chan struct{} // capacity 1; holds a token during a scrub
}

func startScrubber(b *Broker) *scrubber {
	s := &scrubber{broker: b, stopped: make(chan struct{}), turn: make(chan struct{}, 1)}
	s.ctx, s.cancel = context.WithCancel(b.Running)
	go s.run() // stop ends it and waits
	return s
}

// stop also ends a scrub that Compact has begun, and waits for it.
func (s *scrubber) stop() {
	s.cancel()
	<-s.stopped
	s.turn <- struct{}{}
}

func (s *scrubber) run() {
	defer close(s.stopped)
	b := s.broker
	var notBefore model.Instant
	for failing := false; ; {
		if _, erased := chans.Await(s.ctx, b.Erasures.Changed); !erased {
			return
		}
		now := b.Now()
		due := min(b.Erasures.Last(), now) + model.Instant(scrubDelay)
		if !sleep(s.ctx, b.Clock, time.Duration(max(due, notBefore)-now)) {
			return
		}
		began := b.Now()
		err := s.scrub(s.ctx)
		if s.ctx.Err() != nil {
			return
		}
		now = b.Now()
		notBefore = now + min(max(scrubPauseFactor*(now-began), model.Instant(scrubDelay)), model.Instant(maxScrubPause))
		if err != nil {
			chans.Notify(b.Erasures.Changed)
		}
		if err != nil && !failing {
			b.Log.Warn("erased jobs cannot be removed from the directory yet; that is tried again later", "err", err)
		}
		failing = err != nil
	}
}

// scrub returns when the files have nothing that was erased before the call.
func (s *scrubber) scrub(ctx context.Context) error {
	erasure := s.broker.Erasures.Last()
	if erasure == 0 {
		return nil
	}
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	defer context.AfterFunc(s.ctx, cancel)()
	select {
	case s.turn <- struct{}{}:
	case <-ctx.Done():
		return ctx.Err()
	}
	defer func() { <-s.turn }()
	return s.broker.Replicas.Directory.Scrub(ctx, uint64(s.broker.Erasures.Last()), func() error { return s.awaitFrees(ctx) })
}

// awaitFrees returns when the replicas of this node have applied the erasures, and have freed their commands.
func (s *scrubber) awaitFrees(ctx context.Context) error {
	b := s.broker
	for _, r := range b.Replicas.All() {
		if r.State.IsProxy() {
			continue
		}
		if !b.Mode.Alone() {
			if err := r.Log.CatchUp(ctx); err != nil && !errors.Is(err, engine.ErrClosed) { // its queue may have been deleted
				return err
			}
		}
		r.LongCommands.FinishFrees(ctx)
	}
	return ctx.Err()
}
