package offsite

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"

	"github.com/boursemq/bourse/internal/backend"
	"github.com/boursemq/bourse/internal/clock"
	"github.com/boursemq/bourse/internal/guard"
	"github.com/boursemq/bourse/internal/offsite/logcopy"
)

// place is where a run enters the chain.
type place struct {
	claim   uint64
	head    *link // the last link before the claim; nil: the chain begins here
	partial bool  // objects that head needs are missing
}

// Open reconciles a locked directory with its bucket, claims that, and restores the directory if that is safe. Then the caller opens the
// log, and calls Follow, Replay and Start. A claim adds nothing to the chain, so it does no harm if one of those steps fails.
func Open(ctx context.Context, dir logcopy.Dir, opts Options, source clock.Source, log *slog.Logger) (*Uploader, error) {
	ctx = guard.Guard{Log: log}.Shield(ctx)
	survey, err := dir.Survey()
	if err != nil {
		return nil, err
	}
	opts.Keep = cmp.Or(opts.Keep, defaultKeep)
	u := newUploader(opts, directoryOf(survey), clock.New(source, log), log)
	contact, cancel := u.limitContact(ctx)
	defer cancel()
	what, p, err := u.enter(contact, u.client)
	switch {
	case err != nil && u.mayStartWithout(ctx, err):
		return u, nil
	case err != nil:
		return nil, err
	case what != restoreChain:
		u.place = p
		return u, nil
	case survey.HasData && backend.IsTakeover(ctx):
		return nil, refusal("%v", errReplaced)
	}
	return u, u.takeOver(ctx, dir, p.head)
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
	if err := c.probe(ctx, u.opts.Wait); err != nil {
		return refuse, nil, err
	}
	return what, head, nil
}

// claim claims the chain, and decides again, because others may have added links since look.
func (u *Uploader) claim(ctx context.Context, c client) (action, *place, error) {
	number, err := c.claim(ctx, u.run)
	if err != nil {
		return refuse, nil, err
	}
	head, err := c.headAt(ctx, number-1)
	if err != nil {
		return refuse, nil, err
	}
	what, err := decide(&u.dir, head)
	return what, &place{claim: number, head: head}, err
}

// enter decides what to do, and claims the chain unless a restore comes first.
func (u *Uploader) enter(ctx context.Context, c client) (action, *place, error) {
	what, head, err := u.look(ctx, c)
	if err != nil || what == restoreChain {
		return what, &place{head: head}, err
	}
	what, p, err := u.claim(ctx, c)
	if err == nil && what == continueChain {
		p.partial, err = c.lacksPart(ctx, p.head)
	}
	return what, p, err
}

// takeOver restores the chain into dir. It downloads most of it before the claim, so that the previous writer works until shortly before
// this one does, and goes on if the download fails.
func (u *Uploader) takeOver(ctx context.Context, dir logcopy.Dir, head *link) error {
	if u.dir.HasData && !u.dir.isCovered() {
		path, err := dir.CopyAside()
		if err != nil {
			return fmt.Errorf("set the outdated directory aside: %w", err)
		}
		u.log.Warn("the bucket has a later state than the directory, whose files are set aside and can be deleted", "dir", path)
	}
	u.log.Info("restoring the directory from the bucket")
	u.dir = directory{}
	d := newDownload(u.client, dir)
	if err := d.reachNewest(ctx, head, func(head *link) (*link, error) {
		if _, err := decide(&u.dir, head); err != nil || head == nil {
			return nil, cmp.Or(err, errMissing)
		}
		return head, nil
	}); err != nil {
		return d.blameRetention(ctx, err)
	}
	what, p, err := u.claim(ctx, u.client)
	if err == nil && what != restoreChain {
		err = errMissing
	}
	if err == nil {
		err = d.reach(ctx, p.head)
	}
	if err != nil {
		return err
	}
	head = p.head
	u.place = p
	u.dir.Survey = logcopy.Survey{HasLog: true, HasData: true, End: head.End, LastData: head.End.Next - 1, Rewound: head.is(rewound)}
	u.dir.note = note{Chain: head.Chain, Number: head.Number, Restored: head.hash, Waited: true, Closed: head.End.Next}
	if err := dir.Finish(d.label, u.dir.note.encode(), u.dir.Rewound); err != nil {
		return err
	}
	u.log.Info("the directory is restored from the bucket", "state", showTime(head.Time), "bytes", d.progress.bytes)
	return nil
}
