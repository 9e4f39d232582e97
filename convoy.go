package bourse

import (
	"context"
	"math/bits"
	"slices"
	"sync"
	"sync/atomic"

	"github.com/boursemq/bourse/internal/invariant"
	"github.com/boursemq/bourse/internal/machine"
)

// Many callers of Publish at once, in one process. With a thousand of them the time goes to cache misses: on the stack of each caller,
// and on what each waits for. So a caller only checks and routes its message, and takes a seat in a convoy. The log's writer appends all
// seats just before it writes, and one closed channel wakes all callers. Each message still is a command of its own.
//
// A convoy handles one outcome only: the message is stored. With any other the seat becomes a publication, as if its caller had been
// alone, and the caller goes on with that.

const (
	convoyFrom  = 32 // unconfirmed publishes; with fewer a caller stays alone
	convoySeats = 64 // one for each bit of a uint64
)

// convoys is where callers join a convoy.
type convoys struct {
	log   *localShard // nil: there are no convoys; fixed by start, as from is
	from  int64       // convoyFrom; tests set it lower
	seats sync.Pool   // of *[convoySeats]seat, cleared

	mu   sync.Mutex // guards open, and its n, watched and free seats; leaf lock
	open *convoy    // has a free seat and has not departed; nil: none
}

// seat is one message of a convoy.
type seat struct {
	message   Message
	ctx       context.Context // the caller's; a convoy never calls it
	made      uint64          // this field and those below are as in publication
	targets   []queueID
	few       [2]queueID
	abandoned bool
}

// convoy is up to convoySeats messages that go into one batch of the log. It is the Proposal of each of them.
//
// A seat counts at the in-flight limit until the convoy ends, or until it becomes a publication. That holds for an abandoned one too, or
// convoys would pile up without a limit before a disk that hangs.
type convoy struct {
	b       *Broker
	began   instant         // when the first seat was taken. A reading of the clock for each would cost a twelfth of the speed
	n       int             // seats that are taken
	watched <-chan struct{} // of a context whose end one caller waits for, in place of all who share it; nil: none
	ended   chan struct{}   // closed by end
	woken   chan struct{}   // closed by end, or at the end of the watched context

	// Owned by the writer during depart, and then by the commit goroutine.
	at       instant // when it departed: the time of its commands
	next     int     // the seat that is being appended
	appended uint64  // a bit for each seat that is in the log and has no answer yet
	stored   uint64  // a bit for each seat that is stored

	mu       invariant.Mutex // guards below, and seats that are taken; taken before the locks of the log
	seats    *[convoySeats]seat
	departed bool
	awake    bool                   // woken is closed
	alone    *[convoySeats]*waiting // the seats that have become publications; nil: none has
	refused  uint64                 // a bit for each of them that the log did not take, so that its caller must submit it
	over     atomic.Bool            // the convoy has ended: seats is nil, and no field changes any more
}

// start allows convoys if the engine is the local one and the clock that of the system. The clock of a program must not run on the writer.
func (v *convoys) start(b *Broker) {
	if _, local := b.engine.(*localEngine); local && b.clock.keeps == keepsSystem {
		v.log, _ = b.placement.first.log.(*localShard)
		v.from = convoyFrom
	}
}

// takes reports whether a convoy is worth trying for m. A body that may be compressed stays with its caller, who does that work.
func (v *convoys) takes(b *Broker, m *Message) bool {
	return v.log != nil && len(m.Body) < compressLeast && !m.Transient && m.Delay == 0 && m.DeliverAt.IsZero() &&
		b.inFlight.loaded().count() >= v.from
}

// publishInConvoy is publish. If took is false nothing has happened, and the caller must publish m alone. That is so for all messages
// that are refused, go nowhere or into memory, or must wait at a limit.
func (b *Broker) publishInConvoy(ctx context.Context, m *Message) (made machine.MessageID, took bool, err error) {
	if b.checkMessage(m) != nil || ctx.Err() != nil {
		return made, false, nil
	}
	made.Instance = b.instance
	if m.ID == "" {
		made.Number = b.made.Add(1)
	}
	var targets []queueID
	if known := b.routeCache.place(m.RoutingKey).Load(); m.Exchange == "" && known.is(b.topology.Load(), m.RoutingKey) {
		if known.durable {
			targets = []queueID{known.queue} // on the stack, unlike the result of route
		}
	} else {
		targets = b.durableTargets(m, made)
	}
	if len(targets) == 0 {
		return made, false, nil
	}
	done := ctx.Done()
	if b.inFlight.crowded() || !b.inFlight.enter(int64(len(m.Body)), false) {
		return made, false, nil
	}

	v := &b.convoys
	v.mu.Lock()
	if v.open == nil {
		v.open = b.newConvoy()
	}
	c := v.open
	i := c.n
	s := &c.seats[i]
	s.message, s.ctx, s.made, s.targets = *m, ctx, made.Number, append(s.few[:0], targets...)
	shares := done != nil && done == c.watched
	watches := done != nil && c.watched == nil
	if watches {
		c.watched = done
	}
	if c.n++; c.n == convoySeats {
		v.open = nil
	}
	v.mu.Unlock()

	if i == 0 && !v.log.beforeWrite(c.depart) {
		c.depart(refuseAll)
	}
	switch {
	case shares:
		<-c.woken
	case done == nil:
		<-c.ended
	default:
		c.await(done, watches)
	}
	if c.over.Load() && c.alone == nil {
		return made, true, nil
	}
	return made, true, c.outcome(ctx, m, i)
}

// durableTargets routes m. It returns nil unless all queues that m goes to are in the log on disk.
func (b *Broker) durableTargets(m *Message, made machine.MessageID) []queueID {
	targets, err := b.route(m, made, nil)
	if err != nil || slices.ContainsFunc(targets, func(id queueID) bool { return b.placement.of(id) != b.placement.first }) {
		return nil
	}
	return targets
}

func (b *Broker) newConvoy() *convoy {
	seats, ok := b.convoys.seats.Get().(*[convoySeats]seat)
	if !ok {
		seats = new([convoySeats]seat)
	}
	return &convoy{b: b, began: b.now(), seats: seats, ended: make(chan struct{}), woken: make(chan struct{})}
}

func refuseAll(Proposal) error { return ErrClosed }

// await waits for the end of the convoy or of a context. The caller that watches passes the end of its context on.
func (c *convoy) await(done <-chan struct{}, watches bool) {
	select {
	case <-c.ended:
	case <-done:
		if watches {
			c.mu.Lock()
			defer c.mu.Unlock()
			c.wakeLocked()
		}
	}
}

func (c *convoy) wakeLocked() {
	if !c.awake {
		c.awake = true
		close(c.woken)
	}
}

// outcome is what Publish returns for seat i, after the convoy or ctx has ended.
func (c *convoy) outcome(ctx context.Context, m *Message, i int) error {
	var w *waiting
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
			if err := c.b.shield(ctx).Err(); err != nil {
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
	c.b.meters.failed.Add(1)
	return publishError(m, ctx.Err())
}

// depart closes the convoy and proposes its messages. It runs on the log's writer, so no answer comes before it has returned. From the
// first message that the log does not take at once, the callers propose their messages themselves: they can wait, or get the error.
func (c *convoy) depart(propose func(Proposal) error) {
	v := &c.b.convoys
	v.mu.Lock()
	if v.open == c {
		v.open = nil
	}
	v.mu.Unlock()

	c.mu.Lock()
	c.departed, c.at = true, c.b.now()
	for c.next = 0; c.next < c.n; c.next++ {
		switch bit := uint64(1) << c.next; {
		case c.seats[c.next].abandoned:
		case c.refused == 0 && propose(c) == nil:
			c.appended |= bit
		default:
			c.refused |= bit
			c.leaveLocked(c.next)
		}
	}
	c.mu.Unlock()
	if c.appended == 0 {
		c.end()
	}
}

// AppendTo implements Proposal.
func (c *convoy) AppendTo(dst []byte) []byte {
	s := &c.seats[c.next]
	dst = machine.AppendHeader(dst, machine.CmdEnqueue, c.at)
	dst = machine.AppendTargets(dst, s.targets)
	return appendMessage(dst, &s.message, nil, machine.MessageID{Instance: c.b.instance, Number: s.made}, nil)
}

// Durable implements Proposal.
func (c *convoy) Durable() bool { return true }

var endedContext = func() context.Context {
	ctx, cancel := context.WithCancel(context.Background())
	cancel()
	return ctx
}()

// Patience implements storage.Impatient. The writer must not wait for room, since it is the one that makes it.
func (c *convoy) Patience() context.Context { return endedContext }

// Done implements Proposal. Answers come in the order of the seats.
func (c *convoy) Done(a Answer, err error) {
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
func (c *convoy) leaveLocked(i int) *waiting {
	s, w := &c.seats[i], c.b.newWaiting(&c.seats[i].message)
	p := &w.pub
	p.ctx, p.made, p.at, p.began, p.targets = s.ctx, s.made, c.at, c.began, append(p.few[:0], s.targets...)
	p.abandoned.Store(s.abandoned)
	if c.alone == nil {
		c.alone = new([convoySeats]*waiting)
	}
	c.alone[i] = w
	return w
}

// end does for the remaining seats what publication.finish does, and wakes the callers.
func (c *convoy) end() {
	b, seats := c.b, c.seats
	stored := uint64(bits.OnesCount64(c.stored))
	number := b.published.Add(stored) - stored
	var leaves load
	for i := range c.n {
		if c.alone == nil || c.alone[i] == nil {
			leaves += loadOf(int64(len(seats[i].message.Body)))
		}
		if c.stored&(1<<i) != 0 {
			number++
			b.timeConfirm(number, c.began)
		}
	}
	b.inFlight.releaseAll(leaves)

	c.mu.Lock()
	c.seats = nil
	c.over.Store(true)
	c.wakeLocked()
	c.mu.Unlock()
	close(c.ended)
	clear(seats[:c.n])
	b.convoys.seats.Put(seats)
}
