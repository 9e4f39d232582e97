package offsite

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/boursemq/bourse/internal/chans"
)

// A copy of a running broker's directory looks like that directory after a crash. So an owner without Wait gives a sign of life too, and a
// start without Wait claims the chain only after those have ceased. A heartbeat is an entry in the series of the lease, but nothing depends
// on winning its number, and its owner goes on without it.

// How many new entries show that a broker runs. The one that was under way when a process crashed may land after the next has started,
// which must not end a broker that already serves.
const (
	signsAtStart      = 1
	signsWhileServing = 2
)

// sighting is what a start without Wait has seen of the previous broker.
type sighting struct {
	series  *lease
	run     uint64 // that of the last link, or 0
	watches bool   // that broker or another may be running, which the series would show
}

// hasHeartbeat reports whether the run has a heartbeat, or shares one.
func (u *Uploader) hasHeartbeat() bool { return !u.opts.Wait && !u.tuning.NoLease }

// sight reports whether a start without Wait must call outwait before it claims the chain that ends with head.
func (u *Uploader) sight(ctx context.Context, c client, head *link) (bool, error) {
	if !u.hasHeartbeat() {
		return false, nil
	}
	s := &u.previous
	*s = sighting{series: newLease(c, u.tuning.LeaseTick)}
	s.series.retryUntil(c.givesUp)
	if err := s.series.refresh(ctx); err != nil {
		return false, err
	}
	last := s.series.last
	held, unclosed := last.Number != 0 && !last.Released, false
	if head != nil {
		s.run = head.Run
		unclosed = !head.closesRun()
		held = held && (unclosed || last.Chain >= head.Number) // After a close, only a lease counts that was taken since.
	}
	s.watches = held || last.Next != 0
	if u.ownership.root != u { // The heartbeat of the first virtual host covers the others.
		_, cleared := chans.Await(chans.Ended, u.ownership.beating)
		return s.watches || !cleared, nil
	}
	s.watches = s.watches || unclosed
	return s.watches, nil
}

// outwait returns nil once the previous broker has stayed silent, and errRunning if it has given that many signs of life.
func (u *Uploader) outwait(ctx context.Context, signs int) error {
	o, s := u.ownership, &u.previous
	if o.root != u {
		if err := o.awaitHeartbeat(ctx); err != nil {
			return err
		}
	}
	if !s.watches {
		return nil
	}
	u.expectSilence()
	u.log.Info("the last broker of the bucket has not closed, so uploads begin once it has stayed silent", "for", silentTicks*s.series.tick)
	err := s.series.awaitSilence(ctx, signs)
	if err == nil && o.root != u { // No heartbeat continues this series, so each start would watch it again.
		_, err = s.series.append(ctx, entry{Released: true})
	}
	return err
}

// expectSilence makes Close wait for outwait. Otherwise a program whose runs are short would never upload again after one crash.
func (u *Uploader) expectSilence() {
	until := u.client.system.Time().Add((silentTicks + 1) * u.tuning.LeaseTick)
	u.ownership.silentAt.Store(&until)
}

// silenceLeft returns for how long outwait will still take, if the store answers.
func (o *Ownership) silenceLeft() time.Duration {
	at := o.silentAt.Load()
	if at == nil {
		return 0
	}
	return max(at.Sub(o.system.Time()), 0)
}

func (l *lease) awaitSilence(ctx context.Context, signs int) error {
	isSilent := func() bool { return l.client.system.Time().Sub(l.since) >= silentTicks*l.tick }
	l.since = l.client.system.Time()
	for {
		l.client.sleep(ctx, l.tick)
		if ctx.Err() != nil {
			return fmt.Errorf("%w while waiting to see whether the last broker of the bucket still runs", ctx.Err())
		}
		before, ends := l.last.Number, isSilent()
		err := l.follow(ctx)
		if err == nil && ends {
			err = l.refresh(ctx)
		}
		if l.last.Number != before && !l.last.Released {
			signs--
		}
		switch {
		case signs == 0:
			return errRunning
		case err != nil || ends && isSilent():
			return err
		}
	}
}

// awaitHeartbeat returns nil once the first member has the bucket.
func (o *Ownership) awaitHeartbeat(ctx context.Context) error {
	select {
	case <-o.beating:
	case <-o.root.done:
	case <-ctx.Done():
	}
	if _, beats := chans.Await(chans.Ended, o.beating); beats {
		return nil
	}
	return cmp.Or(ctx.Err(), o.root.Refusal(), errors.New("the uploads of the virtual host / have ended before it had the bucket"))
}

// beginHeartbeat is called when the first member has opened its run after that claim.
func (o *Ownership) beginHeartbeat(l *lease, claim uint64) {
	o.claim = claim
	close(o.beating)
	o.launch(l, o.beat)
}

// beat is the goroutine. It writes heartbeats until ctx ends, or the chain has another claim.
func (o *Ownership) beat(ctx context.Context) {
	l := o.lease
	l.retryFor(0) // The loop tries again, and an outage shows in the lag.
	defer l.retryFor(transferRetryTime)
	var background sync.WaitGroup
	defer background.Wait()
	_ = o.within(ctx, l.tick, l.refresh) // A download may have passed since the last listing.
	old := oldEntries{client: o.root.client, run: background.Go, renewal: l.last.Number}
	for ctx.Err() == nil && o.lost.Err() == nil {
		sent := o.system.Time()
		err := o.within(ctx, renewTicks*l.tick, o.beatOnce)
		switch {
		case errors.Is(err, errReplaced):
			o.replace()
		case err != nil:
			l.client.sleep(ctx, l.tick*3/2)
		default:
			if l.isHeldBy(o.root.run) {
				old.delete(ctx, l.last.Number)
			}
			l.client.sleep(ctx, renewTicks*l.tick-o.system.Time().Sub(sent))
		}
	}
}

func (o *Ownership) beatOnce(ctx context.Context) error {
	l, run := o.lease, o.root.run
	err := l.client.checkUnclaimed(ctx, o.root.stored.Load(), run)
	if errors.Is(err, ErrCorrupt) { // It may be a link of this run that was read badly. If not, the next upload finds out.
		err = nil
	}
	for written := false; !written && err == nil; {
		if e := l.last; e.Holder != run && e.Chain >= o.claim && !e.Released && !l.isOver() {
			return l.follow(ctx) // A start with Wait has taken the lease. Either its claim follows, or its silence.
		}
		written, err = l.append(ctx, entry{Holder: run, Chain: o.claim})
	}
	return err
}
