package embedded

import (
	"context"
	"math/bits"
	"slices"
	"sync"
	"sync/atomic"

	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/admit"
	"github.com/boursemq/bourse/internal/backend"
	"github.com/boursemq/bourse/internal/chans"
	"github.com/boursemq/bourse/internal/invariant"
	"github.com/boursemq/bourse/internal/localengine"
	"github.com/boursemq/bourse/internal/machine"
	"github.com/boursemq/bourse/internal/model"
	"github.com/boursemq/bourse/internal/payload"
)

// A convoy batches concurrent calls of Publish in a single process. With a thousand callers, most time goes to cache misses on each
// caller's stack and on the channel that it waits for. So a caller only validates and routes its message and takes a seat in a convoy. The
// log's writer appends all seats just before it writes, and one broadcast wakes all callers. Each message is still a separate command.
//
// A convoy handles only one outcome: the message is stored. With any other outcome the seat becomes an ordinary publication, and its caller
// continues as if it had published alone.

const (
	convoyFrom  = 32       // with fewer unconfirmed publishes, callers publish alone
	convoyBody  = 16 << 10 // bytes from which a body stays with its caller, because copying it costs far more than waiting alone
	convoySeats = 64       // one for each bit of a uint64
	maxStops    = 16       // convoys that can be open at the same time
	stopEach    = 128      // unconfirmed publishes per stop in use, so that convoys still fill up
)

// convoys holds the stops where callers join a convoy. Under high load each CPU uses its own stop, because the lock and the seats of a
// single stop would bounce between the CPU caches.
type convoys struct {
	log     *localengine.Log // nil: convoys are disabled; fixed by start, like from and each
	from    int64            // convoyFrom; tests set it lower
	each    int64            // stopEach; likewise
	seats   sync.Pool        // of *[convoySeats]seat, cleared
	numbers sync.Pool        // of *uint32, which select a stop; the pool gives each CPU its own number back
	drawn   atomic.Uint32    // the last of these numbers
	served  atomic.Uint32    // the number of stops in use, see adapt; 0: at most the first
	stops   [maxStops]stop
}

// stop has at most one open convoy.
type stop struct {
	_    [64]byte   // keeps the stops on different cache lines
	mu   sync.Mutex // guards open, and its n, watched and free seats; leaf lock
	open *convoy    // has a free seat and has not departed; nil: none
}

// leavesStop is a stop as the Locker of convoy.woken. Lock does nothing, because a woken caller does not need the lock again.
type leavesStop stop

func (s *leavesStop) Lock()   {}
func (s *leavesStop) Unlock() { s.mu.Unlock() }

// seat is one message of a convoy.
type seat struct {
	message   model.Message
	body      *model.Compressed // compressed by the caller, and released by depart; nil: message.Body is stored
	ctx       context.Context   // the caller's; a convoy never calls it
	made      uint64            // this and the following fields are as in publication
	targets   []model.QueueID
	few       [2]model.QueueID
	abandoned bool
}

// convoy is up to convoySeats messages that go into one batch of the log. It is the engine.Proposal of each of them.
//
// A seat counts against the in-flight limit until the convoy ends or the seat becomes a publication. So does an abandoned seat; otherwise
// convoys would pile up without bound while the disk hangs.
type convoy struct {
	node    *Node
	stop    *stop
	made    uint64          // the generated message ids of its seats start after this number
	began   model.Instant   // when the first seat was taken; reading the clock per seat would cost 8% of the throughput
	n       int             // seats that are taken
	watched <-chan struct{} // Done of a context that one caller watches for all who share it; nil: none
	ended   chan struct{}   // closed by end
	woken   sync.Cond       // broadcast by end, and when the watched context ends

	// Owned by the writer during depart, and then by the commit goroutine.
	at       model.Instant // when it departed: the time of its commands
	coming   uint64        // a bit for each seat that AppendTo has yet to encode
	appended uint64        // a bit for each seat that is in the log and has no answer yet
	stored   uint64        // a bit for each seat that is stored

	mu       invariant.Mutex // guards below, and seats that are taken; taken before the locks of the log
	seats    *[convoySeats]seat
	departed bool
	alone    *[convoySeats]*syncPublish // the seats that have become publications; nil: none has
	refused  uint64                     // a bit for each of those that the log refused, so that its caller must submit it
	over     atomic.Bool                // the convoy has ended: seats is nil, and no field changes any more
}

// start enables convoys for the local engine with the system clock. A custom clock is user code and must not run on the log's writer.
func (cs *convoys) start(n *Node) {
	if n.Mode.Alone() && n.Clock.IsSystem() {
		cs.log = n.Placement.First.Log.Local()
		cs.from = convoyFrom
		cs.each = stopEach
	}
}

// takes reports whether m should try a convoy.
func (cs *convoys) takes(n *Node, m *model.Message) bool {
	return cs.log != nil && len(m.Body) < convoyBody && !m.Transient && m.Delay == 0 && m.DeliverAt.IsZero() && m.Retry == nil &&
		m.MoreKeys == nil &&
		(cs.served.Load() > 0 || n.Gate.InFlight().Count() >= cs.from) // served is cheaper to read, because it seldom changes
}

// near returns the stop for the caller's CPU.
func (cs *convoys) near() *stop {
	served := cs.served.Load()
	if served <= 1 {
		return &cs.stops[0]
	}
	number, ok := cs.numbers.Get().(*uint32)
	if !ok {
		number = new(uint32)
		*number = cs.drawn.Add(1)
	}
	cs.numbers.Put(number)
	return &cs.stops[*number%served]
}

// ticket is what a caller knows of its seat.
type ticket struct {
	convoy *convoy // nil: it has no seat
	seat   int
	made   uint64          // as in publication
	done   <-chan struct{} // of its context
	role   role
}

// role is what a caller does while it waits.
type role uint8

const (
	sleeps  role = iota // waits for convoy.woken
	selects             // waits for the end of the convoy or of its context
	watches             // like selects, and wakes the sleepers when the shared context ends
)

// takeSeat puts m into a convoy. If the role is sleeps, the stop's lock is still held, and the caller must wait for convoy.woken at once.
//
// A ticket without a convoy means that the caller must publish m alone. That applies to every message that is invalid, is unroutable, goes
// to a transient queue, or must wait at a limit.
func (n *Node) takeSeat(ctx context.Context, m *model.Message) (t ticket) {
	if n.checkMessage(m) != nil || ctx.Err() != nil {
		return t
	}
	var targets []model.QueueID
	if known := n.routeCache.slot(m.RoutingKey).Load(); m.Exchange == "" && known.is(n.Routes.Load(), m.RoutingKey) {
		if known.durable {
			targets = []model.QueueID{known.queue} // on the stack, unlike the result of route
		}
	} else {
		if m.ID == "" { // the route may depend on it
			t.made = n.made.Add(1)
		}
		targets = n.durableTargets(m, n.messageID(t.made))
	}
	if len(targets) == 0 {
		n.convoys.adapt(n) // newConvoy, which also adapts, may not be called for a long time
		return t
	}
	t.done = ctx.Done()
	if n.Gate.Crowded() || !n.Gate.Enter(int64(len(m.Body)), false) {
		return t
	}

	body := n.Compress(m.Body)
	at := n.convoys.near()
	at.mu.Lock()
	if at.open == nil {
		at.open = n.newConvoy(at)
	}
	c := at.open
	t.convoy = c
	t.seat = c.n
	if m.ID == "" && t.made == 0 {
		t.made = c.made + 1 + uint64(t.seat)
	}
	s := &c.seats[t.seat]
	s.message = *m
	s.body = body
	s.ctx = ctx
	s.made = t.made
	s.targets = append(s.few[:0], targets...)
	c.n++
	if c.n == convoySeats {
		at.open = nil
	}
	switch {
	case t.done != nil && c.watched == nil:
		c.watched = t.done
		t.role = watches
	case t.seat == 0 || t.done != nil && t.done != c.watched:
		t.role = selects
	default:
		return t
	}
	at.mu.Unlock()
	if t.seat == 0 && !n.convoys.log.BeforeWrite(c.depart) {
		c.depart(refuseAll)
	}
	return t
}

// durableTargets routes m. It returns nil unless all its queues are in the log on disk.
func (n *Node) durableTargets(m *model.Message, made model.MessageID) []model.QueueID {
	targets, err := n.route(m, made, nil)
	if err != nil || slices.ContainsFunc(targets, func(id model.QueueID) bool { return n.Placement.Of(id) != n.Placement.First }) {
		return nil
	}
	return targets
}

// adapt sets the number of stops in use according to the load.
func (cs *convoys) adapt(n *Node) {
	if served := uint32(min(n.Gate.InFlight().Count()/cs.each, maxStops)); served != cs.served.Load() {
		cs.served.Store(served)
	}
}

func (n *Node) newConvoy(at *stop) *convoy {
	n.convoys.adapt(n)
	seats, ok := n.convoys.seats.Get().(*[convoySeats]seat)
	if !ok {
		seats = new([convoySeats]seat)
	}
	c := &convoy{node: n, stop: at, made: n.made.Add(convoySeats) - convoySeats, began: n.Now(), seats: seats, ended: make(chan struct{})}
	c.woken.L = (*leavesStop)(at)
	return c
}

func refuseAll(engine.Proposal, int) int { return 0 }

// allStored reports whether the convoy has ended, and no seat has become a publication.
func (c *convoy) allStored() bool { return c.over.Load() && c.alone == nil }

// await waits for the end of the convoy or of the caller's context, and returns the result of Publish.
func (t ticket) await(ctx context.Context, m *model.Message) error {
	c := t.convoy
	select {
	case <-c.ended:
	case <-t.done:
		if t.role == watches {
			c.stop.mu.Lock()
			c.watched = nil // otherwise a caller with the same context could go to sleep after the broadcast
			c.stop.mu.Unlock()
			c.woken.Broadcast()
		}
	}
	if c.allStored() {
		return nil
	}
	return c.outcome(ctx, m, t.seat)
}

// outcome returns the result of Publish for seat i, after the convoy or ctx has ended.
func (c *convoy) outcome(ctx context.Context, m *model.Message, i int) error {
	var w *syncPublish
	c.mu.Lock()
	over, departed, refused := c.over.Load(), c.departed, c.refused&(1<<i) != 0
	if c.alone != nil {
		w = c.alone[i]
	}
	if w == nil && !over {
		c.seats[i].abandoned = true // body and headers belong to the caller again
	}
	c.mu.Unlock()
	switch {
	case w != nil:
		if refused {
			if err := c.node.Guard.Shield(ctx).Err(); err != nil {
				w.pub.finish(err)
			} else {
				w.pub.submit()
			}
		}
		return w.result(ctx, m)
	case over:
		return nil
	case departed:
		return unknownOutcome(ctx, m)
	}
	c.node.Meters.Failed.Add(1)
	return backend.PublishError(m, ctx.Err())
}

// depart closes the convoy and proposes its messages. It runs on the log's writer, so no answer arrives before it returns. If the log does
// not take a message at once, that one and the following ones are left to their callers, which can wait or get the error.
func (c *convoy) depart(propose localengine.ProposeMany) {
	c.stop.mu.Lock()
	if c.stop.open == c {
		c.stop.open = nil
	}
	c.stop.mu.Unlock()

	c.mu.Lock()
	c.at = c.node.Now()
	c.departed = true
	var wanted uint64
	for i := range c.n {
		if !c.seats[i].abandoned {
			wanted |= 1 << i
		}
	}
	c.coming = wanted
	c.refused = wanted
	for range propose(c, bits.OnesCount64(wanted)) {
		c.refused &= c.refused - 1
	}
	for i := range c.n {
		payload.Release(c.seats[i].body)
	}
	c.appended = wanted &^ c.refused
	for left := c.refused; left != 0; left &= left - 1 {
		c.leaveLocked(bits.TrailingZeros64(left))
	}
	c.mu.Unlock()
	if c.appended == 0 {
		c.end()
	}
}

func (c *convoy) AppendTo(dst []byte) []byte {
	s := &c.seats[bits.TrailingZeros64(c.coming)]
	c.coming &= c.coming - 1
	dst = model.AppendHeader(dst, model.CmdEnqueue, c.at)
	dst = model.AppendTargets(dst, s.targets)
	return model.AppendCompressed(dst, &s.message, s.body, c.node.messageID(s.made), nil)
}

func (c *convoy) Durable() bool { return true }

// Patience implements storage.Impatient. The writer must not wait for room in the log, because only the writer frees it.
func (c *convoy) Patience() context.Context { return chans.Ended }

// Done is called once for each appended seat, in the order of the seats.
func (c *convoy) Done(a engine.Answer, err error) {
	i := bits.TrailingZeros64(c.appended)
	c.appended &^= 1 << i
	if err == nil && a.Code == machine.AnswerOK {
		c.stored |= 1 << i
	} else {
		c.mu.Lock()
		w := c.leaveLocked(i)
		c.mu.Unlock()
		w.pub.Done(a, err)
	}
	if c.appended == 0 {
		c.end()
	}
}

// leaveLocked converts seat i to a publication, which takes over its share of the in-flight limit.
func (c *convoy) leaveLocked(i int) *syncPublish {
	s, w := &c.seats[i], c.node.newSyncPublish(&c.seats[i].message)
	p := &w.pub
	p.ctx = s.ctx
	p.made = s.made
	p.at = c.at
	p.began = c.began
	p.targets = append(p.few[:0], s.targets...)
	p.abandoned.Store(s.abandoned)
	if c.alone == nil {
		c.alone = new([convoySeats]*syncPublish)
	}
	c.alone[i] = w
	return w
}

// end does for the remaining seats what publication.finish does, and wakes the callers.
func (c *convoy) end() {
	n, seats := c.node, c.seats
	stored := uint64(bits.OnesCount64(c.stored))
	number := n.published.Add(stored) - stored
	var leaves admit.Load
	for i := range c.n {
		if c.alone == nil || c.alone[i] == nil {
			leaves += admit.LoadOf(int64(len(seats[i].message.Body)))
		}
		if c.stored&(1<<i) != 0 {
			number++
			n.timeConfirm(number, c.began)
		}
	}
	n.Gate.ReleaseAll(leaves)

	c.mu.Lock()
	c.seats = nil
	c.over.Store(true)
	c.mu.Unlock()
	c.woken.Broadcast()
	close(c.ended)
	clear(seats[:c.n])
	n.convoys.seats.Put(seats)
}

// Wakes implements localengine.Waker.
func (c *convoy) Wakes() bool { return true }
