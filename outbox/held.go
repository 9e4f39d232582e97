package outbox

import (
	"sync"
	"time"

	"github.com/boursemq/bourse/internal/chans"
)

// A refused row is held: it gets the number of a hold, and the query for new rows no longer sees it. A hold is a set of rows that probably
// wait for the same thing, and has one backoff. So the cost of retries depends on the number of holds, and not on the number of rows.
//
// A route has two holds: one for its rows with a group, which are retried round-robin by lane, and one for those without, which are retried
// oldest first. A group that is full has a hold of its own. A new row of a lane that has held rows joins their hold. So a lane is in one
// hold only, where its rows are adjacent and in order.

// holdOf returns the hold of the route of j. Routes and lanes are even numbers.
func holdOf(j *job) int64 {
	if j.lane == 0 {
		return j.route + 1
	}
	return j.route
}

func routeOf(hold int64) int64 { return hold &^ 1 }

func hasLanes(hold int64) bool { return hold == routeOf(hold) }

const (
	minRetryPause = time.Millisecond
	maxRetryPause = time.Second
	minRetryRows  = 4
	// restFactor limits the retries that store nothing to a tenth of the time, however many holds there are.
	restFactor = 9
)

// hold is what the relay knows about a hold. It is not stored: a new relay starts each hold from its beginning.
type hold struct {
	id      int64
	due     time.Time
	adds    int      // how often rows were added
	refused *refusal // if not nil, its route refuses rows, so new ones are held without a try and do not overtake

	// The fields below belong to retryHeld.
	after    int64 // the next retry begins behind this place
	limit    int   // and reads this many rows
	pause    time.Duration
	stuck    bool // the last retry stored nothing
	progress bool // this pass over the rows has stored some
}

// holds is the set of holds that may have rows.
type holds struct {
	added chan struct{} // capacity 1; sent by add, received by retryHeld, never closed

	mu  sync.Mutex // guards all, and the first group of fields of each hold; leaf lock
	all map[int64]*hold
}

// add notes that a hold has got rows. refused may be nil.
func (hs *holds) add(id int64, refused *refusal, now time.Time) {
	hs.mu.Lock()
	defer hs.mu.Unlock()
	h := hs.all[id]
	if h == nil {
		h = &hold{id: id, due: now.Add(minRetryPause), limit: minRetryRows}
		hs.all[id] = h
		chans.Notify(hs.added)
	}
	h.adds++
	if refused != nil {
		h.refused = refused
	}
}

// copyRefusals tells an attempt that has not begun which of its routes refuse rows.
func (hs *holds) copyRefusals(a *attempt) {
	hs.mu.Lock()
	defer hs.mu.Unlock()
	for _, j := range a.jobs {
		if h := hs.all[holdOf(j)]; h != nil && h.refused != nil {
			a.routes[j.route] = h.refused
		}
	}
}

// next returns the hold that is due first, or nil. Those that are stuck are not due before rest.
func (hs *holds) next(rest time.Time) (first *hold, due time.Time, adds int) {
	hs.mu.Lock()
	defer hs.mu.Unlock()
	for _, h := range hs.all {
		at := h.due
		if h.stuck && at.Before(rest) {
			at = rest
		}
		if first == nil || at.Before(due) || at.Equal(due) && h.due.Before(first.due) {
			first = h
			due = at
			adds = h.adds
		}
	}
	return first, due, adds
}

// remove forgets a hold that was found empty, unless it has got rows since next returned adds.
func (hs *holds) remove(h *hold, adds int) {
	hs.mu.Lock()
	defer hs.mu.Unlock()
	if h.adds == adds {
		delete(hs.all, h.id)
	}
}

func (hs *holds) schedule(h *hold, due time.Time, refused *refusal) {
	hs.mu.Lock()
	defer hs.mu.Unlock()
	h.due = due
	h.refused = refused
}

// retryHeld retries the held rows until the term ends. It has its own goroutine, so that new rows never wait for a retry.
func (t *term) retryHeld() {
	m := &t.relay.heldRows
	var rest, search time.Time
	for t.ctx.Err() == nil {
		began := t.timers.Time()
		if !began.Before(search) {
			if t.pauseAfter(&m.failures, t.findHolds()) {
				search = t.timers.Time().Add(max(t.opts.Lease, 100*t.since(began)))
			}
			continue
		}
		h, due, adds := t.holds.next(rest)
		if h == nil {
			due = search
		}
		if began.Before(due) {
			t.sleep(t.ctx, earlier(due, search).Sub(began), t.holds.added)
			continue
		}
		err := t.retry(m, h, adds)
		if h.stuck {
			rest = t.timers.Time().Add(min(restFactor*t.since(began), maxRetryPause))
		}
		t.pauseAfter(&m.failures, err)
	}
}

// findHolds adds the holds that earlier relays have left. It is repeated, since a relay that has lost its lease may finish a batch late.
func (t *term) findHolds() error {
	for id := int64(0); t.ctx.Err() == nil; {
		var err error
		id, err = t.nextHold(t.grace, id)
		if id == 0 || err != nil {
			return err
		}
		t.holds.add(id, nil, t.timers.Time())
	}
	return nil
}

// retry publishes the next rows of h, and schedules its next retry.
func (t *term) retry(m *mover, h *hold, adds int) error {
	if err := m.stored.deleteAll(t.grace, t.Box); err != nil {
		return err
	}
	found, err := t.readHeld(t.grace, h.id, h.after, h.limit)
	if err != nil {
		t.holds.schedule(h, t.timers.Time().Add(maxRetryPause), nil) // the other holds go first
		return err
	}
	if len(found.rows) == 0 && !found.more && h.after == 0 {
		t.holds.remove(h, adds)
		return nil
	}
	a := t.newAttempt(t.grace, found.rows)
	err = t.move(m, a)
	pause := h.advance(a.jobs, found.more)
	t.holds.schedule(h, t.timers.Time().Add(pause), a.routes[routeOf(h.id)])
	return err
}

// advance sets where the next retry begins and how many rows it reads, and returns the pause before it.
func (h *hold) advance(jobs []*job, more bool) time.Duration {
	stored, lastStored := 0, int64(0)
	var waiting *job // the first job that waits for room in its route, or in the group that this hold is for
	for _, j := range jobs {
		r := j.refusal
		switch {
		case j.stored:
			stored++
			lastStored = j.place
		case waiting == nil && (r == nil || r.route != 0 || r.noRoom && j.lane == h.id):
			waiting = j
		}
	}
	h.stuck = stored == 0 && len(jobs) > 0
	if stored > 0 {
		h.progress = true
		h.pause = 0
	}
	if waiting == nil && more {
		h.limit = min(4*h.limit, batchRows)
		if len(jobs) > 0 {
			h.after = jobs[len(jobs)-1].place
		}
		return 0
	}
	switch {
	case waiting == nil || waiting.lane == h.id: // the pass is complete
		h.after = 0
	case !hasLanes(h.id): // the oldest row gets the next room
		h.after = waiting.place - 1
	case stored > 0: // the lanes take turns
		h.after = lastStored
	case more:
		h.after = jobs[len(jobs)-1].place
	default:
		h.after = 0
	}
	if waiting != nil { // a refused publish is written to the log too, so it should be small
		h.limit = min(max(2*stored, minRetryRows), batchRows)
	}
	progress := h.progress
	h.progress = false
	if progress && waiting == nil {
		return 0
	}
	h.pause = min(max(2*h.pause, minRetryPause), maxRetryPause)
	return h.pause
}
