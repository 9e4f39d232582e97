package replicate

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"github.com/lni/dragonboat/v4"
	"github.com/lni/dragonboat/v4/client"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/internal/clock"
	"github.com/boursemq/bourse/internal/invariant"
	"github.com/boursemq/bourse/replicate/internal/chansync"
)

const (
	flightBatches = 32      // maximum number of batches of a group that are proposed and not applied yet
	flightBytes   = 8 << 20 // maximum bytes of these batches; a single batch may be larger
	waitingBytes  = 4 << 20 // so many bytes not proposed yet make Propose wait
)

// shardLog is this node's replica of one group. It puts proposals into batches, sends these to the Raft group while this node leads it,
// and follows their outcome.
//
// The outcome of a batch is taken from Update of this node's own replica. It is never taken from the answer to a Raft
// proposal, which may be lost or may say that the outcome is unknown. So Done is called once, in log order and right
// after Apply, whichever of several attempts has succeeded.
//
// # Epochs
//
// A node that becomes leader in a term proposes an opening with that term as its epoch. When its own replica applies
// the opening, the replica has everything that earlier leaders committed. Then the node calls Lead(true), and proposals
// are accepted as batches 1, 2, 3 of the epoch. position.judge refuses repeats and everything behind a gap. This solves
// three problems:
//
//   - A batch in the middle is lost. 1. Batches 5, 6 and 7 are sent. 2. The library drops 5. 3. Batches 6 and 7 reach
//     the log and are refused, because 5 is missing. 4. All three are sent again, in order.
//   - The outcome of an attempt is unknown. The batch is sent again with the same number. If both attempts arrive, the
//     second is refused as a repeat.
//   - There are two leaders. 1. A leads in term 5 and is cut off with batches on their way. 2. B is elected in term 6
//     and opens epoch 6. 3. A is connected again, and its batches of epoch 5 are forwarded and arrive. They are stale,
//     whatever their numbers. 4. A's replica applies the opening of epoch 6. From then on it is certain that the
//     batches that A has not seen applied never will be. So their proposals end with ErrNotLeader and not with
//     ErrUnknownOutcome. Batches of A that arrive between the election of B and its opening are in order and valid.
//
// The epoch needs neither a clock nor a counter on disk: Raft has at most one leader in a term, and no node becomes
// leader twice in the same term.
//
// Where all nodes propose, see stream.go, an epoch only says who leads.
type shardLog struct {
	node    *Node
	shard   uint64
	replica *replica
	session *client.Session // tells the library that proposals do not use its sessions; nil while the log is dormant
	wake    chan struct{}   // sent by poke, received by run, never closed; capacity 1
	ended   chan struct{}   // closed by run when it ends

	readIndex func(context.Context) error // waits until the replica has applied all that is committed now; tests replace it

	// owned by run
	dormant    <-chan struct{}          // closed when the replica can start; nil: it has
	opening    *dragonboat.RequestState // the attempt to open an epoch; nil: none is running
	openAt     time.Time                // no further attempt before
	resendAt   time.Time                // when to send all batches in flight again; zero: no need
	orphaned   time.Time                // since when batches are in flight although this node does not lead; zero: none are
	alone      time.Time                // since when this node knows no leader; zero: it knows one
	closeBy    time.Time                // when Close stops waiting for batches; then when the handover began
	snapshot   time.Time                // no request for a snapshot before
	handovers  int                      // number of requests to take over the leadership
	hasLeader  bool                     // the library knows who leads
	leaderless bool                     // it runs the replica, and does not know that
	term       uint64                   // the term that it knows
	holding    bool                     // new batches wait until those in flight are applied or all sent again
	lastSent   int                      // commands in the last new batch
	stall      stall
	streaming  streaming
	handover   handover
	resting    resting

	// These are for a placed cluster.
	guest   guest
	hosting hosting
	mover   mover
	tending chansync.Mutex // held while the log gets or loses a replica, and during the steps of a move; taken before all other locks

	reader dragonboat.ReadonlyLogReader // nil until the replica has started; guarded by node.mu
	led    bool                         // the machine was told Lead(true); guarded by replica.run

	changes atomic.Uint64 // of the leader, as the library's listener has told them
	caught  atomic.Uint64 // changes before the last CatchUp that succeeded, plus one; 0: none has

	wanted    atomic.Uint64 // the term whose leader this node wants to succeed; 0: none; taken by run
	successor atomic.Uint64 // the node that should lead when this one leaves; 0: any; taken by run

	mu      sync.Mutex // guards below; taken after replica.run
	room    sync.Cond  // uses mu; signals that waiting has shrunk or that proposals are refused now
	hint    hint
	reign   reign
	gauge   gauge
	notes   []note   // applied, and not seen by run yet
	epoch   uint64   // the epoch in which proposals are accepted; 0: this node does not lead
	asked   uint64   // the epoch that this node last tried to open
	own     uint64   // the epoch that this node last opened
	seq     uint64   // number of the last batch sent
	attempt uint32   // only run changes it
	missing bool     // a batch in flight was refused because one before it is missing
	waiting []*batch // batches not sent yet
	unsent  int      // bytes in waiting
	flight  []*batch // batches sent and not applied yet, in the order of seq
	flying  int      // bytes in flight
	stream  uint64   // the number of this node's stream; 0: it proposes only while it leads
	begun   bool     // the stream has begun
	closing bool     // once true, no proposal is accepted
	cutOff  bool     // no leader was known for longer than elections take, so this node reaches no majority
	stalled error    // why it is no use to wait for room, see endStall; nil: it is
}

// hint is what the library's listener last said about the leader.
type hint struct{ term, leader uint64 }

func newShardLog(n *Node, shard uint64, m bourse.Machine) *shardLog {
	l := &shardLog{
		node:  n,
		shard: shard,
		wake:  make(chan struct{}, 1),
		ended: make(chan struct{}),
	}
	l.room.L = &l.mu
	l.readIndex = func(ctx context.Context) error {
		if !n.running() {
			return dragonboat.ErrShardNotReady
		}
		if l.guest.on.Load() {
			if _, err := l.askHost(ctx, verbCatchUp, nil); err != nil {
				return errHostGone // CatchUp asks again until its own context ends
			}
			return nil
		}
		_, err := n.host.SyncRead(ctx, shard, nil)
		return err
	}
	l.replica = newReplica(shard, m, l)
	l.replica.damaged = n.damaged
	l.replica.tabled = n.changes.wake
	l.replica.laidOut = n.laidOut
	l.replica.lingers = n.placed
	l.replica.hook = n.cfg.seams.Applied
	return l
}

// poke makes run check what there is to do.
func (l *shardLog) poke() { signal(l.wake) }

// signal leaves a token in c, unless one is there already.
func signal(c chan<- struct{}) {
	select {
	case c <- struct{}{}:
	default:
	}
}

// Propose implements bourse.Log.
func (l *shardLog) Propose(p bourse.Proposal) error {
	l.mu.Lock()
	defer l.mu.Unlock()
	if err := l.admitStorableLocked(p); err != nil {
		return fmt.Errorf("replicate: propose to shard %d: %w", l.shard, err)
	}
	b := l.lastLocked()
	before := len(b.payload)
	n := b.add(p)
	switch {
	case n > MaxCommandBytes:
		b.drop(n)
		if len(b.props) == 0 {
			l.waiting = l.waiting[:len(l.waiting)-1]
		}
		return &bourse.InvalidError{Field: "command", Reason: fmt.Sprintf("%d bytes, the limit is %d", n, MaxCommandBytes)}
	case len(b.payload) > batchBytes && len(b.props) > 1:
		_, cmd := b.drop(n)
		alone := newBatch(max(lengthBytes+n, batchRoom)) // more are likely to follow
		alone.take(p, cmd)
		l.waiting = append(l.waiting, alone)
		l.unsent += lengthBytes + n
	default:
		l.unsent += len(b.payload) - before
	}
	l.node.space.spent.Add(int64(lengthBytes + n))
	if l.noteUrgencyLocked(p) {
		l.poke()
	}
	return nil
}

// admitLocked waits until there is room for p. It returns an error if p is not accepted.
func (l *shardLog) admitLocked(p bourse.Proposal) error {
	if err := l.refusalLocked(); err != nil || l.unsent < waitingBytes {
		return err
	}
	l.mu.Unlock()
	ctx := patienceOf(p)
	if ctx == nil && l.node.shared.Load() { // without a majority the wait could last for ever; what has no limit of its own is small
		l.mu.Lock()
		return l.refusalLocked()
	}
	stop := func() bool { return true }
	if ctx != nil {
		stop = context.AfterFunc(ctx, func() {
			l.mu.Lock()
			defer l.mu.Unlock()
			l.room.Broadcast()
		})
	}
	defer stop()
	l.mu.Lock()
	for {
		if err := l.refusalLocked(); err != nil || l.unsent < waitingBytes {
			return err
		}
		if ctx != nil && ctx.Err() != nil {
			return ctx.Err()
		}
		if l.stalled != nil {
			return l.stalled
		}
		l.room.Wait()
	}
}

// refusalLocked returns why no proposal is accepted now, or nil.
func (l *shardLog) refusalLocked() error {
	switch {
	case l.closing:
		return bourse.ErrClosed
	case l.stream != 0 || l.node.shared.Load():
		return nil
	case l.epoch == 0 && l.cutOff:
		return fmt.Errorf("%w: %w", bourse.ErrNotLeader, bourse.ErrNoQuorum)
	case l.epoch == 0:
		return bourse.ErrNotLeader
	}
	return nil
}

// lastLocked returns the batch that takes the next command.
func (l *shardLog) lastLocked() *batch {
	if n := len(l.waiting); n > 0 && !l.waiting[n-1].full() {
		return l.waiting[n-1]
	}
	b := newBatch(2 << 10)
	l.waiting = append(l.waiting, b)
	return b
}

// Read implements bourse.Log.
func (l *shardLog) Read(ref bourse.Ref, _ int, dst []byte) ([]byte, error) {
	dst, err := l.replica.bodies().read(ref, dst)
	if err != nil {
		return dst, fmt.Errorf("replicate: read from shard %d: %w", l.shard, err)
	}
	return dst, nil
}

// CatchUp implements engine.Follower. Without a majority it waits until ctx ends.
func (l *shardLog) CatchUp(ctx context.Context) error {
	l.hurry()
	for {
		l.mu.Lock()
		reign := l.reign.current()
		l.mu.Unlock()
		changes := l.changes.Load()
		try, cancel := context.WithTimeout(ctx, l.node.timeout())
		stop := context.AfterFunc(reign, cancel)
		err := l.readIndex(try)
		stop()
		cancel()
		if err == nil {
			l.caught.Store(changes + 1)
			return nil
		}
		select {
		case <-time.After(l.node.cfg.RTT):
		case <-reign.Done():
		case <-l.ended:
			err = bourse.ErrClosed
		case <-ctx.Done():
			err = fmt.Errorf("%w: %w", bourse.ErrNoQuorum, ctx.Err())
		}
		if errors.Is(err, bourse.ErrClosed) || errors.Is(err, bourse.ErrNoQuorum) {
			return fmt.Errorf("replicate: catch up with shard %d: %w", l.shard, err)
		}
	}
}

// reign is the time until the leader changes or opens its epoch. A read index request of that time may never be answered: it went to
// a dead leader, or a new leader has dropped it before its first commit. Publishes wait for CatchUp then, so it asks again at once.
type reign struct {
	ctx    context.Context // nil: nobody has asked for it
	cancel context.CancelFunc
}

func (r *reign) current() context.Context {
	if r.ctx == nil {
		r.ctx, r.cancel = context.WithCancel(context.Background())
	}
	return r.ctx
}

func (r *reign) end() {
	if r.ctx != nil {
		r.cancel()
		r.ctx = nil
	}
}

// Behind implements engine.Follower. A replica that hears no leader, or a new one, may have missed what came in between.
func (l *shardLog) Behind() bool { return l.caught.Load() != l.changes.Load()+1 }

// run drives the log until Close.
func (l *shardLog) run() {
	defer close(l.ended)
	timer, yielder := time.NewTimer(time.Hour), clock.NewYielder()
	defer timer.Stop()
	for {
		again, more := l.step(time.Now())
		if !more {
			return
		}
		timer.Reset(again)
		var first, open, begin chan dragonboat.RequestResult
		b := l.firstInFlight()
		if b != nil && b.result != nil {
			first = b.result.AppliedC()
		}
		if l.opening != nil {
			open = l.opening.AppliedC()
		}
		if l.streaming.beginning != nil {
			begin = l.streaming.beginning.AppliedC()
		}
		select {
		case <-l.dormant:
			l.wakeUp()
		case <-l.wake:
			if l.crowded() {
				yielder.Gather()
			}
		case <-timer.C:
		case <-first:
			// The answer itself does not matter. If the batch was applied it is not in flight any more. Otherwise send
			// finds it without a running attempt.
			b.result = nil
		case <-open:
			l.opening = nil
			l.openAt = time.Now().Add(l.node.cfg.RTT) // for another attempt, if it was not applied
		case <-begin:
			l.streaming.beginning = nil
			l.streaming.beginAt = time.Now().Add(l.node.cfg.RTT) // likewise
		}
	}
}

func (l *shardLog) firstInFlight() *batch {
	l.mu.Lock()
	defer l.mu.Unlock()
	if len(l.flight) == 0 {
		return nil
	}
	return l.flight[0]
}

// step does what can be done now. It returns after what time it must be called again at the latest. more is false once
// the log is closed.
func (l *shardLog) step(now time.Time) (again time.Duration, more bool) {
	l.chooseStream()
	term, sure := l.leads()
	guest, soon, held := l.guest.on.Load(), time.Duration(0), false
	if guest {
		guest, soon = l.stay(term != 0, now)
	}
	l.noteAlone(now)
	if !guest {
		l.lead(term, now)
	}
	l.share(now)
	if !guest {
		held = l.move(term != 0, now)
	}
	if !guest && l.node.placed() {
		l.serveGuests(held)
	}
	if !held {
		if linger := l.send(now); linger > 0 && (soon == 0 || linger < soon) {
			soon = linger
		}
	}
	l.expire(now)
	l.endStall(now)
	again = time.Hour
	if !guest || l.started() {
		again = l.compact(now)
	}
	if done := l.shut(term, now); done {
		return 0, false
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	busy := len(l.flight)+len(l.waiting) > 0 || l.closing || l.opening == nil && term != 0 && l.epoch != term ||
		l.stream != 0 && !l.begun && l.hasLeader || l.calling(now) || term != 0 && l.node.leaving.Load()
	switch {
	case held, !sure: // nothing wakes run when the library has caught up with its listener
		again = l.node.cfg.RTT / 10
	case busy:
		again = l.node.cfg.RTT
	case !l.alone.IsZero() && !l.cutOff:
		again = l.node.patience() - now.Sub(l.alone) + l.node.cfg.RTT
	}
	if soon > 0 {
		again = min(again, soon)
	}
	return again, true
}

// leads returns the term in which this node leads the group now, or 0 if it does not. The library reports the leader in
// two ways, and sure says whether these agree. The listener may be earlier, or may report about a previous replica, so
// it is only a hint.
func (l *shardLog) leads() (term uint64, sure bool) {
	leader, term, known, err := l.node.leader(l.shard)
	l.hasLeader = err == nil && known
	l.term = term
	l.leaderless = err == nil && !known
	l.mu.Lock()
	h := l.hint
	l.mu.Unlock()
	sure = err != nil || h.term < term || h.term == term && h.leader == leader
	if err != nil || !known || leader != l.node.cfg.NodeID {
		return 0, sure
	}
	return term, sure
}

// noteAlone sets cutOff. A replica that hears from no leader stands for election itself. So if it knows no leader for the time of ten
// elections, it reaches no majority. The other members may reach one without it.
func (l *shardLog) noteAlone(now time.Time) {
	switch {
	case l.hasLeader || !l.leaderless && !l.guest.on.Load():
		l.alone = time.Time{}
	case l.alone.IsZero():
		l.alone = now
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	l.cutOff = !l.alone.IsZero() && now.Sub(l.alone) > l.node.patience()
}

// lead follows changes of the leadership. It steps down, opens an epoch, or starts to accept proposals.
func (l *shardLog) lead(term uint64, now time.Time) {
	l.mu.Lock()
	epoch, own, closing := l.epoch, l.own, l.closing
	fresh := l.asked != term
	l.mu.Unlock()
	if epoch != 0 && epoch != term {
		l.replica.run.Lock()
		l.stepDown()
		l.replica.run.Unlock()
	}
	switch {
	case term == 0 || epoch == term:
	case own == term:
		if !closing {
			l.accept(term)
		}
	case fresh || l.opening == nil && !now.Before(l.openAt):
		l.mu.Lock()
		l.asked = term
		l.mu.Unlock()
		rs, err := l.node.propose(l.session, opening(term), l.node.timeout())
		l.opening = rs
		if err != nil {
			l.openAt = now.Add(l.node.cfg.RTT)
			l.opening = nil
		}
	}
}

// accept tells the machine that it leads, and starts to accept proposals, unless the epoch is over by now. It holds
// replica.run, so that Apply waits: the machine leads before it gets a command of the epoch. Lead may propose.
func (l *shardLog) accept(epoch uint64) {
	l.replica.run.Lock()
	defer l.replica.run.Unlock()
	l.mu.Lock()
	ok := l.own == epoch && l.replica.position.epoch == epoch && !l.closing && (l.stream != 0 || len(l.flight) == 0)
	if ok {
		l.epoch = epoch
	}
	if ok && l.stream == 0 {
		l.seq = 0
		l.attempt = 0
		l.missing = false
		l.resendAt = time.Time{}
	}
	l.mu.Unlock()
	if ok && !l.led {
		l.led = true
		l.replica.machine.Lead(true)
	}
}

// stepDown stops accepting proposals. Batches that were not sent are certainly not in the log, and fail. Batches in
// flight wait for the next epoch or for expire. Where all nodes propose, nothing happens to them. The caller holds
// replica.run.
func (l *shardLog) stepDown() {
	l.mu.Lock()
	l.epoch = 0
	var unsent []*batch
	if l.stream == 0 && !l.node.shared.Load() {
		unsent = l.takeWaitingLocked()
	}
	l.mu.Unlock()
	if l.led {
		l.led = false
		l.replica.machine.Lead(false)
	}
	l.fail(unsent, bourse.ErrNotLeader)
}

func (l *shardLog) takeWaitingLocked() []*batch {
	bs := l.waiting
	l.waiting = nil
	l.unsent = 0
	l.room.Broadcast()
	return bs
}

func (l *shardLog) takeFlightLocked() []*batch {
	bs := l.flight
	l.flight = nil
	l.flying = 0
	return bs
}

// fail ends the proposals in the batches with the error why. The caller holds replica.run.
func (l *shardLog) fail(bs []*batch, why error) {
	if len(bs) == 0 {
		return
	}
	err := fmt.Errorf("replicate: shard %d: %w", l.shard, why)
	for _, b := range bs {
		for _, p := range b.props {
			p.Done(bourse.Answer{}, err)
		}
	}
}

// send repeats batches that have to be sent again, and then sends new ones as far as the limits allow. It returns when to
// send a batch that lingers; 0: none does.
func (l *shardLog) send(now time.Time) (linger time.Duration) {
	l.mu.Lock()
	if l.stream == 0 && l.epoch == 0 || l.stream != 0 && !(l.begun && l.hasLeader) {
		l.mu.Unlock()
		return 0
	}
	if !l.repeatLocked(now) {
		l.mu.Unlock()
		return 0
	}
	if l.stream == 0 && l.node.shared.Load() {
		l.mu.Unlock()
		return 0 // the stream begins when the batches in flight are done
	}
	if len(l.flight) == 0 {
		l.streaming.changes = l.changes.Load()
	}
	for l.epoch+l.stream != 0 && len(l.waiting) > 0 && len(l.flight) < flightBatches {
		b := l.waiting[0]
		if l.flying > 0 && l.flying+len(b.payload) > flightBytes {
			break
		}
		linger = l.lingerLocked(now)
		if linger > 0 {
			break
		}
		l.waiting[0] = nil
		l.waiting = l.waiting[1:]
		l.unsent -= len(b.payload) - batchHeader
		l.room.Broadcast()
		l.seq++
		l.lastSent = len(b.props)
		b.epoch = l.epoch
		b.seq = l.seq
		if l.stream != 0 {
			b.epoch = l.stream
		}
		// Add it to flight before it is sent, since it may be applied before propose returns.
		l.flight = append(l.flight, b)
		l.flying += len(b.payload)
		l.mu.Unlock()
		if !l.try(b, now) {
			return 0
		}
		l.mu.Lock()
	}
	l.mu.Unlock()
	return linger
}

// try sends a batch to the Raft group. It returns false if the library refused it. The library copies the payload.
func (l *shardLog) try(b *batch, now time.Time) bool {
	b.seal(b.epoch, b.seq, l.attempt)
	if l.guest.on.Load() {
		b.result = nil
		return l.relay(b.payload)
	}
	rs, err := l.node.propose(l.session, b.payload, l.node.timeout())
	if err != nil { // it is certainly not in the log: the library is busy or knows no leader
		b.result = nil
		l.resendAt = now.Add(l.node.cfg.RTT)
		return false
	}
	b.result = rs
	return true
}

// applied implements observer.
func (l *shardLog) applied(epoch, seq uint64, entries []bourse.Entry) {
	if l.shard != 1 && l.node.placed() {
		l.hosting.keepAnswers(epoch, seq, entries)
	}
	l.mu.Lock()
	if len(l.flight) == 0 || l.flight[0].epoch != epoch || l.flight[0].seq > seq || l.guest.on.Load() {
		l.mu.Unlock() // the batch is from another node, or its proposals have ended
		if l.replica.wantsSnapshot(l.node.cfg.SnapshotBytes) {
			l.poke()
		}
		return
	}
	b := l.flight[0]
	invariant.Check(b.seq == seq && len(b.props) == len(entries),
		"epoch %d: batch %d with %d commands applied, in flight first is %d with %d", epoch, seq, len(entries), b.seq, len(b.props))
	l.flight[0] = nil
	l.flight = l.flight[1:]
	l.flying -= len(b.payload)
	l.mu.Unlock()
	for i, p := range b.props {
		p.Done(entries[i].Answer, nil)
	}
	l.poke()
}

// opened implements observer.
func (l *shardLog) opened(epoch uint64) {
	l.mu.Lock()
	l.reign.end()
	if epoch == l.asked {
		l.own = epoch
	}
	over := l.epoch != 0 && l.epoch < epoch
	var lost []*batch
	if len(l.flight) > 0 && l.flight[0].epoch < epoch { // never so for a stream
		lost = l.takeFlightLocked()
	}
	l.mu.Unlock()
	l.fail(lost, bourse.ErrNotLeader)
	if over {
		l.stepDown()
	}
	l.poke()
}

// gap implements observer.
func (l *shardLog) gap(epoch uint64, attempt uint32) {
	l.hosting.each(epoch, func(v *visitor) {
		v.gap.Store(uint64(attempt) + 1)
		v.wake()
	})
	if l.guest.on.Load() {
		return
	}
	l.mu.Lock()
	// Batches of an earlier attempt were already sent again.
	if (epoch == l.epoch || epoch == l.stream) && attempt == l.attempt {
		l.missing = true
	}
	l.mu.Unlock()
	l.poke()
}

// skipped implements observer. Some of the batches in flight may be in the snapshot, but their answers are lost.
func (l *shardLog) skipped(p position) {
	l.endVisits()
	if l.guest.on.Load() {
		return
	}
	l.mu.Lock()
	lost := l.passedLocked(p)
	if len(l.flight) > 0 && l.flight[0].epoch <= p.epoch {
		lost = l.takeFlightLocked()
	}
	over := l.epoch != 0
	l.mu.Unlock()
	l.fail(lost, bourse.ErrUnknownOutcome)
	if over {
		l.stepDown()
	}
	l.poke()
}

// expire gives up batches in flight whose epoch is over, if this node does not learn of a later epoch in time. Then it
// is cut off from the others.
func (l *shardLog) expire(now time.Time) {
	l.mu.Lock()
	orphans := l.stream == 0 && l.epoch == 0 && len(l.flight) > 0
	l.mu.Unlock()
	switch {
	case !orphans:
		l.orphaned = time.Time{}
	case l.orphaned.IsZero():
		l.orphaned = now
	case now.Sub(l.orphaned) > l.node.patience():
		l.giveUp()
	}
}

// giveUp ends all proposals in flight with ErrUnknownOutcome.
func (l *shardLog) giveUp() {
	l.replica.run.Lock()
	defer l.replica.run.Unlock()
	l.mu.Lock()
	bs := l.takeFlightLocked()
	l.mu.Unlock()
	l.fail(bs, bourse.ErrUnknownOutcome)
}

// shut closes the log in good order once closing is set. It waits for accepted proposals and then hands over the
// leadership. It returns true when all is done.
func (l *shardLog) shut(term uint64, now time.Time) bool {
	l.mu.Lock()
	closing, pending, cutOff := l.closing, len(l.waiting)+len(l.flight), l.cutOff
	l.mu.Unlock()
	if !closing {
		return false
	}
	if l.closeBy.IsZero() {
		l.closeBy = now.Add(l.node.patience())
	}
	if pending > 0 {
		// The time without a leader counts as waited. A broker closes the metadata group after the others, and would wait twice.
		if now.Before(l.closeBy) && !cutOff {
			return false
		}
		l.giveUp()
	}
	if l.handsOver(term != 0, now) {
		return false
	}
	l.leaveHost()
	l.replica.run.Lock()
	defer l.replica.run.Unlock()
	l.endVisits()
	l.mu.Lock()
	l.epoch = 0
	unsent, lost := l.takeWaitingLocked(), l.takeFlightLocked()
	l.mu.Unlock()
	if l.led {
		l.led = false
		l.replica.machine.Lead(false)
	}
	l.fail(lost, bourse.ErrUnknownOutcome)
	l.fail(unsent, bourse.ErrClosed)
	l.replica.detached = true
	return true
}

// Close implements bourse.Log. It waits for the accepted proposals, and a little for another node to take over. If the
// others are gone it returns after a few seconds at most.
func (l *shardLog) Close() error {
	l.mu.Lock()
	l.closing = true
	l.room.Broadcast()
	l.mu.Unlock()
	l.poke()
	for tick := time.Tick(l.node.cfg.RTT); !stopped(l.ended); {
		select {
		case <-l.ended:
		case <-tick:
			if l.replica.restoring.Load() {
				_ = l.node.host.StopShard(l.shard) // which ends that; it may take minutes
			}
		}
	}
	return l.node.stopped(l)
}
