package node

import (
	"context"
	"math/bits"
	"slices"
	"sync"
	"sync/atomic"

	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/admit"
	"github.com/boursemq/bourse/internal/chans"
	"github.com/boursemq/bourse/internal/invariant"
	"github.com/boursemq/bourse/internal/local"
	"github.com/boursemq/bourse/internal/machine"
	"github.com/boursemq/bourse/internal/payload"
)

// Many callers of Publish at once, in one process. With a thousand of them the time goes to cache misses: on the stack of each caller,
// and on what each waits for. So a caller only checks and routes its message, and takes a seat in a convoy. The log's writer appends all
// seats just before it writes, and one broadcast wakes all callers. Each message still is a command of its own.
//
// A convoy handles one outcome only: the message is stored. With any other the seat becomes a publication, as if its caller had been
// alone, and the caller goes on with that.

const (
	convoyFrom  = 32  // unconfirmed publishes; with fewer a caller stays alone
	convoySeats = 64  // one for each bit of a uint64
	maxStops    = 16  // convoys that are open at the same time
	stopEach    = 128 // unconfirmed publishes for each of them, so that they still fill
)

// convoys is where callers join a convoy. When they are many, each processor uses a stop of its own. With one stop for all, its lock
// and its seats would move between the caches of the processors all the time.
type convoys struct {
	log     *local.Log    // nil: there are no convoys; fixed by start, as from and each are
	from    int64         // convoyFrom; tests set it lower
	each    int64         // stopEach; likewise
	seats   sync.Pool     // of *[convoySeats]seat, cleared
	numbers sync.Pool     // of *uint32, which choose a stop. Each processor gets its own number back from the pool
	drawn   atomic.Uint32 // the last of these numbers
	served  atomic.Uint32 // stops that are worth using, see adapt; 0: the first one at most
	stops   [maxStops]stop
}

// stop is where one convoy at a time is open.
type stop struct {
	_    [64]byte   // keeps the stops on different cache lines
	mu   sync.Mutex // guards open, and its n, watched and free seats; leaf lock
	open *convoy    // has a free seat and has not departed; nil: none
}

// leavesStop is a stop as the Locker of convoy.woken. A caller does not need the lock again when it is woken.
type leavesStop stop

func (s *leavesStop) Lock()   {}
func (s *leavesStop) Unlock() { s.mu.Unlock() }

// seat is one message of a convoy.
type seat struct {
	message   machine.Message
	ctx       context.Context // the caller's; a convoy never calls it
	made      uint64          // this field and those below are as in publication
	targets   []machine.QueueID
	few       [2]machine.QueueID
	abandoned bool
}

// convoy is up to convoySeats messages that go into one batch of the log. It is the Proposal of each of them.
//
// A seat counts at the in-flight limit until the convoy ends, or until it becomes a publication. That holds for an abandoned one too, or
// convoys would pile up without a limit before a disk that hangs.
type convoy struct {
	node    *Node
	stop    *stop
	made    uint64          // the ids that the broker makes for its seats begin behind this number
	began   machine.Instant // when the first seat was taken. A reading of the clock for each would cost a twelfth of the speed
	n       int             // seats that are taken
	watched <-chan struct{} // of a context whose end one caller waits for, in place of all who share it; nil: none
	ended   chan struct{}   // closed by end
	woken   sync.Cond       // told by end, and at the end of the watched context

	// Owned by the writer during depart, and then by the commit goroutine.
	at       machine.Instant // when it departed: the time of its commands
	coming   uint64          // a bit for each seat that AppendTo has yet to encode
	appended uint64          // a bit for each seat that is in the log and has no answer yet
	stored   uint64          // a bit for each seat that is stored

	mu       invariant.Mutex // guards below, and seats that are taken; taken before the locks of the log
	seats    *[convoySeats]seat
	departed bool
	alone    *[convoySeats]*syncPublish // the seats that have become publications; nil: none has
	refused  uint64                     // a bit for each of them that the log did not take, so that its caller must submit it
	over     atomic.Bool                // the convoy has ended: seats is nil, and no field changes any more
}

// start allows convoys if the engine is the local one and the clock that of the system. The clock of a program must not run on the writer.
func (cs *convoys) start(n *Node) {
	if n.Mode.Alone() && n.Clock.IsSystem() {
		cs.log = n.Placement.First.Local
		cs.from, cs.each = convoyFrom, stopEach
	}
}

// takes reports whether a convoy is worth trying for m. A body that may be compressed stays with its caller, who does that work.
func (cs *convoys) takes(n *Node, m *machine.Message) bool {
	return cs.log != nil && len(m.Body) < payload.LeastCompressed && !m.Transient && m.Delay == 0 && m.DeliverAt.IsZero() &&
		(cs.served.Load() > 0 || n.Gate.Loaded().Count() >= cs.from) // the first is cheaper, since it seldom changes
}

// near returns the stop for the caller's processor.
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
	sleeps  role = iota // it waits for convoy.woken
	selects             // it waits for the end of the convoy or of its context
	watches             // the same, and it passes the end of its context on to those that sleep
)

// takeSeat seats m in a convoy. If the caller sleeps, the lock of the stop is still held, and it must wait for convoy.woken at once.
//
// Without a seat nothing has happened, and the caller must publish m alone. That is so for all messages that are refused, go nowhere or
// into memory, or must wait at a limit.
func (n *Node) takeSeat(ctx context.Context, m *machine.Message) (t ticket) {
	if n.checkMessage(m) != nil || ctx.Err() != nil {
		return t
	}
	var targets []machine.QueueID
	if known := n.routeCache.slot(m.RoutingKey).Load(); m.Exchange == "" && known.is(n.Routes.Load(), m.RoutingKey) {
		if known.durable {
			targets = []machine.QueueID{known.queue} // on the stack, unlike the result of route
		}
	} else {
		if m.ID == "" { // the route may depend on it
			t.made = n.made.Add(1)
		}
		targets = n.durableTargets(m, n.messageID(t.made))
	}
	if len(targets) == 0 {
		n.convoys.adapt(n) // no convoy may follow for long
		return t
	}
	t.done = ctx.Done()
	if n.Gate.Crowded() || !n.Gate.Enter(int64(len(m.Body)), false) {
		return t
	}

	at := n.convoys.near()
	at.mu.Lock()
	if at.open == nil {
		at.open = n.newConvoy(at)
	}
	c := at.open
	t.convoy, t.seat = c, c.n
	if m.ID == "" && t.made == 0 {
		t.made = c.made + 1 + uint64(t.seat)
	}
	s := &c.seats[t.seat]
	s.message, s.ctx, s.made, s.targets = *m, ctx, t.made, append(s.few[:0], targets...)
	if c.n++; c.n == convoySeats {
		at.open = nil
	}
	switch {
	case t.done != nil && c.watched == nil:
		c.watched, t.role = t.done, watches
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

// durableTargets routes m. It returns nil unless all queues that m goes to are in the log on disk.
func (n *Node) durableTargets(m *machine.Message, made machine.MessageID) []machine.QueueID {
	targets, err := n.route(m, made, nil)
	if err != nil || slices.ContainsFunc(targets, func(id machine.QueueID) bool { return n.Placement.Of(id) != n.Placement.First }) {
		return nil
	}
	return targets
}

// adapt sets the number of stops by the load.
func (cs *convoys) adapt(n *Node) {
	if served := uint32(min(n.Gate.Loaded().Count()/cs.each, maxStops)); served != cs.served.Load() {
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

// await waits for the end of the convoy or of the caller's context, and returns what Publish does.
func (t ticket) await(ctx context.Context, m *machine.Message) error {
	c := t.convoy
	select {
	case <-c.ended:
	case <-t.done:
		if t.role == watches {
			c.stop.mu.Lock()
			c.watched = nil // or a caller with the same context could fall asleep after the broadcast
			c.stop.mu.Unlock()
			c.woken.Broadcast()
		}
	}
	if c.allStored() {
		return nil
	}
	return c.outcome(ctx, m, t.seat)
}

// outcome is what Publish returns for seat i, after the convoy or ctx has ended.
func (c *convoy) outcome(ctx context.Context, m *machine.Message, i int) error {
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
	return publishError(m, ctx.Err())
}

// depart closes the convoy and proposes its messages. It runs on the log's writer, so no answer comes before it has returned. From the
// first message that the log does not take at once, the callers propose their messages themselves: they can wait, or get the error.
func (c *convoy) depart(propose local.ProposeMany) {
	c.stop.mu.Lock()
	if c.stop.open == c {
		c.stop.open = nil
	}
	c.stop.mu.Unlock()

	c.mu.Lock()
	c.departed, c.at = true, c.node.Now()
	var wanted uint64
	for i := range c.n {
		if !c.seats[i].abandoned {
			wanted |= 1 << i
		}
	}
	c.coming, c.refused = wanted, wanted
	for range propose(c, bits.OnesCount64(wanted)) {
		c.refused &= c.refused - 1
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

// AppendTo implements Proposal.
func (c *convoy) AppendTo(dst []byte) []byte {
	s := &c.seats[bits.TrailingZeros64(c.coming)]
	c.coming &= c.coming - 1
	dst = machine.AppendHeader(dst, machine.CmdEnqueue, c.at)
	dst = machine.AppendTargets(dst, s.targets)
	return machine.AppendCompressed(dst, &s.message, nil, c.node.messageID(s.made), nil)
}

// Durable implements Proposal.
func (c *convoy) Durable() bool { return true }

// Patience implements storage.Impatient. The writer must not wait for room, since it is the one that makes it.
func (c *convoy) Patience() context.Context { return chans.Ended }

// Done implements Proposal. Answers come in the order of the seats.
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

// leaveLocked makes a publication of seat i, which takes over its place at the in-flight limit.
func (c *convoy) leaveLocked(i int) *syncPublish {
	s, w := &c.seats[i], c.node.newSyncPublish(&c.seats[i].message)
	p := &w.pub
	p.ctx, p.made, p.at, p.began, p.targets = s.ctx, s.made, c.at, c.began, append(p.few[:0], s.targets...)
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

// Wakes implements local.Waker.
func (c *convoy) Wakes() bool { return true }
