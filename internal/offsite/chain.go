package offsite

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/boursemq/bourse/engine"
)

const (
	checkedNames = 32 // how many names are listed to see that the store sorts them
	maxDamaged   = 16 // how many unreadable links in a row a search steps over
	claimSteps   = 6  // how many numbers a claim tries before it lists again
	claimRounds  = 64
)

// newest returns the highest number in the chain, or 0.
func (c client) newest(ctx context.Context) (uint64, error) {
	names, err := c.list(ctx, linkPrefix, checkedNames, everyName)
	if err != nil || len(names) == 0 {
		return 0, err
	}
	if !slices.IsSorted(names) {
		return 0, engine.Invalid("Offsite.Bucket", "does not list names in ascending order, so the newest state cannot be found")
	}
	number, ok := parseLinkName(names[0])
	if !ok {
		return 0, refusal("the bucket has the object %.100q, which is no part of a backup; use a prefix of its own", names[0])
	}
	return number, nil
}

// decodeNumbered is decodeLink for the object that was read under that number.
func decodeNumbered(number uint64, data []byte) (*link, error) {
	l, err := decodeLink(LinkName(number), data)
	if err == nil && l.Number != number {
		return nil, corrupt(LinkName(number), "it has the content of %s", LinkName(l.Number))
	}
	return l, err
}

// header returns a link or claim without its records.
func (c client) header(ctx context.Context, number uint64) (*link, error) {
	data, err := c.read(ctx, LinkName(number))
	if err != nil {
		return nil, err
	}
	l, err := decodeNumbered(number, data)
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

// probe reports whether the store refuses to overwrite an object, on which fencing depends.
func (c client) probe(ctx context.Context) (conditional bool, _ error) {
	for range 2 {
		created, err := c.tryCreate(ctx, probeName, []byte("bourse checks with this object that the store has conditional writes\n"))
		if err != nil || !created {
			return err == nil, err
		}
	}
	return false, nil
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
			newest, err = c.newest(ctx)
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
