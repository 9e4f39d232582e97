package offsite

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"slices"
	"time"
)

const (
	checkedNames = 32 // how many names are listed to see that the store sorts them
	maxDamaged   = 16 // how many unreadable links in a row a search steps over
	claimSteps   = 6  // how many numbers a claim tries before it lists again
	claimRounds  = 64
)

// newest returns the highest number in the chain, or 0. It reads the number after the listed one, because a listing that omits the newest
// links would pass for an earlier state, or for an empty bucket.
func (c client) newest(ctx context.Context) (uint64, error) {
	number, _, err := c.listLinks(ctx, checkedNames, 0)
	if err != nil {
		return 0, err
	}
	if more, err := c.has(ctx, LinkName(number+1)); !more {
		return number, err
	}
	number, _, err = c.listLinks(ctx, checkedNames, number+1)
	return number, err
}

// listLinks returns the highest number that is listed, or 0, and the first names. The listing fails if it does not reach the number known,
// although that exists.
func (c client) listLinks(ctx context.Context, most int, known uint64) (number uint64, names []string, err error) {
	names, err = requestListing(ctx, c, linkPrefix, 0, func(ctx context.Context) ([]string, error) {
		names, err := c.listOnce(ctx, linkPrefix, most, everyName)
		if err != nil || known == 0 || len(names) > 0 && names[0] <= LinkName(known) || !slices.IsSorted(names) {
			return names, err
		}
		if _, err = c.bucket.Read(ctx, LinkName(known)); errors.Is(err, fs.ErrNotExist) {
			return names, nil
		}
		return nil, cmp.Or(err, errOmitted(LinkName(known)))
	})
	if err != nil || len(names) == 0 {
		return 0, nil, err
	}
	if !slices.IsSorted(names) {
		return 0, nil, errUnsorted()
	}
	number, ok := parseLinkName(names[0])
	if !ok {
		return 0, nil, refusal("the bucket has the object %.100q, which is no part of a backup; use a prefix of its own", names[0])
	}
	return number, names, nil
}

// decodeNumbered is decodeLink for the object that was read under that number.
func decodeNumbered(number uint64, data []byte) (*link, error) {
	l, err := decodeLink(LinkName(number), data)
	if err == nil && l.Number != number {
		return nil, corrupt(LinkName(number), "it has the content of %s", LinkName(l.Number))
	}
	return l, err
}

// decodeOrReread is decodeNumbered, but reads the object again before it calls it corrupt, since the answer may have been cut short.
func (c client) decodeOrReread(ctx context.Context, number uint64, data []byte) (*link, error) {
	l, err := decodeNumbered(number, data)
	if !errors.Is(err, ErrCorrupt) {
		return l, err
	}
	data, err = c.read(ctx, LinkName(number))
	if err != nil {
		return nil, err
	}
	return decodeNumbered(number, data)
}

// header returns a link or claim without its records.
func (c client) header(ctx context.Context, number uint64) (*link, error) {
	data, err := c.read(ctx, LinkName(number))
	if err != nil {
		return nil, err
	}
	l, err := c.decodeOrReread(ctx, number, data)
	if err != nil {
		return nil, err
	}
	l.records = nil
	l.Label = bytes.Clone(l.Label)
	return l, nil
}

// found is the result of a search. damage is the error of an unreadable link that might have been the better result.
type found struct {
	link   *link // nil: none
	damage error
}

// nearest returns the last readable link with a number from low to high. It skips claims.
func (c client) nearest(ctx context.Context, low, high uint64) (f found, _ error) {
	for n, damaged := high, 0; n >= max(low, 1) && damaged < maxDamaged; n-- {
		switch l, err := c.header(ctx, n); {
		case errors.Is(err, ErrCorrupt):
			f.damage = cmp.Or(f.damage, err)
			damaged++
		case err != nil:
			return found{}, err
		case !l.is(isClaim):
			f.link = l
			return f, nil
		}
	}
	return f, nil
}

// headAt returns the last link up to that number, or nil if the chain has only claims.
func (c client) headAt(ctx context.Context, number uint64) (*link, error) {
	f, err := c.nearest(ctx, 1, number)
	if f.damage != nil {
		return nil, f.explain()
	}
	return f.link, err
}

// explain returns f.damage with its remedy.
func (f found) explain() error {
	if f.link == nil {
		return f.damage
	}
	return fmt.Errorf("%w; an earlier state can be restored with the time %s, and needs a new prefix", f.damage, showTime(f.link.Time))
}

// head returns the last link, or nil.
func (c client) head(ctx context.Context) (*link, error) {
	number, err := c.newest(ctx)
	if err != nil {
		return nil, err
	}
	return c.headAt(ctx, number)
}

type linkTest func(*link) (bool, error)

// bisect finds the point in the chain up to top from which on isAfter holds, as it does for top. It returns the links on both sides.
func (c client) bisect(ctx context.Context, top *link, isAfter linkTest) (before found, after *link, _ error) {
	after = top
	for low := top.Floor - 1; after.Number-low > 1; {
		middle := low + (after.Number-low)/2
		f, err := c.nearest(ctx, low+1, middle)
		holds := false
		if f.link != nil {
			holds, err = isAfter(f.link)
		}
		switch {
		case err != nil:
			return found{}, nil, err
		case f.link == nil:
			low = middle
			before.damage = cmp.Or(before.damage, f.damage)
		case holds:
			after = f.link
		default:
			low = middle
			before = f
		}
	}
	return before, after, nil
}

// lastAt returns the last link up to top that was written by that time.
func (c client) lastAt(ctx context.Context, top found, at time.Time) (found, error) {
	if !top.link.Time.After(at) {
		return top, nil
	}
	f, _, err := c.bisect(ctx, top.link, func(l *link) (bool, error) { return l.Time.After(at), nil })
	return f, err
}

// claim takes the next number of the chain, and returns it. The previous writer finds the claim in place of its next link.
//
// A busy writer moves on while a name is listed or an object is read, so claim tries the following numbers without either. It lists
// afterwards, because retention may have freed the number during a long pause of this process.
func (c client) claim(ctx context.Context, run uint64) (uint64, error) {
	newest, err := c.newest(ctx)
	claim := link{Flags: isClaim, Run: run}
	for round := 0; round < claimRounds && err == nil; round++ {
		claim.Number = max(claim.Number, newest)
		created := false
		for step := 0; step < claimSteps && !created && err == nil; step++ {
			claim.Number++
			created, err = c.tryCreate(ctx, LinkName(claim.Number), claim.encode())
		}
		if err == nil {
			newest, _, err = c.listLinks(ctx, checkedNames, claim.Number)
		}
		if err == nil && newest < claim.Number {
			err = fmt.Errorf("%w: %s, which was just written", errMissing, LinkName(claim.Number))
		}
		if err != nil || newest > claim.Number {
			continue
		}
		if !created { // The answers may have been lost.
			var last *link
			last, err = c.header(ctx, claim.Number)
			created = err == nil && last.hash == claim.hash
		}
		if created {
			return claim.Number, nil
		}
	}
	return 0, cmp.Or(err, errors.New("another broker writes to the bucket too fast to be replaced; stop it first"))
}

func showTime(t time.Time) string { return t.UTC().Format(time.RFC3339Nano) }
