package offsite

import (
	"context"
	"errors"
)

// closesRun reports whether l is known to be the last link of a run that has closed. The format has no flag for that. But of the links
// with a label, that is the one which neither begins a run nor names a new base.
func (l *link) closesRun() bool {
	if !l.is(waits) {
		return l.is(lossless)
	}
	return l.is(lossless) && len(l.Label) > 0 && l.Number != l.Opened && !l.Base.Time.Equal(l.Time)
}

// claim claims the chain, and returns what to do then. It claims only the state on which it has decided, so a start that is refused leaves
// the running broker alone. If a restore must come first and downloaded is false, it claims nothing.
func (u *Uploader) claim(ctx context.Context, c client, downloaded bool) (action, *place, error) {
	var before *link
	for range claimRounds {
		newest, err := c.newest(ctx)
		if err != nil {
			return refuse, nil, err
		}
		what, p, err := u.decideAfter(ctx, c, newest)
		if err == nil && what == restoreChain && u.hasHeartbeat() && !p.head.closesRun() && p.head.Run != u.previous.run {
			err = errRunning // It has started since outwait.
		}
		if err == nil {
			err = u.ownership.checkLease(ctx)
		}
		if err != nil || what == restoreChain && !downloaded {
			return what, p, err
		}
		if before != nil && p.head != nil && p.head.Run == before.Run && p.head.Number > before.Number && p.head.is(waits|lossless) {
			return u.overtake(ctx, c)
		}
		if claimed, err := c.claimNumber(ctx, p.claim, u.run); claimed || err != nil {
			return what, p, err
		}
		before = p.head
	}
	return refuse, nil, errors.New("other brokers keep claiming the bucket; stop them first")
}

// overtake claims the chain of a broker that has Wait and keeps uploading. Its further links do not change the decision.
func (u *Uploader) overtake(ctx context.Context, c client) (action, *place, error) {
	number, err := c.claim(ctx, u.run)
	if err != nil {
		return refuse, nil, err
	}
	return u.decideAfter(ctx, c, number-1)
}

// decideAfter decides for a claim that follows that number.
func (u *Uploader) decideAfter(ctx context.Context, c client, number uint64) (action, *place, error) {
	head, err := c.headAt(ctx, number)
	if err != nil {
		return refuse, nil, err
	}
	what, err := decide(&u.dir, head)
	return what, &place{claim: number + 1, head: head}, err
}

// claimNumber reports whether it has claimed the chain under that number. It lists afterwards for the same reason as client.claim.
func (c client) claimNumber(ctx context.Context, number, run uint64) (bool, error) {
	claim := link{Flags: isClaim, Number: number, Run: run}
	err := c.create(ctx, LinkName(number), claim.encode())
	if errors.Is(err, errReplaced) {
		return false, nil
	} else if err != nil {
		return false, err
	}
	newest, err := c.newest(ctx)
	return err == nil && newest <= number, err
}

// checkUnclaimed returns errReplaced if another run had claimed the chain before the call. stored is the last link that run knows to have
// stored. The next one may be under way, and any after that is later than the call.
func (c client) checkUnclaimed(ctx context.Context, stored, run uint64) error {
	for number := stored + 1; number <= stored+2; number++ {
		l, err := readValid(func() (*link, error) { return c.header(ctx, number) })
		switch {
		case errors.Is(err, errMissing):
			return nil
		case isRequestError(err) || ctx.Err() != nil:
			return errors.Join(err, ctx.Err())
		case err != nil || l.Run != run:
			return errors.Join(errReplaced, err)
		}
	}
	return nil
}
