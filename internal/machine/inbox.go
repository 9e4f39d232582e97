package machine

import "github.com/boursemq/bourse/internal/model"

// addToInbox adds an id to the inbox. An id that is already there keeps its time, so its window counts from the first Done.
func (q *Queue) addToInbox(key model.IDKey) {
	q.Count.Done++
	memory := q.inboxMemory()
	if memory.Window == 0 || q.retained != nil && !q.retained.inbox.records(q.now) {
		return
	}
	q.Count.Forgotten += q.inbox.AddOnce(key, q.Count.Done, q.now, memory)
}

// IsDone reports whether the inbox of q remembers a message id at the time now.
func (q *Queue) IsDone(id string, now model.Instant) bool {
	found, ok := q.inbox.Find(model.KeyOf([]byte(id)))
	return ok && found.Until > now && q.Def.Inbox.Window != 0
}
