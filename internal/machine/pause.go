package machine

import (
	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/model"
	"github.com/boursemq/bourse/internal/wire"
)

// throttle says whether a queue may deliver messages now.
type throttle struct {
	paused bool              // by Broker.Pause, until Broker.Resume
	bucket model.TokenBucket // of Settings.Rate
}

// deliveryBlocked reports whether q cannot deliver to any consumer now: it is paused, or has reached its Rate or its Concurrency.
func (q *Queue) deliveryBlocked() bool {
	return q.throttle.paused || q.saturated() || q.RateLimitedUntil(q.now) != 0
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
func (m *Machine) pause(r *wire.Reader, out []Effect) (engine.Answer, []Effect) {
	id, paused := model.QueueID(r.Uvarint()), r.Bool()
	mustDecode(model.CmdPause, r.Done())
	q := m.queue(id)
	if q == nil {
		return engine.Answer{Code: AnswerGone}, out
	}
	q.throttle.paused = paused
	return engine.Answer{Code: AnswerOK}, m.advance(q, out)
}

// Paused reports whether Broker.Pause has stopped the deliveries of q.
func (q *Queue) Paused() bool { return q.throttle.paused }
