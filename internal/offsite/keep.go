package offsite

import (
	"context"
	"errors"
	"sync"
	"time"

	"github.com/boursemq/bourse/internal/chans"
)

// begin starts to keep a lease whose first entry was sent at that time.
func (o *Ownership) begin(l *lease, sent time.Time) {
	ctx, stop := context.WithCancel(context.Background())
	o.lease = l
	o.stop = stop
	o.stopped = make(chan struct{})
	now := o.system.Shown()
	o.noteRenewal(now.Add(sent.Sub(o.system.Time())))
	go o.keep(ctx) // The last call of leave stops it and waits.
}

func (o *Ownership) noteRenewal(sent time.Time) {
	o.renewed.Store(&renewal{monotonic: sent, wall: sent.Round(0)})
}

// keep is the goroutine. It holds the lease until the bucket has gone to another broker, and then watches that one.
func (o *Ownership) keep(ctx context.Context) {
	defer close(o.stopped)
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
	l.retryFor(0) // The next tick tries again.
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
		if o.age() < renewTicks*l.tick {
			err = l.follow(holding)
		} else {
			err = o.renew(holding, &old)
		}
		switch {
		case errors.Is(err, errReplaced) || !l.isHeldBy(o.root.run):
			o.replace()
		case err != nil:
			o.noteFailure(err)
			l.client.sleep(holding, l.tick)
		case l.last.Next != 0 && o.beginHandover():
			background.Go(func() { // It ends within the grace of the jobs and closeTicks.
				defer end()
				o.handOver(holding)
			})
		}
	}
}

func (o *Ownership) renew(ctx context.Context, old *oldEntries) error {
	l, sent := o.lease, o.system.Shown()
	renewed, err := l.renew(ctx, o.root.run)
	stored := o.root.stored.Load()
	if renewed && stored != 0 {
		err = l.client.checkUnclaimed(ctx, stored, o.root.run)
	}
	if !renewed || err != nil {
		return err
	}
	o.noteRenewal(sent)
	o.resume()
	if stored != 0 { // A former owner that was paused may find its next number free, and must then find the claim.
		old.delete(ctx, l.last.Number)
	}
	return nil
}

// oldEntries deletes the entries before the previous renewal, so a broker that watches has some ticks to read each. What fails is left to
// the next run, and retention reports a lack of permission.
type oldEntries struct {
	client  client
	run     func(func()) // starts a goroutine that hold waits for
	first   uint64       // the entries before it are deleted; 0 until those of earlier runs are
	renewal uint64
}

func (old *oldEntries) delete(ctx context.Context, renewal uint64) {
	low, high := old.first, old.renewal
	old.first = high
	old.renewal = renewal
	old.run(func() {
		if low == 0 {
			_ = old.client.sweepEntries(ctx, high)
		} else {
			_ = old.client.deleteEntries(ctx, low, high)
		}
	})
}

func (o *Ownership) noteFailure(err error) {
	o.mu.Lock()
	defer o.mu.Unlock()
	o.failure = err.Error()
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
	return o.lease.release(ctx, o.root.run)
}

func (o *Ownership) warnOfRelease(err error) {
	if err != nil {
		o.root.log.Warn("the lease in the bucket cannot be released, so the next broker waits for its end", "err", err.Error())
	}
}
