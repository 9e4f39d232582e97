package machine

import (
	"github.com/boursemq/bourse/internal/logapi"
	"github.com/boursemq/bourse/internal/model"
	"github.com/boursemq/bourse/internal/wire"
)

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

// throttle says whether a queue may deliver messages now.
type throttle struct {
	paused bool              // by Broker.Pause, until Broker.Resume
	bucket model.TokenBucket // of Settings.Rate
}

// appendTo encodes the throttle for a snapshot: whether the queue is paused and, if there is a rate, its bucket.
func (t throttle) appendTo(dst []byte, r model.Rate) []byte {
	dst = wire.AppendBool(dst, t.paused)
	if r.Deliveries == 0 {
		return dst
	}
	return wire.AppendUvarint(wire.AppendVarint(dst, int64(t.bucket.Full)), uint64(t.bucket.Fraction))
}

func (q *Queue) decodeThrottle(r *wire.Reader) {
	t := &q.throttle
	t.paused = r.Bool()
	if q.Def.Rate.Deliveries == 0 {
		return
	}
	t.bucket = model.TokenBucket{Full: model.Instant(r.Varint()), Fraction: model.DecodeUint32(r)}
	if int(t.bucket.Fraction) >= q.Def.Rate.Deliveries || t.bucket.Full == 0 && t.bucket.Fraction != 0 {
		r.Fail()
	}
}

// AppendPause appends a command that pauses a queue, or lets it deliver again.
func AppendPause(dst []byte, at model.Instant, queue model.QueueID, paused bool) []byte {
	dst = wire.AppendUvarint(model.AppendHeader(dst, model.CmdPause, at), uint64(queue))
	return wire.AppendBool(dst, paused)
}

// pause carries out a CmdPause. Consumers keep their unacked messages.
func (m *Machine) pause(r *wire.Reader, out []Effect) (logapi.Answer, []Effect) {
	id, paused := model.QueueID(r.Uvarint()), r.Bool()
	mustDecode(model.CmdPause, r.Done())
	q := m.queue(id)
	if q == nil {
		return logapi.Answer{Code: AnswerGone}, out
	}
	q.throttle.paused = paused
	return logapi.Answer{Code: AnswerOK}, m.advance(q, out)
}

// Paused reports whether Broker.Pause has stopped the deliveries of q.
func (q *Queue) Paused() bool { return q.throttle.paused }

// saturated reports whether q has as many unacked messages as Settings.Concurrency allows.
func (q *Queue) saturated() bool {
	return q.Def.Concurrency != 0 && q.ledger.Len() >= q.Def.Concurrency
}

// freeGroup stops counting e, whose backoff begins, against its message group if the queue has BackoffFreesGroup. The extra records the
// decision, so that an update of the setting need not visit the messages that are in a backoff.
func (q *Queue) freeGroup(e *Entry) {
	x := q.extraOf(e)
	x.freed = q.Def.BackoffFreesGroup && e.Counted
	if x.freed {
		q.uncount(e)
	}
	q.setExtra(x)
}

// backoffHoldsGroup reports whether e, which is delayed, counts against its message group if it has one.
func (q *Queue) backoffHoldsGroup(e *Entry) bool {
	return e.Deliveries > 0 && !q.extraOf(e).freed && !q.isSuspended(e)
}
