package machine

import (
	"slices"

	"github.com/boursemq/bourse/internal/logapi"
	"github.com/boursemq/bourse/internal/machine/dedup"
	"github.com/boursemq/bourse/internal/model"
)

// Goal: deduplication by the rules, for reference_machine_test.go. Method: a list of ids, searched from end to end; whether
// a message is done is looked up each time.

// plainID is the id of a message that a queue remembers.
type plainID struct {
	id    string
	key   model.IDKey // in the inbox, instead of id
	seq   uint64
	until model.Instant // 0: until its message is done
}

// remembers reports whether an id is known.
func (q *plainQueue) remembers(id string) bool {
	q.forget()
	return slices.ContainsFunc(q.known, func(k plainID) bool { return k.id == id && !q.started(k) })
}

// started reports whether UntilStarted has freed an id.
func (q *plainQueue) started(k plainID) bool {
	m := q.numbered(k.seq)
	return q.def.Dedup.UntilStarted && (m == nil || m.state != plainReady && m.state != plainDelayed || m.failures > 0 || m.progress != "")
}

// repeats reports whether msg is a duplicate, and takes its body where the duplicate replaces the original.
func (q *plainQueue) repeats(ref logapi.Ref, size uint32, msg model.Message, r *report) (again, replaced bool) {
	q.forget()
	for _, k := range q.known {
		if k.id != msg.ID {
			continue
		}
		m := q.numbered(k.seq)
		waits := m != nil && (m.state == plainReady || m.state == plainDelayed)
		if q.started(k) {
			return false, false
		}
		q.count.Duplicates++
		if !waits {
			return true, false
		}
		switch q.def.Dedup.OnDuplicate {
		case model.ReplaceWaiting, model.DebounceWaiting:
			r.freed = append(r.freed, m.ref)
			m.ref = ref
			m.part = q.part
			m.size = size
			if m.overhead > size {
				m.overhead = 0
			}
			m.retries = msg.MaxRetries
			m.backoff = msg.Retry
			m.progress = ""
			if q.def.Dedup.OnDuplicate == model.DebounceWaiting && m.deliveries == 0 {
				q.debounce(m, msg)
			}
			return true, true
		case model.BumpWaiting:
			m.level = max(m.level, q.levelOf(msg.Priority))
		}
		return true, false
	}
	return false, false
}

// forget drops the ids whose time is over, or whose messages are done.
func (q *plainQueue) forget() {
	q.known = slices.DeleteFunc(q.known, func(k plainID) bool {
		if !q.def.Dedup.UntilDone && !q.def.Dedup.UntilStarted {
			return k.until <= q.now
		}
		m := q.numbered(k.seq)
		return m == nil || m.state == plainDying
	})
}

// remember keeps the id of the message that came last.
func (q *plainQueue) remember(id string) {
	q.forget()
	q.known = slices.DeleteFunc(q.known, func(k plainID) bool { return k.id == id })
	if len(q.known) == q.def.Dedup.MaxIDs {
		q.known = q.known[1:]
		q.count.Forgotten++
	}
	k := plainID{id: id, seq: q.nextSeq - 1}
	if q.def.Dedup.Window > 0 {
		k.until = q.now + model.Instant(q.def.Dedup.Window)
	}
	q.known = append(q.known, k)
}

// duplicates is how many there were in all queues.
func (p *plainMachine) duplicates() (n uint64) {
	for _, q := range p.queues {
		n += q.count.Duplicates
	}
	return n
}

// record keeps the key of a message that is done, unless it is there.
func (q *plainQueue) record(key model.IDKey) {
	q.count.Done++
	q.leaveInbox()
	if q.def.Inbox.Window == 0 || slices.ContainsFunc(q.done, func(k plainID) bool { return k.key == key }) {
		return
	}
	if len(q.done) == q.def.Inbox.MaxIDs {
		q.done = q.done[1:]
		q.count.Forgotten++
	}
	q.done = append(q.done, plainID{key: key, seq: q.count.Done, until: q.now + model.Instant(q.def.Inbox.Window)})
}

// redefineIDs makes what is remembered follow an update. What had expired is gone.
func (q *plainQueue) redefineIDs(was model.Dedup) {
	def := &q.def
	if (was.Window > 0) != (def.Dedup.Window > 0) || was.UntilDone != def.Dedup.UntilDone || was.UntilStarted != def.Dedup.UntilStarted {
		q.known = nil
	}
	for i := range q.known {
		q.known[i].until += model.Instant(def.Dedup.Window - was.Window)
	}
	q.forget()
	for len(q.known) > def.Dedup.MaxIDs {
		q.known = q.known[1:]
		q.count.Forgotten++
	}
}

// redefineInbox gives what is in the inbox the window that the queue has now. What had expired is gone.
func (q *plainQueue) redefineInbox(was model.InboxMemory) {
	q.done = slices.DeleteFunc(q.done, func(k plainID) bool { return k.until <= q.now || q.def.Inbox.Window == 0 })
	for i := range q.done {
		q.done[i].until += model.Instant(q.def.Inbox.Window - was.Window)
	}
	q.leaveInbox()
	for len(q.done) > q.def.Inbox.MaxIDs {
		q.done = q.done[1:]
		q.count.Forgotten++
	}
}

func (q *plainQueue) leaveInbox() {
	q.done = slices.DeleteFunc(q.done, func(k plainID) bool { return k.until <= q.now })
}

// known compares what is remembered and has not expired.
func (w *walker) known(q *Queue, p *plainQueue) {
	w.t.Helper()
	p.now = w.p.now
	p.forget()
	p.leaveInbox()
	for _, of := range []struct {
		what string
		ids  *dedup.Index
		want []plainID
	}{{"duplicates", &q.ids, p.known}, {"its inbox", &q.inbox, p.done}} {
		var got, want []plainID
		if of.ids.Len() > 0 {
			of.ids.All(func(id dedup.ID) bool {
				if id.Until == 0 || id.Until > w.m.Now {
					got = append(got, plainID{key: id.Key, seq: id.Number, until: id.Until})
				}
				return true
			})
		}
		for _, k := range of.want {
			if k.id != "" {
				k.key = model.KeyOf([]byte(k.id))
			}
			want = append(want, plainID{key: k.key, seq: k.seq, until: k.until})
			if id, ok := of.ids.Find(k.key); !ok || id.Number != k.seq {
				w.t.Fatalf("queue %q does not remember %+v of %s", p.def.Name, k, of.what)
			}
		}
		if !slices.Equal(got, want) {
			w.t.Fatalf("queue %q remembers %+v of %s, want %+v", p.def.Name, got, of.what, want)
		}
	}
}

// knowing is one of the queues that remember an id, if there is any.
func (w *walker) knowing() *plainQueue {
	var all []*plainQueue
	for _, q := range w.p.queues {
		q.forget()
		if len(q.known) > 0 {
			all = append(all, q)
		}
	}
	if len(all) == 0 {
		return nil
	}
	return all[w.rng.IntN(len(all))]
}
