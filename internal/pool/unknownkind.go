package pool

import (
	"context"
	"hash/crc32"
	"time"

	"github.com/boursemq/bourse/internal/backend"
	"github.com/boursemq/bourse/internal/chans"
	"github.com/boursemq/bourse/internal/clock"
	"github.com/boursemq/bourse/internal/machine"
)

// The pauses of messages of an unknown kind.
const (
	firstUnknownDelay = 100 * time.Millisecond
	maxUnknownDelay   = 30 * time.Second
	// A message returns to its old place, ahead of newer ones. So with a fixed pause enough of them would keep a consumer busy, and starve
	// the others. After freeUnknownRounds they come back one in each unknownSpacing.
	freeUnknownRounds = 3
	minUnknownSpacing = 10 * time.Millisecond
	maxUnknownSpacing = time.Second
)

// ReleaseUnknownKind releases a delivery of an unknown kind. round counts its deliveries that did not fail, from 1. After an error it is over
// already, or Work releases it for ErrUnknownKind.
func (l *Lease) ReleaseUnknownKind(ctx context.Context, clock *clock.Keeper, round int) {
	if l.lane != nil && l.lane.handOver(ctx, l) {
		return
	}
	half := min(firstUnknownDelay<<min(round-1, 16), maxUnknownDelay) / 2
	// The pauses differ, or all would come back together while the process that knows them has room for few.
	delay := half + half>>8*time.Duration(crc32.ChecksumIEEE([]byte(l.id))>>(round%24)&0xff)
	release := backend.Settlement{Verdict: machine.VerdictRelease, Pause: delay}
	if round > freeUnknownRounds {
		release.Spacing = l.unknownSpacing(clock.Now())
	}
	_ = l.Send(context.Background(), &release)
}

// unknownSpacing is long enough that messages like this one fill a third of the prefetch, by the time that it has taken since it was sent.
func (l *Lease) unknownSpacing(now machine.Instant) time.Duration {
	def := l.Consumer.Settings()
	took := time.Duration(now-l.Deadline()) + def.AckDeadline
	spacing := min(max(3*took/time.Duration(max(l.Consumer.Info().Prefetch, 1)), minUnknownSpacing), maxUnknownSpacing)
	return max(spacing, rateSpacing(l.Consumer, &def))
}

// rateSpacing is the time between two deliveries to each consumer with which all together take a sixth of Queue.Rate; 0 without one.
// Pauses and hand-overs each keep to it.
func rateSpacing(c backend.Consumer, def *machine.QueueDef) time.Duration {
	r := def.Rate
	if r.Deliveries == 0 {
		return 0
	}
	consumers, _ := c.Peers()
	shares := time.Duration(6 * max(consumers, 1))
	return min(r.Per/time.Duration(r.Deliveries), machine.MaxDelay/shares) * shares
}

// A Work stands aside for handOverTime, at most once in each handOverPeriod. The periods are the same for all nodes. So a message can
// pass several consumers that do not know it, before the first is back.
const (
	handOverTime   = 200 * time.Millisecond
	handOverPeriod = machine.Instant(time.Second)
)

// handOver releases d while this consumer gets nothing, if another one has room. With a pause alone the queue might choose this one each
// time, for its priority or because it holds fewer messages. It reports whether d was released.
func (l *lane) handOver(ctx context.Context, d *Lease) bool {
	def := l.Consumer.Settings()
	period := int64(l.w.Clock.Now() / max(handOverPeriod, machine.Instant(rateSpacing(l.Consumer, &def))))
	if l.stoodAside.Load() == period || l.stopped.Load() || !l.othersHaveRoom() {
		return false
	}
	released := make(chan struct{})
	if l.standAside(func() {
		l.stoodAside.Store(period)
		_ = d.Settle(machine.VerdictRelease, 0, "") // as in putBack
		close(released)
		l.w.sleep(handOverTime)
	}) == nil {
		return false
	}
	_, done := chans.Await(ctx, released)
	return done
}
