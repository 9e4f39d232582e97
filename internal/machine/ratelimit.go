package machine

import "github.com/boursemq/bourse/internal/model"

// spend takes a delivery out of the bucket.
func (q *Queue) spend() {
	if q.Def.Rate.Deliveries != 0 {
		q.throttle.bucket = q.Def.Rate.Take(q.throttle.bucket, q.now)
	}
}

// refund puts a delivery back into the bucket, unless that is full.
func (q *Queue) refund() {
	if q.Def.Rate.Deliveries != 0 {
		q.throttle.bucket = q.Def.Rate.Refund(q.throttle.bucket, q.now)
	}
}

// rerate adapts the bucket after the rate has changed from had. It allows as many whole deliveries at once as before, up to the new
// Burst. If there was no rate, it is full.
func (q *Queue) rerate(had model.Rate) {
	now, t := q.Def.Rate, &q.throttle
	switch {
	case now == had:
	case now.Deliveries == 0 || had.Deliveries == 0:
		t.bucket = model.TokenBucket{}
	default:
		t.bucket = now.BucketWith(had.Tokens(t.bucket, q.now), q.now)
	}
}

// refills returns when the rate allows the next delivery, if that is all that a message waits for; 0 otherwise.
func (q *Queue) refills() model.Instant {
	if q.Def.Rate.Deliveries == 0 || q.throttle.paused || q.saturated() || !q.servable() || q.roster.next() == nil {
		return 0
	}
	return q.Def.Rate.OpensAt(q.throttle.bucket)
}

// RateLimitedUntil returns until when the rate allows no delivery; 0 if it allows one now.
func (q *Queue) RateLimitedUntil(now model.Instant) model.Instant {
	if q.Def.Rate.Deliveries == 0 {
		return 0
	}
	if at := q.Def.Rate.OpensAt(q.throttle.bucket); at > now {
		return at
	}
	return 0
}
