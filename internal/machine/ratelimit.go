package machine

import "github.com/boursemq/bourse/internal/model"

// takeToken takes the token for one delivery out of the bucket.
func (q *Queue) takeToken() {
	if q.Def.Rate.Deliveries != 0 {
		q.throttle.bucket = q.Def.Rate.Take(q.throttle.bucket, q.now)
	}
}

// refundToken returns the token of one delivery to the bucket, unless that is full.
func (q *Queue) refundToken() {
	if q.Def.Rate.Deliveries != 0 {
		q.throttle.bucket = q.Def.Rate.Refund(q.throttle.bucket, q.now)
	}
}

// updateRate adapts the bucket after the rate has changed from had. The bucket keeps its whole tokens, up to the new Burst. If there was no
// rate, it is full.
func (q *Queue) updateRate(had model.Rate) {
	now, t := q.Def.Rate, &q.throttle
	switch {
	case now == had:
	case now.Deliveries == 0 || had.Deliveries == 0:
		t.bucket = model.TokenBucket{}
	default:
		t.bucket = now.BucketWith(had.Tokens(t.bucket, q.now), q.now)
	}
}

// nextTokenAt returns when the rate allows the next delivery, if a message is waiting for nothing else. Otherwise it returns 0.
func (q *Queue) nextTokenAt() model.Instant {
	if q.Def.Rate.Deliveries == 0 || q.throttle.paused || q.saturated() || !q.servable() || q.nextConsumer() == nil {
		return 0
	}
	return q.Def.Rate.OpensAt(q.throttle.bucket)
}

// RateLimitedUntil returns when the rate allows the next delivery, or 0 if it allows one now.
func (q *Queue) RateLimitedUntil(now model.Instant) model.Instant {
	if q.Def.Rate.Deliveries == 0 {
		return 0
	}
	if at := q.Def.Rate.OpensAt(q.throttle.bucket); at > now {
		return at
	}
	return 0
}
