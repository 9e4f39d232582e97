package offsite

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"sync/atomic"
	"time"

	"github.com/boursemq/bourse/internal/chans"
)

const (
	// A broker that uploads checks its backup after checkEvery, and after each checkLinks links. So it sees all links in some listing, and
	// notices at once if the store fails with the 1,001st name.
	checkEvery = 10 * time.Minute
	checkLinks = 500
	// checkedLinks is how many of the newest links a check looks for. That is one page of S3.
	checkedLinks = 1000

	checkBackoff = 30 * time.Second
	// closeCheckTimeout lets a check at Close survive a stalled request, and leaves most of closeTimeout to the last records.
	closeCheckTimeout = hedgeAfter + time.Second
)

// problem is a text for Stats that any goroutine may set. It is empty if all is well.
type problem struct{ text atomic.Value }

func (p *problem) set(text string) { p.text.Store(text) }

func (p *problem) get() string {
	text, _ := p.text.Load().(string)
	return text
}

// storeProblem says what is wrong with a store that takes the uploads, if anything.
func (u *Uploader) storeProblem() string {
	return cmp.Or(u.checks.problem.get(), u.prune.problem.get())
}

// checks is the state of the checks that the bucket still has what a restore needs. Only new links make one due, so an idle broker makes
// no request. The Uploader's goroutine owns all but problem.
type checks struct {
	problem problem // why the last check has had no result

	due     bool
	number  uint64    // the head when tendChecks last looked
	at      time.Time // the time of the head that was last checked
	running *check    // nil: none
	backoff time.Duration

	closing bool  // the check before the closing link has been made
	intact  *base // that check has found this base and its links
}

// check is the goroutine of one check.
type check struct {
	head   link
	cancel context.CancelFunc
	done   chan struct{} // closed when missing is set
	// missing is the name of an object that is missing or corrupt. It is empty if there is none, or if the check was stopped.
	missing string
}

func (s *checks) stop() {
	if s.running != nil {
		s.running.cancel()
		<-s.running.done
		s.running = nil
	}
}

// tendChecks takes the result of a check that has ended, and begins one that is due. Confirms never wait for a check, but Close does.
func (u *Uploader) tendChecks(ctx context.Context, closing bool) error {
	s, head := &u.checks, u.links.head
	if r := s.running; r != nil {
		if _, ended := chans.Await(chans.Ended, r.done); ended {
			s.stop()
			if r.head.Base == head.Base { // Otherwise retention may have deleted it.
				u.noteCheck(r.missing)
			}
		}
	}
	if s.at.IsZero() {
		s.at = head.Time
	} else if head.Number != s.number && head.Number%checkLinks == 1 || head.Time.Sub(s.at).Abs() >= checkEvery {
		s.due = true
	}
	s.number = head.Number
	switch {
	case u.bases.lost || u.bases.isMissing():
	case closing:
		return u.checkBeforeClose(ctx)
	case s.due && s.running == nil:
		u.beginCheck(ctx)
	}
	return nil
}

func (u *Uploader) beginCheck(ctx context.Context) {
	s := &u.checks
	ctx, cancel := context.WithCancel(ctx)
	r := &check{head: *u.links.head, cancel: cancel, done: make(chan struct{})}
	s.running = r
	s.due = false
	s.at = r.head.Time
	go func() { // The Uploader stops it and waits.
		defer chans.Notify(u.wake)
		defer close(r.done)
		for ; ctx.Err() == nil; u.client.sleep(ctx, checkBackoff) {
			missing, _, err := u.client.findMissing(ctx, &r.head)
			if err == nil {
				r.missing = missing
				s.problem.set("")
				return
			}
			if ctx.Err() != nil {
				return
			}
			if s.problem.get() == "" {
				u.log.Error("a restore from the bucket would fail", "err", err.Error())
			}
			s.problem.set("a restore from the bucket would fail; remove the cause, and it is checked again: " + err.Error())
		}
	}()
}

// noteCheck makes a base due if something is missing. A store that loses each new base does not get the whole backlog without a pause.
func (u *Uploader) noteCheck(missing string) {
	s := &u.checks
	if missing == "" {
		s.backoff = 0
		return
	}
	const text = "something else has deleted the backup in the bucket, or changed it, so a new one is uploaded; check the store's " +
		"lifecycle rules"
	u.log.Error(text, "object", missing)
	u.status.noteBase(text)
	u.bases.lost = true
	u.bases.retryAt = u.now().Add(s.backoff)
	s.backoff = min(max(2*s.backoff, minBaseBackoff), maxBaseBackoff)
}

// checkBeforeClose keeps the closing link from saying that a deleted backup has everything. It leaves a failure to checkClosed, since the
// last records matter more.
func (u *Uploader) checkBeforeClose(ctx context.Context) error {
	s, head := &u.checks, u.links.head
	if s.closing {
		return nil
	}
	s.closing = true
	switch missing, newest, err := u.checkNow(ctx); {
	case err != nil:
	case newest > head.Number:
		return errReplaced
	case missing != "":
		u.noteCheck(missing)
	default:
		s.intact = &head.Base
	}
	return nil
}

// checkClosed follows the closing link, and returns nil only if a restore would work.
func (u *Uploader) checkClosed(ctx context.Context) error {
	head := u.links.head
	if b := u.checks.intact; b != nil && *b == head.Base {
		return nil
	}
	const text = "the bucket has taken the last records, but a restore would fail, so keep the directory"
	switch missing, newest, err := u.checkNow(ctx); {
	case err != nil:
		return fmt.Errorf("%s: %s", text, err.Error())
	case missing != "" && newest <= head.Number: // Otherwise a successor has the chain, and its retention may have run.
		return fmt.Errorf("%s: %w: %s", text, errMissing, missing)
	}
	return nil
}

func (u *Uploader) checkNow(ctx context.Context) (missing string, newest uint64, _ error) {
	u.checks.stop()
	ctx, cancel := u.client.limit(ctx, closeCheckTimeout)
	defer cancel()
	return u.client.findMissing(ctx, u.links.head)
}

// lacksPart reports whether findMissing finds anything.
func (c client) lacksPart(ctx context.Context, l *link) (bool, error) {
	missing, _, err := c.findMissing(ctx, l)
	return missing != "", err
}

// findMissing returns the name of an object that a restore of l needs and would not get, and the highest number in the chain. It takes
// about one round trip, so it sees neither a gap in a long chain before its last checkedLinks, nor most changes within objects.
func (c client) findMissing(ctx context.Context, l *link) (missing string, newest uint64, _ error) {
	var found [5]string
	read := func(into *string, number uint64, isRight func(*link) bool) func() error {
		return func() error {
			if number < l.Base.First {
				return nil
			}
			stored, err := c.header(ctx, number)
			if errors.Is(err, ErrCorrupt) || err == nil && !isRight(stored) {
				*into = LinkName(number)
				return nil
			}
			return err
		}
	}
	err := inParallel(
		read(&found[0], l.Base.First, func(*link) bool { return true }),
		read(&found[1], l.Number, func(stored *link) bool { return stored.hash == l.hash }),
		// On a store without conditional writes, a late upload of the previous run can overwrite the claim.
		read(&found[2], l.Opened-1, func(stored *link) bool { return stored.is(isClaim) }),
		func() (err error) {
			found[3], newest, err = c.missingLink(ctx, l)
			return err
		},
		func() (err error) {
			found[4], err = c.missingPart(ctx, &l.Base)
			return err
		},
	)
	return cmp.Or(found[:]...), newest, err
}

func (c client) missingLink(ctx context.Context, l *link) (missing string, newest uint64, _ error) {
	count := min(l.Number+1-l.Base.First, checkedLinks-1) // The listing may begin with a later claim.
	newest, names, err := c.listLinks(ctx, max(int(count)+1, checkedNames), l.Number)
	if err != nil {
		return "", 0, err
	}
	missing, err = c.firstMissing(ctx, names, count, func(i uint64) string { return LinkName(l.Number - i) })
	return missing, newest, err
}

func (c client) missingPart(ctx context.Context, b *base) (string, error) {
	if b.Parts == 0 {
		return "", nil
	}
	names, err := c.list(ctx, b.prefix(), int(b.Parts), everyName)
	if err != nil {
		return "", err
	}
	return c.firstMissing(ctx, names, b.Parts, b.partName)
}

// firstMissing returns the first name of a series that is not listed, unless the object exists and the listing was cut short.
func (c client) firstMissing(ctx context.Context, listed []string, count uint64, name func(i uint64) string) (string, error) {
	for i := range count {
		if _, isListed := slices.BinarySearch(listed, name(i)); isListed {
			continue
		}
		if exists, err := c.has(ctx, name(i)); exists || err != nil {
			return "", err
		}
		return name(i), nil
	}
	return "", nil
}

// lacksBase reports whether the oldest objects that l needs are gone, as retention causes.
func (c client) lacksBase(ctx context.Context, l *link) (bool, error) {
	_, err := c.header(ctx, l.Base.First)
	if errors.Is(err, ErrCorrupt) {
		return true, nil
	}
	if err != nil {
		return false, err
	}
	missing, err := c.missingPart(ctx, &l.Base)
	return missing != "", err
}
