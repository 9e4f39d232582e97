package offsite

import (
	"bytes"
	"cmp"
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"strconv"
	"strings"
	"time"

	"github.com/boursemq/bourse/internal/wire"
)

// The times of a lease, in ticks. An owner looks for a request at each tick, which is two seconds unless a test changes it.
const (
	renewTicks   = 5  // between two renewals, or two heartbeats
	validTicks   = 11 // for how long the owner relies on a renewal, from the moment when it has sent it
	silentTicks  = 12 // for how long the others wait after they have seen it
	reserveTicks = 3  // for how long they leave a released lease to the broker that has asked for it
	tenureTicks  = 2  // for how long a new owner keeps the bucket in any case, so that its program can finish its start
	closeTicks   = 15 // for how long an owner that hands over waits for its last upload
	claimTicks   = 60 // for how long a broker without a lease may take from its claim to its first link
)

// The lease is the last of a series of entries. Each is created under the next number, so of two that compete only one exists:
//
//	lease/NUMBER  with the digits of a link's name
//
//	magic    8 bytes: "boursels"
//	version  1 byte: 1
//	fields   those of entry in their order: integers as uvarints, then one byte
//	hash     32 bytes: the SHA-256 of all that precedes it
const (
	leasePrefix = "lease/"
	leaseMagic  = "boursels\x01"
)

// entry is an object under lease/. The zero value stands for a bucket that has had no lease.
type entry struct {
	Number   uint64
	Nonce    uint64 // random, so that a writer knows its own entry after a lost answer
	Holder   uint64 // the run that has the lease, or has had it last
	Next     uint64 // the run that has asked for it, or 0
	Chain    uint64 // the highest number in the chain when Holder took the lease
	Released bool
}

// unknownHolder has an entry that cannot be decoded. Such a lease still ends with its renewals.
const unknownHolder = ^uint64(0)

func entryName(number uint64) string { return fmt.Sprintf("%s%016x", leasePrefix, ^number) }

// parseEntryName returns 0 for any other name.
func parseEntryName(name string) uint64 {
	inverted, err := strconv.ParseUint(strings.TrimPrefix(name, leasePrefix), 16, 64)
	if err != nil || name != entryName(^inverted) {
		return 0
	}
	return ^inverted
}

func (e *entry) encode() []byte {
	b := wire.AppendUvarints([]byte(leaseMagic), e.Number, e.Nonce, e.Holder, e.Next, e.Chain)
	b = wire.AppendBool(b, e.Released)
	sum := sha256.Sum256(b)
	return append(b, sum[:]...)
}

func decodeEntry(number uint64, data []byte) (e entry, _ error) {
	r := wire.NewReader(bytes.TrimPrefix(data, []byte(leaseMagic)))
	readUvarints(&r, &e.Number, &e.Nonce, &e.Holder, &e.Next, &e.Chain)
	e.Released = r.Bool()
	if e.Number != number || !bytes.Equal(e.encode(), data) {
		return entry{}, corrupt(entryName(number), "it is no entry of a lease")
	}
	return e, nil
}

// lease is the series as one broker has seen it. One goroutine at a time uses it.
type lease struct {
	client client
	tick   time.Duration

	last  entry
	since time.Time // when the silence began: last was first seen, or the bucket came back

	claim      uint64 // the last number at which hasOtherWriter has found a claim at the end of the chain
	claimSince time.Time
}

func newLease(c client, tick time.Duration) *lease {
	l := &lease{client: c, tick: tick}
	l.retryFor(transferRetryTime)
	return l
}

// retryFor sets how long a request is retried.
func (l *lease) retryFor(limit time.Duration) { l.retryUntil(l.client.within(limit).givesUp) }

// retryUntil sets client.givesUp. An outage starts the silence anew, because it may have kept the owner from renewing too.
func (l *lease) retryUntil(givesUp func(err *requestError, after time.Duration) bool) {
	l.client.givesUp = func(err *requestError, after time.Duration) bool {
		ends := givesUp(err, after)
		if ends || after >= l.tick {
			l.since = l.client.system.Time()
		}
		return ends
	}
}

// skipOutage takes d out of the silence. A short outage that swallows a request makes no attempt fail, so retryUntil does not see it. If
// it started the silence anew, a store that loses a request now and then would keep a dead owner in place.
func (l *lease) skipOutage(d time.Duration) {
	l.since = earliest(l.since.Add(d), l.client.system.Time())
}

// isOver reports whether the last entry is so old that nobody relies on it.
func (l *lease) isOver() bool {
	ticks := time.Duration(silentTicks)
	if l.last.Released {
		ticks = reserveTicks
	}
	return l.last.Number == 0 || l.client.system.Time().Sub(l.since) >= ticks*l.tick
}

func (l *lease) isHeldBy(run uint64) bool { return l.last.Holder == run && !l.last.Released }

func (l *lease) advance(to entry) {
	l.last = to
	l.since = l.client.system.Time()
}

// rereads is how often an invalid object is read again before a broker acts on it, since one answer may have been cut short.
const rereads = 2

func readValid[T any](read func() (T, error)) (T, error) {
	value, err := read()
	for n := 0; n < rereads && errors.Is(err, ErrCorrupt) && !errors.Is(err, errMissing); n++ {
		value, err = read()
	}
	return value, err
}

// read returns errMissing if there is no such entry.
func (l *lease) read(ctx context.Context, number uint64) (entry, error) {
	t := timingOf(0)
	t.overtaken = l.skipOutage
	e, err := readValid(func() (entry, error) {
		data, err := l.client.readWith(ctx, entryName(number), t)
		if err != nil {
			return entry{}, err
		}
		return decodeEntry(number, data)
	})
	if errors.Is(err, ErrCorrupt) && !errors.Is(err, errMissing) {
		return entry{Number: number, Holder: unknownHolder}, nil
	}
	return e, err
}

// follow reads the entries after the last one. It is cheap, but after a long pause it may miss them, because the owner deletes old ones.
func (l *lease) follow(ctx context.Context) error {
	for {
		e, err := l.read(ctx, l.last.Number+1)
		if errors.Is(err, errMissing) {
			return nil
		} else if err != nil {
			return err
		}
		l.advance(e)
	}
}

// refresh finds the last entry with a listing of one name. With versioning, a longer one would scan the markers of all deleted entries.
func (l *lease) refresh(ctx context.Context) error {
	began := l.client.system.Time()
	names, err := l.client.list(ctx, leasePrefix, 1, nameRange{after: entryName(1 << 56), before: entryName(0)})
	if err != nil || len(names) == 0 {
		return err
	}
	newest := parseEntryName(names[0])
	if newest <= l.last.Number {
		return nil
	}
	e, err := l.read(ctx, newest)
	// It may have been renewed and deleted meanwhile. After a slow listing it always has, so reads must catch up with the owner.
	for n := range uint64(l.client.system.Time().Sub(began) / l.tick) {
		if !errors.Is(err, errMissing) {
			break
		}
		e, err = l.read(ctx, newest+1+n)
	}
	if errors.Is(err, errMissing) {
		e = entry{Number: newest, Holder: unknownHolder}
	} else if err != nil {
		return err
	}
	l.advance(e)
	return nil
}

// append tries to make e the next entry, and reports whether it has. Otherwise l has moved on to the entry that came first.
func (l *lease) append(ctx context.Context, e entry) (bool, error) {
	e.Number = l.last.Number + 1
	e.Nonce = randomID()
	created, err := l.client.tryCreate(ctx, entryName(e.Number), e.encode())
	if err != nil {
		return false, err
	}
	found := e
	if !created {
		found, err = l.read(ctx, e.Number)
	}
	if errors.Is(err, errMissing) {
		return false, l.refresh(ctx)
	} else if err != nil {
		return false, err
	}
	l.advance(found)
	return found == e, nil
}

// replace is append for an entry that ends the lease of another broker. It lists afterwards, since that broker may have freed the number.
func (l *lease) replace(ctx context.Context, e entry) (bool, error) {
	if appended, err := l.append(ctx, e); !appended {
		return false, err
	}
	err := l.refresh(ctx)
	return err == nil && l.last.Holder == e.Holder && l.last.Released == e.Released, err
}

// renew extends the lease of run, and reports whether it has.
func (l *lease) renew(ctx context.Context, run uint64) (bool, error) {
	for l.isHeldBy(run) {
		if renewed, err := l.append(ctx, l.last); renewed || err != nil {
			return renewed, err
		}
	}
	return false, nil
}

// release ends the lease if run has it.
func (l *lease) release(ctx context.Context, run uint64) error {
	for l.isHeldBy(run) {
		e := l.last
		e.Released = true
		if _, err := l.append(ctx, e); err != nil {
			return err
		}
	}
	return nil
}

// deleteEntries deletes the entries with numbers from low to below high, oldest first. It returns how far it has come.
func (c client) deleteEntries(ctx context.Context, low, high uint64) uint64 {
	for low < high {
		var names []string
		for number := low; number < min(high, low+parallelDeletes); number++ {
			names = append(names, entryName(number))
		}
		if c.deleteAll(ctx, names) != nil {
			break
		}
		low += uint64(len(names))
	}
	return low
}

// firstEntry returns a number from which on earlier runs have left entries before high, or 0 after an error. A listing would scan all
// delete markers, so it reads at doubling distances.
func (c client) firstEntry(ctx context.Context, high uint64) uint64 {
	for distance := uint64(1); distance < high; distance *= 2 {
		exists, err := c.has(ctx, entryName(high-distance))
		if err != nil {
			return 0
		}
		if !exists {
			return high - distance + 1
		}
	}
	return 1
}

// hasOtherWriter reports whether a broker without a lease has claimed the chain since the lease was taken, and has not closed. Such a
// broker has neither Wait nor a heartbeat. It gives no sign of life, so once it has started it is never taken for dead. But its start may
// have failed, as when it cannot replay the log.
func (l *lease) hasOtherWriter(ctx context.Context) (bool, error) {
	newest, err := l.client.newest(ctx)
	if err != nil || newest <= l.last.Chain {
		return false, err
	}
	top, err := l.client.header(ctx, newest)
	if err != nil || top.Run == l.last.Holder {
		return false, err
	}
	if !top.is(isClaim) {
		return !top.closesRun(), nil
	}
	now := l.client.system.Time()
	if l.claim != newest {
		l.claim = newest
		l.claimSince = now
	}
	return now.Sub(l.claimSince) < claimTicks*l.tick, nil
}

// vacate reports whether nobody owns the bucket or has asked for it. It records that, so that the next start need not wait again.
func (l *lease) vacate(ctx context.Context) (bool, error) {
	if err := l.follow(ctx); err != nil || !l.isOver() {
		return false, err
	}
	// After a pause the last entry may be an outdated one, beside which a later owner would look like a broker without a lease.
	if err := l.refresh(ctx); err != nil || !l.isOver() {
		return false, err
	}
	if other, err := l.hasOtherWriter(ctx); other || err != nil {
		l.since = l.client.system.Time()
		return false, err
	}
	e := l.last
	e.Released = true
	e.Next = 0
	return l.replace(ctx, e)
}

// bid says how a broker that starts gets the lease.
type bid struct {
	run uint64
	// passive makes it fail with errReplaced where it would otherwise ask.
	passive bool
	// spares makes it fail like that too if a broker without a lease has the chain.
	spares bool
	// succeeds reports whether the lease can be taken from that run without asking.
	succeeds func(holder uint64) bool
	// meanwhile is called at each tick of the wait.
	meanwhile func(context.Context) error
}

// pollsPerTick is how often a broker that has asked looks for the answer. Publishes are refused from the answer until it has started.
const pollsPerTick = 16

// acquire waits until the lease is free, and takes it. It returns when it has sent that entry.
func (l *lease) acquire(ctx context.Context, b bid) (sent time.Time, err error) {
	err = l.refresh(ctx)
	first, looked := l.last.Number, l.client.system.Time()
	for polls := 1; err == nil; polls++ {
		last, taken := l.last, false
		switch {
		case l.isOver(), last.Released && (last.Next == 0 || last.Next == b.run), !last.Released && b.succeeds(last.Holder):
			sent = l.client.system.Time()
			taken, err = l.take(ctx, b)
		case b.passive && !last.Released && last.Number != first:
			err = errReplaced
		case !b.passive && !last.Released && last.Next == 0:
			err = l.ask(ctx, b.run)
		case polls%pollsPerTick == 0:
			err = b.meanwhile(ctx)
			if err == nil && l.client.system.Time().Sub(looked) >= renewTicks*l.tick { // The owner may have deleted the next entry.
				err = l.refresh(ctx)
			}
			looked = l.client.system.Time()
		default:
			l.client.sleep(ctx, l.tick/pollsPerTick)
			if ctx.Err() != nil {
				return sent, fmt.Errorf("%w while waiting for the owner of the bucket to hand over, or for its lease to end", ctx.Err())
			}
			err = l.follow(ctx)
		}
		if taken {
			return sent, nil
		}
	}
	return sent, err
}

func (l *lease) take(ctx context.Context, b bid) (bool, error) {
	if b.spares {
		if other, err := l.hasOtherWriter(ctx); other || err != nil {
			return false, cmp.Or(err, errReplaced)
		}
	}
	newest, err := l.client.newest(ctx)
	if err != nil {
		return false, err
	}
	return l.replace(ctx, entry{Holder: b.run, Chain: newest})
}

func (l *lease) ask(ctx context.Context, run uint64) error {
	e, since, began := l.last, l.since, l.client.system.Time()
	e.Next = run
	asked, err := l.append(ctx, e)
	if asked && l.client.system.Time().Sub(began) < l.tick { // Without an outage the silence goes on, since this is not the owner's entry.
		l.since = since
	}
	if asked {
		l.client.log.Info("waiting for the owner of the bucket to hand over, or for its lease to end", "lease", silentTicks*l.tick)
	}
	return err
}
