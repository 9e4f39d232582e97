package offsite

import (
	"cmp"
	"context"
	"errors"
	"sync"
	"sync/atomic"
	"time"

	"github.com/boursemq/bourse/internal/chans"
)

// begin starts to keep a lease whose first entry was sent at that time.
func (o *Ownership) begin(l *lease, sent time.Time) {
	now := o.system.Shown()
	o.noteRenewal(now.Add(sent.Sub(o.system.Time())))
	o.launch(l, o.keep)
}

// launch starts the goroutine that owns l.
func (o *Ownership) launch(l *lease, run func(context.Context)) {
	ctx, stop := context.WithCancel(context.Background())
	o.lease = l
	o.stop = stop
	o.stopped = make(chan struct{})
	go func() { // The last call of leave stops it and waits.
		defer close(o.stopped)
		run(ctx)
	}()
}

// within calls f with a context that ends after d.
func (o *Ownership) within(ctx context.Context, d time.Duration, f func(context.Context) error) error {
	ctx, cancel := o.root.client.limit(ctx, d)
	defer cancel()
	return f(ctx)
}

func (o *Ownership) noteRenewal(sent time.Time) {
	o.renewed.Store(&renewal{monotonic: sent, wall: sent.Round(0)})
}

// keep is the goroutine. It holds the lease until the bucket has gone to another broker, and then watches that one.
func (o *Ownership) keep(ctx context.Context) {
	o.hold(ctx)
	if ctx.Err() != nil {
		return
	}
	if err := o.release(ctx); ctx.Err() == nil { // Otherwise leave has ended ctx, and tries again.
		o.warnOfRelease(err)
	}
	o.root.log.Info(rightsOf[standby].notReady)
	for ctx.Err() == nil {
		o.lease.client.sleep(ctx, o.lease.tick)
		if isVacant, _ := o.lease.vacate(ctx); isVacant { // A standby that cannot reach the bucket could not take it either.
			o.root.log.Warn(rightsOf[vacant].notReady)
			o.enter(vacant)
			return
		}
	}
}

// hold renews the lease until the members have handed over or were replaced, or ctx ends.
func (o *Ownership) hold(ctx context.Context) {
	l := o.lease
	l.retryUntil(func(err *requestError, _ time.Duration) bool {
		o.noteFailure(err.Error())
		return false
	})
	defer l.retryFor(transferRetryTime)
	holding, end := context.WithCancel(ctx)
	var background sync.WaitGroup
	defer background.Wait()
	defer end()
	defer context.AfterFunc(o.lost, end)()
	old := oldEntries{client: o.root.client, run: background.Go, renewal: l.last.Number}
	for holding.Err() == nil {
		l.client.sleep(holding, min(l.tick, max(renewTicks*l.tick-o.age(), l.tick/pollsPerTick)))
		var err error
		if left := renewTicks*l.tick - o.age(); left > 0 { // A read without an answer must not put off the renewal.
			err = o.within(holding, left, l.follow)
		} else {
			err = o.within(holding, validTicks*l.tick, o.renew)
			if err == nil && o.root.stored.Load() != 0 { // A former owner that was paused may find its next number free, and then the claim.
				old.delete(holding, l.last.Number)
			}
		}
		switch {
		case errors.Is(err, errReplaced) || !l.isHeldBy(o.root.run):
			o.replace()
		case err == nil && l.last.Next != 0 && o.beginHandover():
			background.Go(func() { // It ends within the grace of the jobs and closeTicks.
				defer end()
				o.handOver(holding)
			})
		}
	}
}

func (o *Ownership) renew(ctx context.Context) error {
	l, sent := o.lease, o.system.Shown()
	renewed, err := l.renew(ctx, o.root.run)
	if !renewed {
		return cmp.Or(err, errReplaced)
	}
	// A successor may have freed the number. Then it has claimed the chain, and has deleted the entry before too.
	if stored := o.root.stored.Load(); stored != 0 {
		err = l.client.checkUnclaimed(ctx, stored, o.root.run)
	} else if _, err = l.read(ctx, l.last.Number-1); errors.Is(err, errMissing) {
		err = errReplaced
	}
	if err != nil {
		return err
	}
	o.noteRenewal(sent)
	o.noteFailure("")
	o.resume()
	return nil
}

// oldEntries deletes the entries before the previous renewal, so a broker that watches has some ticks to read each. What fails is tried
// again with the next, and retention reports a lack of permission.
type oldEntries struct {
	client  client
	run     func(func()) // starts a goroutine that the owner of the lease waits for
	renewal uint64
	busy    atomic.Bool // that goroutine runs, and owns first
	first   uint64      // the entries before it are deleted; 0 until those of earlier runs are found
}

func (old *oldEntries) delete(ctx context.Context, renewal uint64) {
	high := old.renewal
	old.renewal = renewal
	if old.busy.Swap(true) {
		return
	}
	old.run(func() {
		defer old.busy.Store(false)
		if old.first == 0 {
			old.first = old.client.firstEntry(ctx, high)
		}
		if old.first != 0 {
			old.first = old.client.deleteEntries(ctx, old.first, high)
		}
	})
}

func (o *Ownership) noteFailure(failure string) {
	o.mu.Lock()
	defer o.mu.Unlock()
	o.failure = failure
}

// handOver lets the running jobs of all members end, and then closes their runs.
func (o *Ownership) handOver(ctx context.Context) {
	o.root.log.Info("another broker has asked for the bucket, so no more jobs start, and the running ones get their grace")
	members := o.handovers()
	var all sync.WaitGroup
	for _, h := range members {
		all.Go(func() { h.Drain(ctx) })
	}
	all.Wait()
	if ctx.Err() != nil {
		return
	}
	o.enter(standby)
	defer o.system.AfterFunc(closeTicks*o.lease.tick, o.replace)()
	for _, h := range members {
		go h.Stop() // It ends with the uploads, unless the disk hangs. The Close of its broker waits for it.
	}
	for u := range members {
		chans.Await(ctx, u.done)
	}
}

func (o *Ownership) release(ctx context.Context) error {
	if o.bequeathed.Load() {
		return nil
	}
	if last := o.lease.last; last.Chain < o.claim { // The run has ended before its first heartbeat, and succeeds that holder.
		if err := o.lease.release(ctx, last.Holder); err != nil {
			return err
		}
	}
	return o.lease.release(ctx, o.root.run)
}

func (o *Ownership) warnOfRelease(err error) {
	if err != nil {
		o.root.log.Warn("the lease in the bucket cannot be released, so the next broker waits for its end", "err", err.Error())
	}
}
