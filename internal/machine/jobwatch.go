package machine

import "github.com/boursemq/bourse/internal/model"

// watch collects the ids of the messages that end in a queue, while a caller of this broker waits for a job. It is not part of the state.
type watch struct {
	ended  []model.IDKey
	purged uint64 // Count.Purged when ended was last taken
}

// Watch makes q collect the ids for Ended, or stops that.
func (q *Queue) Watch(on bool) {
	if !on {
		q.watch = nil
	} else if q.watch == nil {
		q.watch = &watch{purged: q.Count.Purged}
	}
}

// Ended returns the ids of the messages that have died or left q since the last call, possibly with repetitions. If all is true, any other
// message may have left too, because a long purge does not visit its messages. q must be watched, and the result is valid until the next
// command.
func (q *Queue) Ended() (keys []model.IDKey, all bool) {
	w := q.watch
	keys = w.ended
	all = w.purged != q.Count.Purged
	w.ended = w.ended[:0]
	w.purged = q.Count.Purged
	return keys, all
}

// noteEnd tells the watch that e dies or leaves. It must be called before e is removed from the index by id.
func (q *Queue) noteEnd(e *Entry) {
	if q.watch == nil || q.status == nil {
		return
	}
	if t, ok := q.status.Find(q.number(*e)); ok {
		q.watch.ended = append(q.watch.ended, t.Key)
	}
}
