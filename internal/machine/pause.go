package machine

import (
	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/wire"
)

// throttle says whether a queue may deliver messages now.
type throttle struct {
	paused bool   // by Broker.Pause, until Broker.Resume
	bucket bucket // of Settings.Rate
}

// heldBack reports whether q delivers nothing now, to any consumer: it is paused, or at its rate limit or its Concurrency.
func (q *Queue) heldBack() bool { return q.throttle.paused || q.saturated() || q.HeldUntil(q.now) != 0 }

// appendTo encodes the throttle for a snapshot: whether the queue is paused and, if there is a rate, its bucket.
func (t throttle) appendTo(dst []byte, r Rate) []byte {
	dst = wire.AppendBool(dst, t.paused)
	if r.Deliveries == 0 {
		return dst
	}
	return wire.AppendUvarint(wire.AppendVarint(dst, int64(t.bucket.full)), uint64(t.bucket.fraction))
}

func (q *Queue) decodeThrottle(r *wire.Reader) {
	t := &q.throttle
	t.paused = r.Bool()
	if q.Def.Rate.Deliveries == 0 {
		return
	}
	t.bucket = bucket{Instant(r.Varint()), decodeUint32(r)}
	if int(t.bucket.fraction) >= q.Def.Rate.Deliveries || t.bucket.full == 0 && t.bucket.fraction != 0 {
		r.Fail()
	}
}

// AppendPause appends a command that pauses a queue, or lets it deliver again.
func AppendPause(dst []byte, at Instant, queue QueueID, paused bool) []byte {
	dst = wire.AppendUvarint(AppendHeader(dst, CmdPause, at), uint64(queue))
	return wire.AppendBool(dst, paused)
}

// pause carries out a CmdPause. Consumers keep the messages that they hold.
func (m *Machine) pause(r *wire.Reader, out []Effect) (engine.Answer, []Effect) {
	id, paused := QueueID(r.Uvarint()), r.Bool()
	mustDecode(CmdPause, r.Done())
	q := m.at(id)
	if q == nil {
		return engine.Answer{Code: AnswerGone}, out
	}
	q.throttle.paused = paused
	return engine.Answer{Code: AnswerOK}, m.touch(q, out)
}

// Paused reports whether Broker.Pause has stopped the deliveries of q.
func (q *Queue) Paused() bool { return q.throttle.paused }
