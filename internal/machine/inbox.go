package machine

import "github.com/boursemq/bourse/internal/model"

// addToInbox adds an id to the inbox. An id that is already there keeps its time, so its window counts from the first Done.
func (q *Queue) addToInbox(key model.IDKey) {
	q.Count.Done++
	memory := q.inboxMemory()
	if memory.Window == 0 || q.retained != nil && !q.retained.inbox.records(q.now) {
		return
	}
	if old, ok := q.inbox.find(key); ok {
		if old.until > q.now {
			return
		}
		q.inbox.remove(old.seq)
	}
	id := idEntry{key: key, seq: q.Count.Done, until: q.now + model.Instant(memory.Window)}
	q.Count.Forgotten += q.inbox.add(id, memory.MaxIDs)
}

// IsDone reports whether the inbox of q remembers a message id at the time now.
func (q *Queue) IsDone(id string, now model.Instant) bool {
	found, ok := q.inbox.find(model.KeyOf([]byte(id)))
	return ok && found.until > now && q.Def.Inbox.Window != 0
}
