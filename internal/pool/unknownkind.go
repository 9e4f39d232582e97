package pool

import (
	"context"
	"hash/crc32"
	"time"

	"github.com/boursemq/bourse/internal/backend"
	"github.com/boursemq/bourse/internal/chans"
	"github.com/boursemq/bourse/internal/clock"
	"github.com/boursemq/bourse/internal/model"
)

// The backoff for messages of an unknown kind.
const (
	firstUnknownDelay = 100 * time.Millisecond
	maxUnknownDelay   = 30 * time.Second
	// A released message returns to its old position, ahead of newer ones. With a bounded backoff alone, enough of them would keep a
	// consumer busy and starve the other messages. So after freeUnknownRounds they return one per unknownSpacing.
	freeUnknownRounds = 3
	minUnknownSpacing = 10 * time.Millisecond
	maxUnknownSpacing = time.Second
)

// ReleaseUnknownKind releases a delivery for which this process has no handler. round counts its deliveries that did not fail, from 1.
// Errors are ignored: either the delivery has ended, or the Work releases it when the handler returns ErrUnknownKind.
func (l *Lease) ReleaseUnknownKind(ctx context.Context, clock *clock.Keeper, round int) {
	if l.lane != nil && l.lane.handOver(ctx, l) {
		return
	}
	half := min(firstUnknownDelay<<min(round-1, 16), maxUnknownDelay) / 2
	// Without jitter all would return together, while the process that knows their kind has room for few.
	delay := half + half>>8*time.Duration(crc32.ChecksumIEEE([]byte(l.id))>>(round%24)&0xff)
	release := backend.Settlement{Verdict: model.SettleRelease, Pause: delay}
	if round > freeUnknownRounds {
		release.Spacing = l.unknownSpacing(clock.Now())
	}
	_ = l.Send(context.Background(), &release)
}

// unknownSpacing returns the spacing at which messages that take as long as this one has taken fill a third of the prefetch.
func (l *Lease) unknownSpacing(now model.Instant) time.Duration {
	def := l.Consumer.Settings()
	took := time.Duration(now-l.Deadline()) + def.AckDeadline
	spacing := min(max(3*took/time.Duration(max(l.Consumer.Info().Prefetch, 1)), minUnknownSpacing), maxUnknownSpacing)
	return max(spacing, rateSpacing(l.Consumer, &def))
}

// rateSpacing returns the interval between deliveries to each consumer at which all consumers together use a sixth of Queue.Rate, or 0
// without a Rate. Delayed releases and hand-overs each keep to it.
func rateSpacing(c backend.Consumer, def *model.QueueDef) time.Duration {
	r := def.Rate
	if r.Deliveries == 0 {
		return 0
	}
	consumers, _ := c.Peers()
	shares := time.Duration(6 * max(consumers, 1))
	return min(r.Per/time.Duration(r.Deliveries), model.MaxDelay/shares) * shares
}

// A Work stands aside for handOverTime, at most once per handOverPeriod. The periods are aligned on all nodes, so a message can pass
// several consumers that do not know its kind before the first one resumes.
const (
	handOverTime   = 200 * time.Millisecond
	handOverPeriod = model.Instant(time.Second)
)

// handOver releases d while this consumer stands aside, if another one has room, and reports whether it did. With a backoff alone the queue
// might choose this consumer every time, for its priority or because it has fewer unacked deliveries.
func (l *lane) handOver(ctx context.Context, d *Lease) bool {
	def := l.Consumer.Settings()
	period := int64(l.w.Clock.Now() / max(handOverPeriod, model.Instant(rateSpacing(l.Consumer, &def))))
	if l.stoodAside.Load() == period || l.stopped.Load() || !l.othersHaveRoom() {
		return false
	}
	released := make(chan struct{})
	if l.standAside(func() {
		l.stoodAside.Store(period)
		_ = d.Settle(model.SettleRelease, 0, "") // as in ReleaseUnknownKind
		close(released)
		l.w.sleep(handOverTime)
	}) == nil {
		return false
	}
	_, done := chans.Await(ctx, released)
	return done
}
