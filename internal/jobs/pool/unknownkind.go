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
	// A released message returns to its old position, ahead of newer ones. With a bounded backoff alone, enough such messages would keep a
	// consumer busy and starve the others. So after freeUnknownRounds they return one at a time, with the interval of unknownSpacing.
	freeUnknownRounds = 3
	minUnknownSpacing = 10 * time.Millisecond
	maxUnknownSpacing = time.Second
)

// PutBack releases a delivery that this process cannot run: it has no handler for the kind, or still runs the job. round counts the
// deliveries that did not fail, from 1, and note is that of the release. Errors are ignored: the delivery has ended, or ends at its ack
// deadline at the latest.
func (u *Unacked) PutBack(ctx context.Context, clock *clock.Keeper, round int, note string) {
	if u.sub != nil && u.sub.handOver(ctx, u, note) {
		return
	}
	half := min(firstUnknownDelay<<min(round-1, 16), maxUnknownDelay) / 2
	// Without jitter all would return together, while the process that knows their kind has room for few.
	delay := half + half>>8*time.Duration(crc32.ChecksumIEEE([]byte(u.id))>>(round%24)&0xff)
	release := backend.Settlement{Verdict: model.SettleRelease, Pause: delay, Note: note}
	if round > freeUnknownRounds {
		release.Spacing = u.unknownSpacing(clock.Now())
	}
	_ = u.Send(context.Background(), &release)
}

// unknownSpacing returns the interval at which messages like this one may return, so that they occupy a third of the prefetch. It goes by
// the time that this delivery has taken.
func (u *Unacked) unknownSpacing(now model.Instant) time.Duration {
	def := u.Consumer.Settings()
	whole := def.AckDeadline
	if u.sub != nil && !u.Ticket.Overlay {
		whole = u.sub.extender.extension()
	}
	took := time.Duration(now-u.Deadline()) + whole
	spacing := min(max(3*took/time.Duration(max(u.Consumer.Info().Prefetch, 1)), minUnknownSpacing), maxUnknownSpacing)
	return max(spacing, rateSpacing(u.Consumer, &def))
}

// rateSpacing returns the interval between deliveries to each consumer at which all consumers together use a sixth of Queue.Rate. It
// returns 0 without a Rate. Delayed releases keep to that interval, and so do hand-overs.
func rateSpacing(c backend.Consumer, def *model.QueueDef) time.Duration {
	r := def.Rate
	if r.Deliveries == 0 {
		return 0
	}
	consumers, _ := c.Peers()
	shares := time.Duration(6 * max(consumers, 1))
	return min(r.Per/time.Duration(r.Deliveries), model.MaxDelay/shares) * shares
}

// A subscription is suspended for handOverTime, at most once in each handOverPeriod. The periods are aligned on all nodes, so a message can
// pass several consumers that do not know its kind before the first of them resumes.
const (
	handOverTime   = 200 * time.Millisecond
	handOverPeriod = model.Instant(time.Second)
)

// handOver releases u while this consumer is suspended, if another consumer has room, and reports whether it has. With a backoff alone the
// queue might choose this consumer every time, for its priority or because it has fewer unacked deliveries.
func (sub *subscription) handOver(ctx context.Context, u *Unacked, note string) bool {
	def := sub.Consumer.Settings()
	period := int64(sub.w.Clock.Now() / max(handOverPeriod, model.Instant(rateSpacing(sub.Consumer, &def))))
	if sub.handedOverIn.Load() == period || sub.stopped.Load() || !sub.othersHaveRoom() {
		return false
	}
	released := make(chan struct{})
	if sub.suspend(func() {
		sub.handedOverIn.Store(period)
		_ = u.Settle(model.SettleRelease, 0, note) // as in PutBack
		close(released)
		sub.w.sleep(handOverTime)
	}) == nil {
		return false
	}
	_, done := chans.Await(ctx, released)
	return done
}
