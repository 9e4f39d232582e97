package offsite

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"

	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/backend"
	"github.com/boursemq/bourse/internal/clock"
	"github.com/boursemq/bourse/internal/errtext"
	"github.com/boursemq/bourse/internal/guard"
	"github.com/boursemq/bourse/internal/offsite/logcopy"
)

// place is where a run enters the chain.
type place struct {
	claim   uint64
	head    *link // the last link before the claim; nil: the chain begins here
	partial bool  // objects that head needs are missing
}

// Open reconciles a locked directory with its bucket, claims that, and restores the directory if that is safe. With Wait it first gets the
// lease. Then the caller opens the log, calls Follow, Replay and Start, and in any case Close. A claim adds nothing to the chain, so it
// loses nothing if one of those steps fails. Without Wait it leaves the claim to the background if another broker may be running.
func Open(ctx context.Context, dir logcopy.Dir, opts Options, source clock.Source, log *slog.Logger) (*Uploader, error) {
	ctx = guard.Guard{Log: log}.Shield(ctx)
	survey, err := dir.Survey()
	if err != nil {
		return nil, err
	}
	opts.Keep = cmp.Or(opts.Keep, defaultKeep)
	u := newUploader(opts, directoryOf(survey), clock.New(source, log), log)
	if u.hasHeartbeat() {
		if _, err := u.joinCover(ctx); err != nil {
			return nil, err
		}
	}
	contact, cancel := u.limitContact(ctx)
	defer cancel()
	s := start{Uploader: u, client: u.client.patiently(), into: dir, passive: survey.HasData && backend.IsTakeover(ctx)}
	what, head, err := u.look(contact, s.client)
	if err == nil && what == restoreChain {
		contact = ctx
	}
	if err == nil {
		err = s.enter(contact, what, head)
	}
	if err != nil && (s.download != nil || !u.mayStartWithout(ctx, err)) {
		u.ownership.leave(u, true)
		return nil, err
	}
	return u, nil
}

// start is the state of Open.
type start struct {
	*Uploader
	client   client
	into     logcopy.Dir
	passive  bool      // it takes over a shared directory, and must not displace a broker that has another
	download *download // nil unless it has begun to replace what the directory had
}

// enter claims the chain. It downloads most of it first, so that the previous writer works until shortly before this one does, and goes on
// if the download fails.
func (s *start) enter(ctx context.Context, what action, head *link) error {
	switch mayRun, err := s.sight(ctx, s.client, head); {
	case err != nil:
		return err
	case mayRun && what != restoreChain: // The directory serves meanwhile, and enterLate goes on.
		s.expectSilence()
		return nil
	case mayRun && !s.passive:
		if err := s.outwait(ctx, signsAtStart); err != nil {
			return err
		}
	}
	l, err := s.findLease(ctx)
	if err == nil && what == restoreChain && !s.passive {
		err = s.restore(ctx, head)
	}
	if err == nil && l != nil {
		err = s.acquire(ctx, l, what)
	}
	for err == nil {
		var p *place
		what, p, err = s.claim(ctx, s.client, s.download != nil)
		switch {
		case err != nil:
		case s.download != nil && what != restoreChain:
			err = errMissing
		case s.download != nil:
			return s.finishRestore(ctx, p)
		case what != restoreChain:
			return s.settle(ctx, s.client, what, p)
		case s.passive && l == nil:
			err = refusal("%v", errReplaced)
		default:
			err = s.restore(ctx, p.head)
		}
	}
	return err
}

// findLease returns nil if the run needs none. It looks before the download, so that the download counts towards a dead owner's lease.
func (s *start) findLease(ctx context.Context) (*lease, error) {
	if !s.HasLease() {
		return nil, nil
	}
	l := newLease(s.client, s.tuning.LeaseTick)
	return l, l.refresh(ctx)
}

// acquire gets the lease, or joins that of the broker for which ctx was made with Cover.
func (s *start) acquire(ctx context.Context, l *lease, what action) error {
	covered, err := s.joinCover(ctx)
	if err != nil || covered && (l.last.Number == 0 || l.last.Released) {
		return err
	}
	sent, err := l.acquire(ctx, s.bid(what))
	switch {
	case errors.Is(err, errReplaced):
		return errtext.Wrap(err.Error(), errors.Join(engine.ErrForeignDir, backend.ErrStandby))
	case err != nil:
		return err
	case covered: // The previous broker had a lease of its own, because another process had the directory of the first.
		return l.release(ctx, s.run)
	}
	s.ownership.begin(l, sent)
	return nil
}

func (s *start) bid(what action) bid {
	n := s.dir.note
	return bid{
		run: s.run, passive: s.passive, spares: s.passive && what == restoreChain,
		// A run of this directory has ended, since this one has the lock. And a directory that may have jobs which the bucket lacks would be
		// refused after the last link of a handover.
		succeeds: func(holder uint64) bool {
			return what == continueChain && (slices.Contains(n.Runs, holder) || !n.Waited)
		},
		meanwhile: func(ctx context.Context) error {
			if s.download == nil {
				return nil
			}
			head, err := s.download.client.head(ctx)
			if err != nil || head != nil && head.hash == s.download.last.hash {
				return err
			}
			return s.catchUp(ctx, head)
		},
	}
}

// isOptional reports whether the broker can run while the bucket is unreachable.
func (u *Uploader) isOptional() bool { return !u.opts.Wait && u.dir.HasData }

// limitContact returns the context for the requests of a start.
func (u *Uploader) limitContact(ctx context.Context) (context.Context, context.CancelFunc) {
	ctx, cancel := context.WithCancel(ctx)
	if !u.isOptional() {
		return ctx, cancel
	}
	stop := u.client.system.AfterFunc(contactTimeout, cancel)
	return ctx, func() {
		stop()
		cancel()
	}
}

// mayStartWithout reports whether a start goes on after err, and leaves the bucket to the background.
func (u *Uploader) mayStartWithout(ctx context.Context, err error) bool {
	if !u.isOptional() || ctx.Err() != nil || !isRequestError(err) && !errors.Is(err, context.Canceled) {
		return false
	}
	u.status.noteFailure(err)
	return true
}

// look decides what to do, and checks the store. It changes nothing in a bucket that it refuses.
func (u *Uploader) look(ctx context.Context, c client) (action, *link, error) {
	head, err := c.head(ctx)
	if err != nil {
		return refuse, nil, err
	}
	what, err := decide(&u.dir, head)
	if err != nil {
		return refuse, nil, err
	}
	// The first broker under a lease has tested the conditional writes. That takes seconds on some stores, and by now nobody serves.
	isCovered := ctx.Value(ownershipKey{}) != nil
	if err := c.probe(ctx, u.opts.Wait && !isCovered); err != nil {
		return refuse, nil, err
	}
	return what, head, nil
}

// settle makes p the place of a run that needs no restore.
func (u *Uploader) settle(ctx context.Context, c client, what action, p *place) (err error) {
	if what == continueChain {
		p.partial, err = c.lacksPart(ctx, p.head)
	}
	if err == nil {
		u.place = p
	}
	return err
}

// enterLate is Open for a broker that has started without its bucket.
func (u *Uploader) enterLate(ctx context.Context, c client) error {
	_, head, err := u.look(ctx, c)
	if err != nil {
		return err
	}
	mayRun, err := u.sight(ctx, c, head)
	if mayRun {
		err = u.outwait(ctx, signsWhileServing)
	}
	if err != nil {
		return err
	}
	what, p, err := u.claim(ctx, c, false)
	switch {
	case err != nil:
		return err
	case what == restoreChain:
		return errReplaced
	}
	return u.settle(ctx, c, what, p)
}

// restore replaces the directory by the chain, as far as that has come.
func (s *start) restore(ctx context.Context, head *link) error {
	if s.dir.HasData && !s.dir.isCovered() {
		path, err := s.into.CopyAside()
		if err != nil {
			return fmt.Errorf("set the outdated directory aside: %w", err)
		}
		s.log.Warn("the bucket has a later state than the directory, whose files are set aside and can be deleted", "dir", path)
	}
	s.log.Info("restoring the directory from the bucket")
	s.dir = directory{}
	s.download = newDownload(s.client, s.into)
	return s.catchUp(ctx, head)
}

func (s *start) catchUp(ctx context.Context, head *link) error {
	err := s.download.reachNewest(ctx, head, func(head *link) (*link, error) {
		if _, err := decide(&s.dir, head); err != nil || head == nil {
			return nil, cmp.Or(err, errMissing)
		}
		return head, nil
	})
	return s.download.blameRetention(ctx, err)
}

// finishRestore downloads the links up to the claim.
func (s *start) finishRestore(ctx context.Context, p *place) error {
	d, head := s.download, p.head
	if err := d.reach(ctx, head); err != nil {
		return err
	}
	s.place = p
	s.dir.Survey = logcopy.Survey{HasLog: true, HasData: true, End: head.End, LastData: head.End.Next - 1, Rewound: head.is(rewound)}
	s.dir.note = note{Chain: head.Chain, Number: head.Number, Restored: head.hash, Waited: true, Closed: head.End.Next}
	if err := s.into.Finish(d.label, s.dir.note.encode(), s.dir.Rewound); err != nil {
		return err
	}
	s.log.Info("the directory is restored from the bucket", "state", showTime(head.Time), "bytes", d.progress.bytes)
	return nil
}
