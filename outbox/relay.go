package outbox

import (
	"sync/atomic"
	"time"

	"github.com/boursemq/bourse/internal/chans"
)

const (
	// minPause is the least time from the beginning of a look that has found rows to the next look, unless rows are waiting. Under load it
	// makes the batches larger, which leaves the CPU to the writers.
	minPause = time.Millisecond
	// quickCommit is the time from an insert to the first look for its row: about what a commit takes on a fast disk.
	quickCommit = 250 * time.Microsecond
)

// pace tells the relay about the jobs of its own Box.
type pace struct {
	inserts atomic.Uint64
	commit  atomic.Bool   // a transaction with jobs has committed since the last look
	signal  chan struct{} // capacity 1; sent by the two methods, received by relayNew, never closed
}

func (p *pace) inserted() {
	p.inserts.Add(1)
	chans.Notify(p.signal)
}

func (p *pace) committed() {
	p.commit.Store(true)
	chans.Notify(p.signal)
}

// relayNew relays the rows that are not held, until the term ends.
func (t *term) relayNew() {
	m := &t.relay.newRows
	busy := t.timers.Time() // when a row was last inserted or found
	for t.ctx.Err() == nil {
		looked := t.timers.Time()
		t.pace.commit.Store(false)
		found, more, err := t.moveNew(m)
		if err != nil && !isFault(err) && !isBusy(err) && m.failures.pause > 0 && t.since(m.failures.since) >= t.opts.Lease {
			t.askToYield(err.Error()) // its database user may lack a privilege
		}
		if !t.pauseAfter(&m.failures, err) || more {
			continue
		}
		if found {
			busy = t.timers.Time()
			t.notBefore = looked.Add(minPause)
		}
		if t.readTook > slowRead { // such queries should not keep a CPU of the database busy
			t.sleep(t.ctx, min(t.readTook, t.opts.Poll), nil)
		}
		busy = t.awaitRows(looked, busy)
	}
}

// awaitRows waits until the next look is due, and returns the new value of busy. The relay cannot see a commit that does not go through
// Transact. But an insert or a found row makes one likely, so each pause is half the time since then, up to Options.Poll.
func (t *term) awaitRows(looked, busy time.Time) time.Time {
	due := looked.Add(min(max(looked.Sub(busy)/2, minPause), t.opts.Poll))
	for t.ctx.Err() == nil {
		now := t.timers.Time()
		if n := t.pace.inserts.Load(); n != t.insertsSeen {
			t.insertsSeen = n
			busy = now
			due = earlier(due, t.lookForInsert(now))
		}
		if t.pace.commit.Load() {
			due = t.notBefore
		}
		if !now.Before(due) {
			break
		}
		wake := t.pace.signal
		if !due.After(t.notBefore) { // no signal could make it sooner
			wake = nil
		}
		t.sleep(t.ctx, due.Sub(now), wake)
	}
	return busy
}

// lookForInsert returns when to look for a row that has just been inserted. Only one such look in each minPause is early, since a
// transaction may go on inserting for long.
func (t *term) lookForInsert(now time.Time) time.Time {
	if now.Sub(t.lookedEarly) < minPause {
		return now.Add(minPause)
	}
	t.lookedEarly = now
	return now.Add(max(quickCommit, t.notBefore.Sub(now)))
}

func earlier(a, b time.Time) time.Time {
	if b.Before(a) {
		return b
	}
	return a
}

// moveNew relays one batch.
func (t *term) moveNew(m *mover) (found, more bool, err error) {
	if err := m.stored.deleteSoon(t.grace, t.Box); err != nil {
		return false, false, err
	}
	if err := t.releaseLostFirst(); err != nil {
		return false, false, err
	}
	next, err := t.readNew(t.grace, rowsAfter(t.readTook), m.stored.rows)
	t.readTook = next.took
	if len(next.rows) == 0 {
		return false, next.more, err
	}
	a := t.newAttempt(t.grace, next.rows)
	t.holds.copyRefusals(a)
	return true, next.more, t.move(m, a)
}

// A mover is what one of the two goroutines that publish rows keeps from one term to the next.
type mover struct {
	stored   undeleted
	relayed  relayedRows
	failures failures
}

// move runs an attempt, and writes its outcome to the table. A crash before that repeats the batch from its beginning, so the first copy of
// each job still arrives in order.
func (t *term) move(m *mover, a *attempt) error {
	if m.relayed.skip(a.jobs) {
		defer t.awaitReplica()
	}
	if err := t.noteUnique(a); err != nil {
		return err
	}
	a.stamp(t.grace)
	a.run(t.grace)
	var stored []*row
	var local *refusal
	unsettled := false
	for _, j := range a.jobs {
		switch {
		case j.stored:
			stored = append(stored, j.row)
		case j.refusal == nil:
			unsettled = true
		case j.refusal.local:
			local = j.refusal
		}
	}
	t.health.published(len(stored) > 0, a.fault, t.timers.Time())
	if err := t.removeStored(m, a, stored); err != nil {
		return err
	}
	err := t.holdRefused(a)
	if local != nil {
		t.askToYield(local.reason)
	}
	if err != nil || !unsettled {
		return err
	}
	return a.fault
}

func (t *term) removeStored(m *mover, a *attempt, stored []*row) error {
	if len(stored) == 0 {
		return t.noteAnswers(a)
	}
	mark := t.markAfter(a)
	m.stored.add(stored, mark)
	if t.opts.Dialect != SQLite && mark == nil { // SQLite has no replicas, and a marked row may have to be published again
		m.relayed.add(stored)
	}
	if err := t.noteAnswers(a); err != nil {
		return err
	}
	if err := m.stored.deleteSoon(t.grace, t.Box); err != nil {
		return err
	}
	t.yielding.relayed.Store(true)
	return nil
}

// holdRefused holds the refused rows that are new, and updates the reason of the others if it has changed. One statement has all rows of a
// lane, so that no later row is held without the earlier ones.
func (t *term) holdRefused(a *attempt) error {
	type change struct {
		hold   int64
		reason string
	}
	changes := map[change][]*row{}
	for _, j := range a.jobs {
		r := j.refusal
		if r == nil {
			continue
		}
		if r.seq == j.seq {
			t.reportHeld(j)
		}
		if j.hold == 0 {
			c := change{hold: r.hold, reason: r.reason}
			changes[c] = append(changes[c], j.row)
		} else if j.reason != r.reason {
			c := change{reason: r.reason}
			changes[c] = append(changes[c], j.row)
		}
	}
	for c, rows := range changes {
		err := t.holdRows(t.grace, rows, c.hold, c.reason)
		if c.hold != 0 { // also after an error, since the statement may have committed
			t.holds.add(c.hold, a.routes[routeOf(c.hold)], t.timers.Time())
		}
		if err != nil {
			return err
		}
	}
	return nil
}
