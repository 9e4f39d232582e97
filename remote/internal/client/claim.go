package client

import (
	"cmp"
	"context"
	"errors"
	"maps"
	"math"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/backend"
	"github.com/boursemq/bourse/internal/chans"
	"github.com/boursemq/bourse/internal/model"
	"github.com/boursemq/bourse/remote/internal/protocol"
)

// carrier has the consumers that are between two sessions. The lock order is carrier.mu, consumer.mu, session.mu.
type carrier struct {
	generation atomic.Uint64

	mu      sync.Mutex
	all     map[*consumer]struct{} // those that are carried or claiming
	lease   time.Duration          // of the session that ended last
	timer   *time.Timer            // of expireCarried
	changed chan struct{}          // closed when one leaves all; nil if nothing waits for that
}

const (
	// generationStep leaves room between the claims of a client for those that a relaying server makes on its behalf.
	generationStep = 1 << 32
	// claimBackoff is the wait after a claim that may succeed later, as on a node that is rejoining its cluster.
	claimBackoff = 100 * time.Millisecond
	// releaseTimeout limits how long a new consumer waits for the end of those that were given up.
	releaseTimeout = 1500 * time.Millisecond
)

// carry takes over the consumers of s, which has ended. It reports whether it has given up one whose handlers may be running.
func (c *Client) carry(s *session, all []*consumer, how *ending) (cancelled bool) {
	lost := lostError{how.cause}
	until := min(time.Duration(s.validFor.Load()), c.leaseClock.now()+s.trustPeriod())
	keeps := how.keeps && !s.expired()
	var kept []*consumer
	for _, d := range all {
		leased, events := d.detach(until, how)
		cancelled = cancelled || !d.pulled && !(leased && keeps) && d.Err() == nil
		if !leased || !keeps {
			d.end(lost)
		} else {
			d.tell(events)
		}
		if leased && (keeps || how.releases) {
			kept = append(kept, d)
		} else {
			c.carrier.remove(d)
		}
	}
	k := &c.carrier
	k.mu.Lock()
	for _, d := range kept { // together, since the calls of Get to one queue share a claim
		k.all[d] = struct{}{}
	}
	k.lease = s.lease
	k.mu.Unlock()
	if len(kept) > 0 {
		c.expireCarried()
		c.claimAll() // the next session may have begun already
	}
	return cancelled
}

// detach makes d carried, if it has a lease. The events are for the handlers of transient messages, which end with the session.
func (d *consumer) detach(until time.Duration, how *ending) (leased bool, events []protocol.Event) {
	d.mu.Lock()
	defer d.mu.Unlock()
	l := d.lease
	if l == nil {
		return false, nil
	}
	if l.phase == claiming {
		until = min(until, l.until)
	} else {
		l.orderly = how.end != nil
	}
	l.phase = carried
	l.until = until
	l.end = until + d.s.lease - d.s.trustPeriod()
	l.claimedTag = l.lastTag
	l.overlayUnknown = true
	for _, e := range slices.Clone(l.ledgers[1].entries) {
		events = d.resolveLocked(backend.Ticket{Tag: e.tag, Slot: e.slot, Overlay: true}, model.TagUnknown, events)
	}
	d.backlogs = [2]backend.Backlog{}
	d.extended = nil
	d.freed = 0 // the next server counts only what it sends itself
	for i := range d.waiting {
		d.waiting[i].Ref = 0
	}
	d.endRequeuesLocked()
	return true, events
}

// resolveLocked applies what a claim says of a delivery, and appends what the listener must be told.
func (d *consumer) resolveLocked(t backend.Ticket, state model.TagState, events []protocol.Event) []protocol.Event {
	l, e := &d.lease.ledgers[side(t.Overlay)], d.lease.entryOf(t)
	removed := state == model.TagCancelled || state == model.TagAborted
	switch {
	case e == nil || state == model.TagHeld || e.state == applied || e.state == inDoubt:
		return events
	case e.isSettled():
		if !removed { // otherwise the settlement is still needed, to free a message group
			l.remove(t.Tag)
		}
		return events
	case e.state == settling && state == model.TagSettled:
		l.set(e, applied)
		return events
	case e.state == settling && state == model.TagUnknown:
		l.set(e, inDoubt)
	}
	why, then := backend.ByDeadline, backend.Lost
	switch state { //nolint:exhaustive // after the others the handler is cancelled
	case model.TagTimedOut:
		then = backend.NotExtended
	case model.TagCancelled:
		why = backend.ByCancel
	case model.TagAborted:
		why = backend.ByAbort
		then = backend.Aborted
	}
	if had := d.over[keyOf(t)]; had == backend.ByAbort || had == why || had.Removed() && !removed || !d.withdrawLocked(t, why) {
		return events
	}
	events = append(events, protocol.Event{What: backend.Withdrew, Ticket: t})
	if why != backend.ByCancel {
		events = append(events, protocol.Event{What: then, Ticket: t})
	}
	return events
}

func (d *consumer) tell(events []protocol.Event) {
	for _, e := range events {
		d.listener.Notify(e.What, e.Ticket)
	}
}

func (k *carrier) remove(all ...*consumer) {
	k.mu.Lock()
	defer k.mu.Unlock()
	for _, d := range all {
		delete(k.all, d)
	}
	if k.changed != nil {
		close(k.changed)
		k.changed = nil
	}
}

func (k *carrier) list() []*consumer {
	k.mu.Lock()
	defer k.mu.Unlock()
	return slices.Collect(maps.Keys(k.all))
}

// has reports whether match, which runs under consumer.mu, is true for a consumer. changed is closed when that may no longer be so.
func (k *carrier) has(match func(*consumer) bool) (found bool, changed <-chan struct{}) {
	k.mu.Lock()
	defer k.mu.Unlock()
	for d := range k.all {
		d.mu.Lock()
		found = found || match(d)
		d.mu.Unlock()
	}
	if k.changed == nil {
		k.changed = make(chan struct{})
	}
	return found, k.changed
}

// carries reports whether handlers depend on a claim.
func (k *carrier) carries() bool {
	found, _ := k.has(func(d *consumer) bool { return d.lease.givenUp == nil })
	return found
}

// expireCarried gives up the consumers whose lease is over. It then runs on a timer while there are others.
func (c *Client) expireCarried() {
	k, now := &c.carrier, c.leaseClock.checked()
	next := time.Duration(math.MaxInt64)
	var over []*consumer
	k.mu.Lock()
	for d := range k.all {
		d.mu.Lock()
		switch l := d.lease; {
		case l.givenUp != nil || l.phase == attached:
		case now >= l.until:
			over = append(over, d)
		default:
			next = min(next, l.until-now)
		}
		d.mu.Unlock()
	}
	if k.timer != nil {
		k.timer.Stop()
	}
	if next != math.MaxInt64 {
		k.timer = time.AfterFunc(min(next, k.lease/wakeChecks), c.expireCarried)
	}
	cause := leaseExpiry(k.lease)
	k.mu.Unlock()
	c.giveUp(over, cause)
}

// giveUp cancels the handlers of carried consumers.
func (c *Client) giveUp(all []*consumer, cause error) {
	if slices.ContainsFunc(all, func(d *consumer) bool { return !d.pulled && d.Err() == nil }) {
		c.Log.Warn("the session has ended, and running handlers are cancelled", "err", cause)
	}
	for _, d := range all {
		d.end(lostError{cause})
	}
	c.carrier.remove() // only to wake those who wait
}

// forgetCarried is giveUp for all consumers, when no server will have them.
func (c *Client) forgetCarried(cause error) {
	all := c.carrier.list()
	c.giveUp(all, cause)
	c.carrier.remove(all...)
}

// claimAll starts to claim the carried consumers in the current session, if there is one.
func (c *Client) claimAll() {
	s := c.current()
	if s == nil {
		return
	}
	k := &c.carrier
	k.mu.Lock()
	defer k.mu.Unlock()
	var all []*consumer
	for d := range k.all {
		d.mu.Lock()
		switch l := d.lease; {
		case l.phase != carried:
		case l.givenUp != nil && l.relayed.Length > 0: // its own client claims it
			delete(k.all, d)
		case s.register(d) == nil:
			d.s = s
			l.phase = claiming
			all = append(all, d)
		}
		d.mu.Unlock()
	}
	for _, group := range groupByClaim(all) {
		go s.claim(group) // ends with s at the latest
	}
}

// groupByClaim puts each consumer in a group of its own, except that the calls of Get of one session to one queue are one group.
func groupByClaim(all []*consumer) (groups [][]*consumer) {
	type origin struct {
		secret string
		queue  model.QueueID
	}
	gets := map[origin][]*consumer{}
	for _, d := range all {
		if d.pulled {
			from := origin{d.lease.secret, d.info.Queue.ID} // these do not change
			gets[from] = append(gets[from], d)
		} else {
			groups = append(groups, []*consumer{d})
		}
	}
	for _, group := range gets {
		slices.SortFunc(group, func(a, b *consumer) int { return cmp.Compare(a.ticket.Tag, b.ticket.Tag) })
		groups = append(groups, group)
	}
	return groups
}

// claim claims a group until that has an outcome, or s ends.
func (s *session) claim(group []*consumer) {
	for {
		_, err := s.claimOnce(context.Background(), group)
		switch {
		case err == nil || isLost(err):
			return
		case errors.Is(err, protocol.ErrDenied):
		case errors.Is(err, engine.ErrNotFound):
			err = lostError{errors.New("the broker no longer has its consumer")}
		case errors.Is(err, engine.ErrInvalid) || s.c.isClosing() || !slices.ContainsFunc(group, (*consumer).isWanted):
			err = lostError{err}
		default:
			select {
			case <-time.After(claimBackoff):
				continue
			case <-s.done:
				return
			}
		}
		if d := group[0]; !d.pulled && d.Err() == nil {
			s.c.Log.Warn("a consumer has not outlived its session, and its handlers are cancelled", "queue", d.lease.queue, "err", err)
		}
		for _, d := range group {
			d.end(err)
			s.unregister(d)
		}
		s.c.carrier.remove(group...)
		return
	}
}

func (d *consumer) isWanted() bool {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.lease.givenUp == nil
}

func (s *session) claimOnce(ctx context.Context, group []*consumer) ([]model.TagState, error) {
	a := group[0].claiming()
	a.Grace = s.graceOf(group[0].listener)
	if group[0].pulled {
		a.Claim.Tags = nil
		for _, d := range group {
			a.Gets = append(a.Gets, protocol.ClaimedGet{Consumer: d.id, Slot: d.ticket.Slot})
			a.Claim.Tags = append(a.Claim.Tags, d.ticket.Tag)
			a.Claim.LastTag = d.ticket.Tag
		}
	}
	got, err := sessionCall(ctx, s, protocol.Claim, a)
	if err == nil && len(got.States) != len(a.Claim.Tags) {
		err = engine.Invalid("Claimed.States", "has %d elements for %d deliveries", len(got.States), len(a.Claim.Tags))
	}
	if err != nil {
		return nil, err
	}
	for i, d := range group {
		if d.pulled {
			d.claimed(s, &got.Info, a.Claim.Tags[i:i+1], got.States[i:i+1])
		} else {
			d.claimed(s, &got.Info, a.Claim.Tags, got.States)
		}
	}
	return got.States, nil
}

// graceOf returns the grace of a consumer if the server has a use for it, and otherwise 0.
func (s *session) graceOf(l backend.Listener) time.Duration {
	if s.resumable {
		return 0
	}
	return backend.GraceOf(l)
}

func (d *consumer) claiming() protocol.Claiming {
	d.mu.Lock()
	defer d.mu.Unlock()
	l := d.lease
	x := backend.Claim{Queue: l.queue, QueueID: l.queueID, Options: l.options, Lease: l.relayed, LastTag: l.lastTag}
	x.Options.Prefetch = cmp.Or(d.resized.Load(), l.options.Prefetch)
	if l.relayed.Length > 0 {
		l.generation++
		x.Generation = l.generation
	} else {
		x.Generation = d.c.carrier.generation.Add(generationStep)
	}
	for _, e := range l.ledgers[0].entries {
		if e.state != gone {
			x.Tags = append(x.Tags, e.tag)
		}
	}
	a := protocol.Claiming{Consumer: d.id, Secret: l.secret, Stopped: d.stopped != nil || d.ended != nil, Aside: l.aside}
	switch {
	case a.Stopped || a.Aside:
	case l.prefetch[0].Op != 0:
		x.Room = int32(l.prefetch[0].Number)
	default:
		x.Room = cmp.Or(x.Options.Credit, x.Options.Prefetch)
	}
	a.Claim = x
	return a
}

// claimed attaches d to s, and sends what its former servers may have missed or lost.
func (d *consumer) claimed(s *session, info *backend.ConsumerInfo, tags []uint64, states []model.TagState) {
	c := d.c
	d.settings.CompareAndSwap(nil, &info.Queue) // a relayed consumer has none yet, and needs them even if s has ended
	d.mu.Lock()
	if d.lease.givenUp == nil && d.expiredLocked() { // settlements may have been refused meanwhile
		d.mu.Unlock()
		c.giveUp([]*consumer{d}, leaseExpiry(s.lease))
		d.mu.Lock()
	}
	l := d.lease
	if d.s != s || l.phase != claiming {
		d.mu.Unlock()
		return
	}
	var events []protocol.Event
	for i, tag := range tags {
		if e := l.ledgers[0].find(tag); e != nil {
			events = d.resolveLocked(backend.Ticket{Tag: tag, Slot: e.slot}, states[i], events)
		}
	}
	l.phase = attached
	d.settings.Store(&info.Queue)
	d.claimedID.Store(uint64(info.ID))
	d.resendLocked()
	d.reportFreedLocked() // Deliveries can precede the answer, and may have used up the window.
	l.announce()
	givenUp, tell := l.givenUp != nil, d.ended == nil && d.attached
	closing := protocol.Closing{Consumer: d.id, Lost: d.countsFailureLocked()}
	closing.Leave = l.relayed.Length > 0
	d.mu.Unlock()
	if givenUp {
		_, _ = sessionCall(context.Background(), s, protocol.Close, closing) // if s ends first, so does the lease
		s.unregister(d)
	}
	c.carrier.removeIfAttached(d)
	if tell {
		d.tell(events)
		d.listener.Notify(backend.Answered, backend.Ticket{})
		d.listener.Wake()
	}
}

// removeIfAttached does nothing if the session that has just claimed d has ended already.
func (k *carrier) removeIfAttached(d *consumer) {
	k.mu.Lock()
	d.mu.Lock()
	if d.lease.phase == attached {
		delete(k.all, d)
	}
	d.mu.Unlock()
	k.mu.Unlock()
	k.remove()
}

func (d *consumer) resendLocked() {
	l, now := d.lease, d.c.Clock.Now()
	for i, cmd := range l.prefetch { // first, since the queue fills the room that an ack makes
		if cmd.Op != 0 && d.ended == nil && (i == 0 || !l.overlayUnknown) {
			d.writeLocked(&cmd)
		}
	}
	for i := range l.ledgers[0].entries {
		switch e := &l.ledgers[0].entries[i]; {
		case e.isSettled():
			e.round = l.ledgers[0].round
			d.writeLocked(new(l.ledgers[0].command(e)))
		case l.ledgers[0].deadline(e) > now:
			by := min(time.Duration(l.ledgers[0].deadline(e)-now), model.MaxAckDeadline)
			t := backend.Ticket{Tag: e.tag, Slot: e.slot}
			d.writeLocked(&protocol.Command{Op: protocol.OpExtend, Settlement: backend.Settlement{Ticket: t, Pause: by}})
		}
	}
}

// awaitReleased waits until the consumers of a queue that were given up are closed. They may be exclusive, or the active one.
func (c *Client) awaitReleased(ctx context.Context, queue string) {
	var late <-chan time.Time
	for {
		found, changed := c.carrier.has(func(d *consumer) bool { return d.lease.givenUp != nil && d.lease.queue == queue })
		if !found {
			return
		}
		if late == nil {
			late = time.After(releaseTimeout)
		}
		select {
		case <-changed:
		case <-late:
			return
		case <-ctx.Done():
			return
		}
	}
}

// awaitClosed waits until a consumer that was given up has been claimed and closed, which takes as long as its queue has no quorum. Its
// successor would otherwise get later messages before the requeued ones.
func (c *Client) awaitClosed(ctx context.Context, lost *consumer) {
	for {
		dropping := c.dropping.Load() > 0 // the carrier may be about to get it
		found, changed := c.carrier.has(func(d *consumer) bool { return d == lost })
		if !found && !dropping {
			return
		}
		if !found && c.dropping.Load() == 0 { // that drop may have announced its end before changed was made
			continue
		}
		if _, woken := chans.Await(ctx, changed); !woken {
			return
		}
	}
}

// hurried limits the backoff between two attempts to connect while a lease is running out. A deploy may take half of the lease.
func (c *Client) hurried(backoff time.Duration) time.Duration {
	const attemptsPerLease = 50
	if s := c.current(); s != nil && s.hasLeases() {
		return min(backoff, s.lease/attemptsPerLease)
	}
	until, lease := c.carrier.firstExpiry(c.leaseClock.now())
	if until == math.MaxInt64 {
		return backoff
	}
	return min(backoff, lease/attemptsPerLease)
}

// endCarried ends the carried consumers of a client that closes. The queues keep them until their lease is over.
func (c *Client) endCarried() {
	all := c.carrier.list()
	for _, d := range all {
		d.end(engine.ErrClosed)
	}
	c.carrier.remove(all...)
	c.expireCarried() // this stops the timer
}
