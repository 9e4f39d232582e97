package machine

import "github.com/boursemq/bourse/internal/model"

// What single jobs have, and the limits of a queue's work, in the naive model of reference_machine_test.go.

type plainJob struct {
	retries  int
	backoff  *model.Backoff
	progress string
	freed    bool // while it rests it does not count against its group
}

func (q *plainQueue) saturated() bool {
	return q.def.Concurrency > 0 && q.in(plainDelivered) >= q.def.Concurrency
}

// rateOf returns a queue whose Rate is that of a group. Its credit is never forgotten.
func (q *plainQueue) rateOf(group string) *plainQueue {
	if own := q.controls[group].credit; own != nil {
		own.now = q.now
		return own
	}
	if group == "" || q.def.GroupRate.Deliveries == 0 {
		return &unlimited
	}
	if q.groupCredit == nil {
		q.groupCredit = map[string]*plainQueue{}
	}
	if q.groupCredit[group] == nil {
		q.groupCredit[group] = &plainQueue{def: model.Settings{Rate: q.def.GroupRate}}
		q.groupCredit[group].credit.number.SetInt64(int64(q.def.GroupRate.Burst))
	}
	q.groupCredit[group].now = q.now
	return q.groupCredit[group]
}

var unlimited plainQueue

func (q *plainQueue) promote(m *plainMessage) {
	if m.state == plainDelayed {
		q.ready(m)
		if life, mortal := q.life(m); m.since > q.now || mortal && life == 0 && m.deliveries == 0 && m.since > m.arrived {
			m.since = q.now
		}
	}
}

// debounce makes m due when msg is.
func (q *plainQueue) debounce(m *plainMessage, msg model.Message) {
	at := model.Instant(msg.DeliverAt.UnixNano())
	if msg.DeliverAt.IsZero() || at <= q.now {
		q.promote(m)
		return
	}
	m.state = plainDelayed
	m.at = at
	m.since = at
	m.timed = msg.Delay == 0
	q.endGroups()
}

func (w *walker) saveProgress() {
	l, at := w.unacked(), w.at()
	progress := model.Progress{Done: int64(w.rng.IntN(300)), Checkpoint: make([]byte, w.rng.IntN(3))}.Encode()
	res := w.propose(at, SaveProgress{l.Queue, l.Consumer, l.Tag, l.Slot, progress}.AppendTo(nil, at))
	code := AnswerGone
	if q := w.p.queue(l.Queue); q != nil {
		code = AnswerStale
		if m := q.unacked(l.Consumer, l.Tag); m != nil && m.slot == l.Slot {
			code = AnswerOK
			m.progress = progress
			w.count.saved++
		}
		q.settled(&w.want)
	}
	w.agree(res.Answer.Code, code)
}
