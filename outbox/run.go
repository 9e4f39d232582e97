package outbox

import (
	"context"
	"database/sql"
	"errors"
	"sync"
	"sync/atomic"
	"time"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/internal/backend"
	"github.com/boursemq/bourse/internal/logging"
)

// stopGrace is how long a relay that stops may take to finish its batch, and again to delete its rows and release the lease. Its
// successor thus has no batch to repeat.
const stopGrace = time.Second

// Run relays the rows to the broker until ctx ends, and then returns nil. Call it in every instance of the program: one relays, and the
// others stand by. It outlasts outages of the database and of the broker. Wait for it to return before you close either, so that it can
// release its lease. If the pool of the sql.DB has more than one connection, Run keeps one of them.
//
// Errors: ErrNoTables if they are missing at the start and Options.WaitForTables is not set, bourse.ErrClosed or bourse.ErrStorage if the
// broker is closed or has failed, that of a closed sql.DB, a *bourse.InvalidError for unsafe settings of MySQL, and bourse.ErrInUse while
// another Run of b is running. Run also logs each of them except ErrClosed, since a go statement discards its result.
//
// A relay lets the others try if its broker is unreachable or its statements fail for Options.Lease, or if it is denied a row, finds one of
// a later release or for another broker. While it relays other rows, it does so at most once in 12 × Lease, which pauses the relaying for
// about a second.
//
// While a queue is full, its new rows are held without a try, unless they are much smaller. Each refused try counts in QueueStats.Rejected.
// A fan-out waits until all its queues have room.
func (b *Box) Run(ctx context.Context) error {
	defer logging.Flush(b.log)
	err := b.run(ctx)
	if err == nil {
		return nil
	}
	err = errorf("run: %w", err)
	if !errors.Is(err, bourse.ErrClosed) {
		b.log.Error("the outbox relay does not run", "table", b.opts.Table, "err", err)
	}
	return err
}

func (b *Box) run(outer context.Context) error {
	if !b.running.CompareAndSwap(false, true) {
		return errorf("this Box is running already: %w", bourse.ErrInUse)
	}
	defer b.running.Store(false)
	b.watchForStall()
	ctx, cancel := context.WithCancel(outer)
	defer cancel()
	remove, open := b.parts.BeforeClose(cancel)
	if !open {
		return bourse.ErrClosed
	}
	defer remove()
	keeping, stopKeeping := context.WithCancel(context.WithoutCancel(ctx))
	var keeper sync.WaitGroup
	keeper.Go(func() { b.keepSpare(keeping) }) // ends after the last statement of the relay
	defer keeper.Wait()
	defer stopKeeping()
	r := &relay{Box: b, lease: newLease(b)}
	r.yielding.wake = make(chan struct{}, 1)
	defer r.stop(ctx)
	err := r.standBy(ctx)
	switch {
	case outer.Err() != nil:
		return nil
	case ctx.Err() != nil:
		return bourse.ErrClosed
	}
	return err
}

// A relay is one call of Run.
type relay struct {
	*Box
	lease    *lease // these three belong to Run's goroutine
	term     *term  // nil on standby
	failures failures

	newRows, heldRows mover // each belongs to one goroutine of the term
	health            health
	partial           partialStores
	reports           reports
	yielding          yielding
	warnedOfBrokers   atomic.Bool
	stampsUnique      atomic.Bool               // see mayStampUnique
	renewed           atomic.Pointer[time.Time] // when the last successful renewal of the lease began
	topologyAsked     atomic.Pointer[time.Time]
}

// standBy tends the lease and starts and ends terms, until ctx ends or the relay cannot go on.
func (r *relay) standBy(ctx context.Context) error {
	for checked := false; ctx.Err() == nil; {
		h := backend.HealthOf(r.broker)
		if !h.Live {
			return brokerError(h)
		}
		r.reportLateUploads() // not only at the start, since a client may not be connected yet
		r.keepOrigin(ctx)
		var err error
		if checked {
			err = r.tendLease(ctx, r.health.check(h.Ready, r.timers.Time(), r.opts.Lease))
		} else {
			_, err = onConn(ctx, r.Box, statementTimeout, func(ctx context.Context, conn *sql.Conn) (any, error) {
				return nil, r.checkDatabase(ctx, conn)
			})
		}
		switch {
		case r.isUnusable(err):
			return err
		case err != nil:
			r.sleep(ctx, min(r.failed(ctx, &r.failures, err), r.opts.Lease/5), nil)
		case !checked:
			checked = true
		case r.lease.held:
			r.succeeded(&r.failures)
			r.sleep(ctx, r.opts.Lease/5, r.yielding.wake)
			r.yieldIfAsked(ctx)
		default:
			r.succeeded(&r.failures)
			r.sleep(ctx, r.opts.Lease/20, nil)
		}
	}
	return nil
}

// brokerError returns the error for a broker that is not live.
func brokerError(h backend.Health) error {
	if h.WhyNotReady == "the broker is closed" {
		return bourse.ErrClosed
	}
	return errorf("%w: %s", bourse.ErrStorage, h.WhyNotReady)
}

func (r *relay) tendLease(ctx context.Context, state fitness) error {
	began := r.timers.Time()
	if err := r.lease.tend(ctx, state, r.deference()); err != nil {
		return err
	}
	if r.lease.renewedByOther && isForeignHolder(r.lease.seen.holder, r.origin()) {
		r.reportOtherBroker()
	}
	if r.term != nil && (!r.lease.held || !r.term.stopExpiry()) {
		r.endTerm()
	}
	if !r.lease.held {
		return nil
	}
	// The others count from when they saw this renewal, which is after it began.
	r.renewed.Store(&began)
	if r.term == nil {
		r.beginTerm(ctx)
	}
	r.term.stopExpiry = r.timers.AfterFunc(r.opts.Lease-r.since(began), r.term.cancel)
	return nil
}

// leaseExpired reports whether another relay may have taken over. The timer that ends the term can be late: a process that was suspended
// may continue with its batch first, whose copies could then replace newer jobs in a queue with Dedup.
func (r *relay) leaseExpired() bool { return r.since(*r.renewed.Load()) >= r.opts.Lease }

// A term is a time in which this instance relays.
type term struct {
	*relay
	ctx        context.Context // ends with the term
	grace      context.Context // ends stopGrace later; for the calls of a batch
	cancel     func()
	stopExpiry func() bool // belongs to Run's goroutine
	running    sync.WaitGroup

	holds       holds
	insertsSeen uint64            // these five belong to relayNew
	searched    *backend.Identity // see releaseLostFirst
	readTook    time.Duration     // the last query for new rows
	notBefore   time.Time         // the earliest time for a look at new rows
	lookedEarly time.Time         // when an insert has last caused an early look
}

func (r *relay) beginTerm(ctx context.Context) {
	t := &term{relay: r}
	t.holds.all = map[int64]*hold{}
	t.holds.added = make(chan struct{}, 1)
	t.ctx, t.cancel = context.WithCancel(ctx)
	grace, endGrace := context.WithCancel(context.WithoutCancel(ctx))
	t.grace = grace
	r.term = t
	r.yielding.why.Store(nil)
	r.active.Store(true)
	r.reportActive()
	// The goroutines end with t.ctx, and endTerm waits for them.
	t.running.Go(func() {
		defer endGrace()
		var workers sync.WaitGroup
		workers.Go(t.relayNew)
		workers.Go(t.retryHeld)
		workers.Go(t.tendMarks)
		workers.Go(t.moveOldRows)
		workers.Go(t.pruneOnce)
		<-t.ctx.Done()
		r.active.Store(false)
		stop := r.timers.AfterFunc(stopGrace, endGrace)
		defer stop()
		workers.Wait()
	})
}

func (r *relay) endTerm() {
	r.term.stopExpiry()
	r.term.cancel()
	r.term.running.Wait()
	r.term = nil
}

// stop ends the term, if there is one, and releases the lease.
func (r *relay) stop(ctx context.Context) {
	if r.term != nil {
		r.endTerm()
	}
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), stopGrace)
	defer cancel()
	// If these fail, the next relay publishes the rows again.
	_ = r.newRows.stored.deleteAll(ctx, r.Box)
	_ = r.heldRows.stored.deleteAll(ctx, r.Box)
	r.lease.release(ctx)
}

// pauseAfter takes the result of a step of one of the term's goroutines. After an error it waits for the backoff, and returns false.
func (t *term) pauseAfter(f *failures, err error) (succeeded bool) {
	if err == nil {
		t.succeeded(f)
		return true
	}
	t.sleep(t.ctx, t.failed(t.ctx, f, err), nil)
	return false
}
