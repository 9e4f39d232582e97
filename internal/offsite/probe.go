package offsite

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"slices"
	"sync/atomic"
	"time"

	"github.com/boursemq/bourse/engine"
)

// The objects with which a start tests the store, beside probeName:
//
//	probes/absent        never exists; deleting it shows whether deletions are allowed
//	probes/not-atomic    a start has seen two concurrent writes win; no later start relies on its own luck
//	probes/order-N       stay, and must be listed in their order
//	probes/race-TIME-ID  is created several times at once, and deleted; TIME is in Unix seconds
const (
	probePrefix   = "probes/"
	absentName    = probePrefix + "absent"
	notAtomicName = probePrefix + "not-atomic"
	orderPrefix   = probePrefix + "order-"
	racePrefix    = probePrefix + "race-"

	orderDigits = "52740613" // A random order is ascending once in 40,320 times, and that of creation is not.
	racers      = 4
	maxRaces    = 16        // A start does not race while so many objects of races are left, as on a store that refuses to delete.
	raceAge     = time.Hour // The object of a younger race may be in use, and deleting it would let a second write win.
)

var probeText = []byte("bourse tests the store with this object\n")

// probe refuses a store from which no restore would work. With wait it also refuses one that cannot fence a writer.
func (c client) probe(ctx context.Context, wait bool) error {
	conditional, err := c.isConditional(ctx)
	switch {
	case err != nil:
		return err
	case conditional:
	case wait:
		return engine.Invalid("Offsite.Wait",
			"needs a store with conditional writes, and this one has overwritten an object; use another store, or do without Wait")
	default:
		c.log.Warn("the store ignores conditional writes, so a second broker with the same prefix would corrupt the backup")
	}
	names, err := c.listProbes(ctx)
	if err != nil || !wait {
		return err
	}
	if !slices.Contains(names, notAtomicName) {
		if twoWon, err := c.race(ctx, names); !twoWon {
			return err
		}
		_, _ = c.tryCreate(ctx, notAtomicName, probeText) // Without it the next start races again.
	}
	return engine.Invalid("Offsite.Wait", "needs a store whose conditional writes are atomic, and this one has let two concurrent writes "+
		"create one object; do without Wait, or change the store and delete the object "+notAtomicName)
}

// isConditional reports whether the store refuses to overwrite an object, on which fencing depends.
func (c client) isConditional(ctx context.Context) (bool, error) {
	for range 2 {
		created, err := c.tryCreate(ctx, probeName, probeText)
		if err != nil || !created {
			return err == nil, err
		}
	}
	return false, nil
}

// listProbes returns the names below probePrefix, and checks their order. A new chain has too few links to show it.
func (c client) listProbes(ctx context.Context) ([]string, error) {
	const most = 4 * maxRaces
	var wanted []string
	var create []func() error
	for _, digit := range orderDigits {
		name := orderPrefix + string(digit)
		wanted = append(wanted, name)
		create = append(create, func() error {
			_, err := c.tryCreate(ctx, name, probeText)
			return err
		})
	}
	omission := func(names []string) error {
		i := slices.IndexFunc(wanted, func(name string) bool { return !slices.Contains(names, name) })
		if i >= 0 && slices.IsSorted(names) {
			return errOmitted(wanted[i])
		}
		return nil
	}
	names, err := c.list(ctx, probePrefix, most, everyName)
	if err == nil && omission(names) != nil {
		if err := inParallel(create...); err != nil {
			return nil, err
		}
		names, err = requestListing(ctx, c, probePrefix, 0, func(ctx context.Context) ([]string, error) {
			names, err := c.listOnce(ctx, probePrefix, most, everyName)
			return names, cmp.Or(err, omission(names))
		})
	}
	if err == nil && !slices.IsSorted(names) {
		return nil, errUnsorted()
	}
	return names, err
}

// race reports whether the store lets two concurrent writes create one object. It deletes that object, and those of listed that earlier
// starts have left.
func (c client) race(ctx context.Context, listed []string) (twoWon bool, err error) {
	now := c.system.Time()
	var garbage []string
	left := 0
	for _, name := range listed {
		var at int64
		if _, err := fmt.Sscanf(name, racePrefix+"%x-", &at); err != nil {
			continue
		}
		left++
		if now.Sub(time.Unix(at, 0)).Abs() >= raceAge {
			garbage = append(garbage, name)
		}
	}
	if left < maxRaces {
		name := fmt.Sprintf("%s%x-%016x", racePrefix, now.Unix(), randomID())
		garbage = append(garbage, name)
		var wins atomic.Int32
		t := timing{timeout: 2 * requestTimeout, again: repeatEvery}
		_, err = repeat(ctx, c, "create "+name, t, func(ctx context.Context) (none struct{}, _ error) {
			return none, c.createAtOnce(ctx, name, &wins)
		})
		twoWon = wins.Load() > 1
	}
	ctx, cancel := c.limit(ctx, hedgeAfter)
	defer cancel()
	_ = c.within(0).deleteAll(ctx, garbage) // Retention reports a store that does not delete.
	return twoWon, err
}

// createAtOnce sends several writes for one name, and counts those that have created it. It fails only if all fail, because stores answer
// such a conflict with errors of their own, such as 409 and 429.
func (c client) createAtOnce(ctx context.Context, name string, wins *atomic.Int32) (err error) {
	if wins.Load() > 0 { // Some stores take seconds to answer the losers of an earlier attempt, and more writes would add to that.
		c.sleep(ctx, hedgeAfter)
		return ctx.Err()
	}
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	failures := make(chan *requestError, racers)
	for i := range racers {
		go func() { // It ends with ctx, and its result is received below.
			_, failure := attempt(ctx, c, timing{timeout: requestTimeout}, func(ctx context.Context) (none struct{}, _ error) {
				err := c.bucket.Create(ctx, name, fmt.Appendf(nil, "%s%d\n", probeText, i))
				if err == nil {
					wins.Add(1)
				} else if !errors.Is(err, fs.ErrExist) {
					return none, err
				}
				return none, nil
			})
			failures <- failure
		}()
	}
	var stop func() bool
	for range racers {
		switch failure := <-failures; {
		case stop != nil:
		case failure != nil:
			err = failure
		default:
			stop = c.system.AfterFunc(hedgeAfter, cancel) // A stalled write does not hold up the start.
		}
	}
	if stop == nil {
		return err
	}
	stop()
	return nil
}
