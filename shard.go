package bourse

import (
	"context"
	"errors"
	"log/slog"
	"runtime"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/google/btree"

	"github.com/boursemq/bourse/internal/invariant"
	"github.com/boursemq/bourse/internal/machine"
)

// shard is the environment of a machine: it applies the commands of the log to the machine, and carries out the effects
// that the machine orders. It implements Machine.
type shard struct {
	b    *Broker // fixed, as are number and lost
	log  Log     // set by opened, before which nothing is proposed; fixed after that
	lost bool    // consumers of an earlier session were lost with their process

	number uint64
	group  bool // it is a Raft group, which any number of queues share
	// inMemory: the log is a memoryLog, and the messages are lost with it.
	inMemory bool
	base     *shard // the durable shard whose queue this is the transient part of; nil: it is none

	gone    atomic.Bool     // closed because its queue was deleted
	leads   atomic.Bool     // leading, for code that must not take mu
	ahead   atomic.Int64    // m.Ahead, likewise
	offset  atomic.Int64    // m.Offset, likewise
	syncing invariant.Mutex // held by syncTransientPart

	preparing chan struct{}   // capacity 1: full from the preparation of an update or a purge until its answer
	audited   machine.Receipt // the last one that dropReceipts has looked at; owned by membership.run

	synced         atomic.Int64 // an instant of the machine; what happened before it is on stable storage, see secure
	resultsDropped atomic.Int64 // the last minute in which spareDisk has done so

	mu         invariant.Mutex // guards below; taken before Subscription.mu, never around a proposal
	m          *machine.Machine
	out        []machine.Effect // reused
	index      uint64           // of the last command; 0: none was applied since the start or a snapshot
	leading    bool
	resuming   bool // the clock of the machine may be wrong for this broker, and leadLocked is about to correct it
	metered    bool // what m counts is for Activity, and not of a replay
	subs       map[machine.ConsumerID]*Subscription
	fullQueues map[queueID]*fullQueue          // where publishes wait; removed when they are empty
	draining   map[*Subscription]chan struct{} // closed when the subscription has no unacked deliveries left, see idle
	followed   map[queueID]*followed           // by callers of Arrivals; nil: none
	followEnds instant                         // of the machine: when the last of them is over
	prefetch   int                             // of all subs
	consumers  uint32                          // consumers attached in this session
	session    uint32
	serving    error           // why consumers cannot attach; nil while a session is open
	turned     chan struct{}   // closed and replaced when serving, leading, shared, members or placed queues change
	shared     bool            // m.Shared, as noteSharingLocked has told
	ruled      machine.Rules   // m.Rules, likewise
	consumed   bool            // there was a subscription
	winding    bool            // windReplicas is at work
	steps      uint64          // m.Steps.Count, as watchStepsLocked has seen it
	stopSteps  func() bool     // stops its timer; nil: there was none
	drafted    *replicaDraft   // nil: none
	over       bool            // close has begun, and serving no longer changes
	starts     sync.WaitGroup  // goroutines that open a session, end a preparation, or propose publishes that waited
	turns      uint64          // how often it began to lead
	touched    []*Subscription // subscriptions that got something in this Apply
	weight     machine.Weight  // of m, as last reported to the memory limit
	kept       int64           // the part of it that is for an engine.Weighed
	wake       instant         // when the machine needs a tick; 0: never. On the broker's clock, as are the fields below
	looked     instant         // when the clock was last checked
	looks      bool            // m.WaitsForDay when the timer was set
	alarms     *btree.BTreeG[alarm]
	rings      instant     // when the timer fires, for the next tick or alarm; 0: it is not set
	stopWake   func() bool // stops the timer
}

func newShard(b *Broker, number uint64, m *machine.Machine) *shard {
	_, local := b.engine.(*localEngine)
	if local && m.Role == machine.RoleQueue { // its log is in memory, and is never replayed
		m.SetRules(machine.RulesLatest)
	}
	return &shard{
		b: b, number: number, group: m.Role == machine.RoleGroup, lost: local, m: m, subs: make(map[machine.ConsumerID]*Subscription),
		fullQueues: make(map[queueID]*fullQueue), draining: make(map[*Subscription]chan struct{}),
		serving: errNoSession, turned: make(chan struct{}), alarms: btree.NewG(16, byAlarm), preparing: make(chan struct{}, 1),
	}
}

// Apply implements Machine. It runs on the log's goroutine.
func (s *shard) Apply(bodies Bodies, entries []Entry) {
	s.mu.Lock()
	for i := range entries {
		e := &entries[i]
		if !s.metered {
			s.meterFromLocked(e.Cmd)
		}
		var res machine.Applied
		res, s.out = s.m.Apply(e.Ref, e.Cmd, s.out[:0])
		e.Answer, s.index = res.Answer, e.Index
		if res.Kept > 0 {
			bodies.Keep(e.Ref, res.Kept)
		}
		s.run(bodies, s.out)
		if s.m.Shared && s.number == 1 {
			s.followDraftLocked(e.Cmd)
		}
	}
	if cap(s.out) > 1<<16 {
		s.out = nil
	}
	if !s.looks && s.m.WaitsForDay() {
		s.setTimerLocked()
	}
	s.wakeTouchedLocked()
	s.reckonLocked()
	s.weighLocked(s.m.Weigh())
	if s.b.members.node != nil {
		s.noteSharingLocked()
		s.listenLocked(entries)
		s.weighBodiesLocked(bodies)
		s.watchStepsLocked()
	}
	if len(s.fullQueues) > 0 {
		s.letAllInLocked()
	}
	if len(s.draining) > 0 {
		s.tellIdleLocked()
	}
	s.mu.Unlock()
}

// run carries out the effects. If this replica does not lead, it carries out only those that concern its own store, and
// its own consumers in a cluster where those need not be at the leader.
func (s *shard) run(bodies Bodies, effects []machine.Effect) {
	if s.followed != nil {
		s.noteDeliveriesLocked(effects)
	}
	for i := range effects {
		e := &effects[i]
		switch {
		case e.Kind == machine.EffectFree:
			bodies.Free(e.Ref)
			if q := s.m.Queues[e.Queue]; q != nil && e.Reason != 0 && s.leading && s.log != nil {
				s.b.deaths.died("a message is dropped, since its queue discards what dies", q.Def, "", e)
			}
			continue
		case e.Kind == machine.EffectTopology:
			s.b.placement.changed(s.m.Topology)
			continue
		case e.Kind == machine.EffectRetire: // the node that leads the catalogue acts on it
			s.b.expirer.add(e.Queue)
			continue
		case e.Kind == machine.EffectMembers:
			s.b.members.wake()
			s.turnLocked()
			continue
		case e.Kind == machine.EffectPlaced:
			s.turnLocked()
			continue
		case s.log == nil || !s.leading && !(e.Kind.ForConsumer() && e.Consumer.OfNode()): // leadLocked makes the machine order it again
			continue
		}
		switch e.Kind {
		case machine.EffectFree, machine.EffectTopology, machine.EffectRetire, machine.EffectMembers, machine.EffectPlaced: // done above
		case machine.EffectDeliver:
			if sub := s.subs[e.Consumer]; sub != nil {
				s.lendLocked(sub, e)
			}
		case machine.EffectActive:
			if sub := s.subs[e.Consumer]; sub != nil {
				sub.epoch.Store(e.Seq)
			}
		case machine.EffectWithdraw:
			if sub := s.subs[e.Consumer]; sub != nil {
				sub.push() // the delivery may be in incoming
				if sub.withdraw(e.Tag); e.Ref == 0 {
					sub.removedBy(byCancel, e.Tag)
				}
			}
			if e.Ref != 0 && s.leading && s.b.log.Enabled(context.Background(), slog.LevelDebug) {
				s.b.forwarder.add(order{Effect: *e}) // the forwarder reads the id of the message
			}
		case machine.EffectAbort:
			if sub := s.subs[e.Consumer]; sub != nil {
				sub.aborted(e.Tag)
			}
		case machine.EffectHold:
			if sub := s.subs[e.Consumer]; sub != nil {
				s.heldLocked(sub, e.Tag)
			}
		case machine.EffectRecall:
			if sub := s.subs[e.Consumer]; sub != nil {
				sub.push() // these deliveries were taken back, too
				sub.recalled(e.Tag, e.Seq > 0)
			}
		case machine.EffectGone:
			if sub := s.subs[e.Consumer]; sub != nil {
				s.endLocked(sub, ErrQueueGone)
			}
		case machine.EffectForward:
			s.b.forwarder.add(order{Effect: *e})
		case machine.EffectFire:
			s.b.scheduler.add(machine.ScheduleID(e.Seq))
		case machine.EffectWake:
			if s.resuming { // a tick would go by the clock of the previous session; leadLocked makes the machine ask again
				continue
			}
			if s.wake = e.At; s.wake != 0 {
				s.wake -= s.m.Ahead
			}
			s.setTimerLocked()
		}
	}
}

// lendLocked sends a delivery to its subscription.
func (s *shard) lendLocked(sub *Subscription, e *machine.Effect) {
	if len(sub.incoming) == 0 {
		s.touched = append(s.touched, sub)
	}
	sub.incoming = append(sub.incoming, lentBy(e, s.m.Ahead))
	sub.lastTag = e.Tag
	l := &sub.incoming[len(sub.incoming)-1]
	if l.recall = recallAt(l.deadline, e.At-s.m.Now); l.recall < sub.alarm {
		s.setAlarmLocked(sub, l.recall)
	}
}

// wakeTouchedLocked wakes each consumer once for everything that a batch brought it.
func (s *shard) wakeTouchedLocked() {
	for i, sub := range s.touched {
		sub.push()
		sub.wake()
		s.touched[i] = nil
	}
	s.touched = s.touched[:0]
}

// setTimerLocked sets the timer to the next tick, alarm or check of the clock.
func (s *shard) setTimerLocked() {
	at := s.wake
	if s.looks = s.m.WaitsForDay(); s.looks && at != 0 && s.b.clock.silent() {
		at = min(at, s.looked+instant(lookPause))
	}
	if first, ok := s.alarms.Min(); ok && (at == 0 || first.at < at) {
		at = first.at
	}
	if s.b.closing.Load() {
		at = 0
	}
	if at == s.rings {
		return
	}
	if s.stopWake != nil {
		s.stopWake()
		s.stopWake = nil
	}
	if s.rings = at; at != 0 {
		s.stopWake = s.b.clock.AfterFunc(time.Duration(at-s.b.now()), func() { s.ring(at) })
	}
}

// retryRing is the pause after a tick that was refused because the disk is full.
const retryRing = time.Second

// ring does what is due when the timer that was set to at fires.
func (s *shard) ring(at instant) {
	set := s.b.lookAtClock()
	s.mu.Lock()
	if s.rings == at {
		s.rings, s.stopWake = 0, nil
	}
	at = max(at, s.b.now())
	s.looked = at
	_, late := s.m.Behind(set)
	late = late && s.leading
	due := s.wake != 0 && s.wake <= at
	if due {
		s.wake = 0 // the machine says when the next one is
	} else {
		s.m.Review()
	}
	back := s.overdueLocked(at)
	s.setTimerLocked()
	s.mu.Unlock()
	if due || late {
		s.pace(at)
	}
	if due && !late || len(back) > 0 {
		s.tick(at, back)
	}
	if late { // after the recalls, which must not be delayed
		s.wind(at)
	}
}

// alone reports whether the shard has no replicas. They would gain nothing by what is prepared here, see prepareReplicas.
func (s *shard) alone() bool {
	_, local := s.b.engine.(*localEngine)
	return local || s.inMemory
}

// prepare calls step until the machine has prepared a command for queues, if that is long. Other commands are applied in between.
// The caller must call end after the answer to the command, or after an error. s may be nil.
func (s *shard) prepare(ctx context.Context, ids []queueID, long, step func(*machine.Machine, queueID) bool) (end func(), err error) {
	ask := func(f func(*machine.Machine, queueID) bool, id queueID) bool {
		s.mu.Lock()
		defer s.mu.Unlock()
		return s.over || f(s.m, id)
	}
	if s == nil || !s.alone() || !slices.ContainsFunc(ids, func(id queueID) bool { return ask(long, id) }) {
		return func() {}, nil
	}
	ctx = s.b.shield(ctx)
	select {
	case s.preparing <- struct{}{}:
	case <-ctx.Done():
		return func() {}, ctx.Err()
	}
	for _, id := range ids {
		for ctx.Err() == nil && !ask(step, id) {
			runtime.Gosched() // or this goroutine would have mu again before one that waits for it runs
		}
	}
	return func() { s.unprepare(ids, ctx.Err() != nil) }, ctx.Err()
}

// unprepare ends what prepare has begun. If the caller gave up, its command may still be on its way and need it.
func (s *shard) unprepare(ids []queueID, gaveUp bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if gaveUp && !s.over {
		s.starts.Go(func() { // ends with the answer, which comes at the latest when the log is closed
			_, _ = s.call(context.Background(), passing, machine.AppendTick)
			s.unprepare(ids, false)
		})
		return
	}
	for _, id := range ids {
		s.m.Unprepare(id)
	}
	<-s.preparing
}

// yieldLocked lets others have mu for a moment.
func (s *shard) yieldLocked() {
	s.mu.Unlock()
	runtime.Gosched() // as in prepare
	s.mu.Lock()
}

// pace makes the machine work in steps, if a command at that time may be long. Nodes of earlier releases would not know the command.
func (s *shard) pace(at instant) {
	s.mu.Lock()
	needed := !s.over && (s.alone() || s.m.Shared) && s.m.NeedsPace(at, s.prefetch)
	s.mu.Unlock()
	if needed {
		_ = s.propose(&posting{b: s.b, how: passing, encode: machine.AppendPace}) // the next command finds an error too
	}
}

// finish waits for the steps that a command has left in a queue. After an error they go on without the caller.
func (s *shard) finish(ctx context.Context, id queueID) {
	for until, more := uint64(0), true; more; {
		s.mu.Lock()
		more, until = s.m.StepsLeft(id, until)
		s.mu.Unlock()
		if more {
			_, err := s.call(ctx, passing, machine.AppendTick)
			more = err == nil
		}
	}
}

// tick proposes the tick that was due at that time, and returns deliveries to the queue. Each is requested only once,
// so the proposal is repeated if the disk is full. After any other error nothing is due here any more, because the log
// is closed, has failed or is led elsewhere.
func (s *shard) tick(at instant, back []machine.Recall) {
	err := s.post(func(dst []byte, now instant) []byte {
		if len(back) == 0 {
			return machine.AppendTick(dst, max(now, at))
		}
		return machine.AppendRecalls(dst, max(now, at), back)
	})
	if errors.Is(err, ErrDiskFull) {
		s.b.clock.AfterFunc(retryRing, func() { s.tick(at, back) })
	}
}

// opened gives the shard its log, and starts what had to wait for it.
func (s *shard) opened(log Log) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.log = log
	s.meterFromLocked(nil)
	s.reportEnding()
	if s.leading {
		s.leadLocked()
	}
}

// Lead implements Machine. It may be called before opened.
func (s *shard) Lead(leading bool) {
	s.leads.Store(leading)
	if !leading {
		defer func() { // when mu is free
			if !s.b.members.shared.Load() {
				s.endWaits(s.b.lostLog)
			}
			s.b.placement.closeTransientParts(s.b.lostLog, func(_ queueID, transient *shard) bool { return transient.base == s })
		}()
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	switch {
	case s.leading == leading:
	case leading:
		s.beginLocked()
	default:
		s.leading = false
		s.wake = 0
		s.setTimerLocked()
		s.serveLocked(errNoSession)
		for id, sub := range s.subs {
			if !id.OfNode() {
				s.endLocked(sub, s.b.lostLog)
			}
		}
	}
}

// leadLocked opens a session, in which consumers can attach, and then carries out what the machine orders again. In the
// other order messages that become due would be delivered to consumers of the previous session. Those no longer exist,
// so the messages would fail.
func (s *shard) leadLocked() {
	s.turns++
	s.resuming = s.m.Opened()
	turn := s.turns
	s.starts.Go(func() { // ends with the answer, which comes at the latest when the log is closed
		s.beginRules()
		set := s.b.lookAtClock()
		s.mu.Lock()
		shared := s.leadsSharedLocked()
		before, now := s.m.Clock, s.resumeLocked(set)
		if turn == s.turns {
			s.resuming = s.resuming || now != before
		}
		s.mu.Unlock()
		if by := time.Duration(now.Offset - before.Offset); s == s.b.placement.first && by.Abs() > time.Second {
			s.b.log.Warn("the clock was set since it was last looked at: times of day follow it, durations do not", "by", by)
		}
		answer, err := s.call(context.Background(), lazily, func(dst []byte, at instant) []byte {
			if shared {
				return machine.AppendLead(dst, at, now, s.b.members.node.Lease())
			}
			return machine.AppendOpenWithClock(dst, at, s.lost, before, now)
		})
		if err != nil {
			s.b.log.Warn("consumers cannot attach, since no session was opened", "shard", s.number, "err", err)
		} else if shared {
			s.keepTime() // which resumeLocked leaves undone for a long queue
		}
		s.mu.Lock()
		defer s.mu.Unlock()
		s.resuming = s.resuming && turn != s.turns
		if turn == s.turns && s.leading && !s.over {
			s.run(nil, s.m.LeadInSteps(nil, func(out []machine.Effect) []machine.Effect {
				s.run(nil, out)
				s.yieldLocked()
				return out[:0]
			}))
		}
		if err != nil {
			if turn == s.turns { // otherwise another open is under way, or has succeeded
				s.serveLocked(err)
				s.leadAgainLocked(turn)
			}
			return
		}
		// If leadership was lost and won again meanwhile another open is under way. It ends this session, and consumers
		// that attach in this session until then must be told.
		session := uint32(answer.Code - machine.AnswerNumber)
		if !s.leading || s.over || session <= s.session {
			return
		}
		s.session, s.consumers = session, 0
		for id, sub := range s.subs {
			if id.Session() != session && !id.OfNode() {
				s.endLocked(sub, s.b.lostLog)
			}
		}
		s.serveLocked(nil)
		s.b.placement.wake() // the shard may have missed a change of its queue
	})
}

// leadAgainLocked tries again later to share a shard that still has to be. Otherwise calls would wait for that.
func (s *shard) leadAgainLocked(turn uint64) {
	if s.over || !s.leadsSharedLocked() {
		return
	}
	s.b.clock.AfterFunc(retryOpen, func() {
		s.mu.Lock()
		defer s.mu.Unlock()
		if turn == s.turns && s.leading && !s.over {
			s.leadLocked()
		}
	})
}

// errNoSession means that a session is about to be opened.
var errNoSession = errors.New("no session yet")

func (s *shard) serveLocked(err error) {
	if s.over {
		return
	}
	s.serving = err
	s.turnLocked()
}

func (s *shard) turnLocked() {
	close(s.turned)
	s.turned = make(chan struct{})
}

// serves waits until consumers can attach here.
func (s *shard) serves(ctx context.Context) error {
	if err := s.b.members.awaitEntry(ctx); err != nil {
		return err
	}
	anywhere := s.b.members.shared.Load()
	for {
		s.mu.Lock()
		serving, leading, shared, over, turned := s.serving, s.leading, s.shared, s.over, s.turned
		s.mu.Unlock()
		switch {
		case over || !anywhere && serving != nil && !errors.Is(serving, errNoSession):
			return serving
		case anywhere && shared:
			return nil
		case anywhere: // its first leader is about to share it
		case !leading:
			return s.b.lostLog
		case serving == nil:
			return nil
		}
		select {
		case <-turned:
		case <-ctx.Done():
			return ctx.Err()
		}
	}
}

// scheduleState returns a copy of a schedule's state, and whether the schedule exists. ahead is by how much its times are
// ahead of the broker's, and shown by how much the wall clock is ahead of its times.
func (s *shard) scheduleState(id machine.ScheduleID) (a machine.ScheduleState, ahead, shown instant, ok bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	found := s.m.Schedule(id)
	if found == nil {
		return a, 0, 0, false
	}
	wall := found.Wall(s.m.Offset)
	return *found, s.m.Ahead + wall, s.m.Offset - wall, true
}

// newConsumer returns an id that was never used before. It is 0 if the node has just lost its session.
func (s *shard) newConsumer() machine.ConsumerID {
	if s.b.members.shared.Load() {
		return s.b.members.newConsumer()
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.consumers++
	return machine.ConsumerID(s.session)<<32 | machine.ConsumerID(s.consumers)
}

func (s *shard) register(sub *Subscription) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.over {
		s.endLocked(sub, s.serving)
		return
	}
	s.subs[sub.id], s.consumed = sub, true
	s.prefetch += int(sub.prefetch)
}

func (s *shard) unregister(sub *Subscription) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.forgetLocked(sub)
}

// endLocked ends a subscription whose consumer the machine has removed, or will remove, without a Detach.
func (s *shard) endLocked(sub *Subscription, err error) {
	sub.end(err)
	s.forgetLocked(sub)
}

func (s *shard) forgetLocked(sub *Subscription) {
	if s.subs[sub.id] == sub {
		s.prefetch -= int(sub.prefetch)
	}
	delete(s.subs, sub.id)
	delete(s.draining, sub)
	s.setAlarmLocked(sub, machine.Never)
}

// endAll ends all subscriptions and returns them.
func (s *shard) endAll(err error) (all []*Subscription) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, sub := range s.subs {
		s.endLocked(sub, err)
		all = append(all, sub)
	}
	return all
}

// posting is a proposal whose outcome is not needed.
type posting struct {
	b      *Broker
	how    durability
	encode func(dst []byte, at instant) []byte
}

// durability is what a command requires of the log.
type durability byte

const (
	lazily  durability = iota // written before it is applied, and synced with the next durable command
	durably                   // synced before it is applied
	freeing                   // as durably, and also accepted on a full disk because it frees space
	passing                   // as lazily, and also accepted on a full disk
	moving                    // as durably, and also accepted below MinFreeDisk because the original is removed next
)

func (p *posting) AppendTo(dst []byte) []byte { return p.encode(dst, p.b.now()) }
func (p *posting) Durable() bool              { return p.how == durably || p.how == freeing || p.how == moving }
func (p *posting) Moves() bool                { return p.how == moving }                      // for storage.Mover
func (p *posting) Frees() bool                { return p.how == freeing || p.how == passing } // for storage.Freer
func (p *posting) Done(Answer, error)         {}

// calling is a proposal whose caller waits for the answer.
type calling struct {
	posting
	ctx    context.Context
	answer Answer
	err    error
	done   chan struct{} // closed by Done
}

// Patience implements storage.Impatient.
func (c *calling) Patience() context.Context { return c.b.shield(c.ctx) }

func (c *calling) Done(a Answer, err error) {
	c.answer, c.err = Answer{Code: a.Code, Data: append([]byte(nil), a.Data...)}, err
	close(c.done)
}

// call proposes a command and waits for the answer.
func (s *shard) call(ctx context.Context, how durability, encode func([]byte, instant) []byte) (Answer, error) {
	if err := ctx.Err(); err != nil {
		return Answer{}, err
	}
	c := &calling{posting: posting{b: s.b, how: how, encode: encode}, ctx: ctx, done: make(chan struct{})}
	if err := s.propose(c); err != nil {
		return Answer{}, err
	}
	if _, known := await(ctx, c.done); !known {
		return Answer{}, errorf("%w: %w", ErrUnknownOutcome, ctx.Err())
	}
	return c.answer, c.err
}

// post proposes a command and does not wait.
func (s *shard) post(encode func([]byte, instant) []byte) error {
	return s.propose(&posting{b: s.b, encode: encode})
}

// propose passes p to the log. The error is ErrQueueGone if the log is closed because its queue was deleted.
func (s *shard) propose(p Proposal) error { return s.orGone(s.log.Propose(p)) }

// orGone returns err, or a better error where err is ErrClosed: ErrQueueGone if the queue was deleted, and that of a
// lost log if this is a transient part whose queue is no longer led here.
func (s *shard) orGone(err error) error {
	if errors.Is(err, ErrClosed) && s.gone.Load() {
		return ErrQueueGone
	}
	if s.base != nil && errors.Is(err, ErrClosed) && !s.b.closing.Load() {
		return s.b.lostLog
	}
	return err
}

// close ends the consumers in good order, and closes the log. One command ends all consumers together: if they were
// detached one by one, the messages of the first would be delivered to the next. That command opens another session, so
// a later attach is refused. It comes after all verdicts that found their subscription open.
func (s *shard) close(why error) error {
	s.gone.Store(errors.Is(why, ErrQueueGone))
	s.mu.Lock()
	s.wake = 0
	s.setTimerLocked()
	s.serveLocked(why)
	s.over = true
	if s.stopSteps != nil {
		s.stopSteps()
	}
	s.dropDraftLocked()
	s.mu.Unlock()
	s.endWaits(why)
	for _, sub := range s.endAll(why) {
		sub.verdicts.wait()
	}
	s.part()
	err := s.log.Close()
	s.starts.Wait()
	s.mu.Lock()
	defer s.mu.Unlock()
	s.collectLocked(s.m.Order)
	s.weighNothingLocked()
	return err
}

// part removes the consumers of this broker from the queues of the shard, with one command.
func (s *shard) part() {
	if m := &s.b.members; m.shared.Load() {
		session := m.current()
		s.mu.Lock()
		consumed := s.consumed // some may have ended just now, without a word to the queue
		s.mu.Unlock()
		if consumed && session != 0 && !s.gone.Load() {
			_ = s.post(func(dst []byte, at instant) []byte { return machine.AppendPart(dst, at, session, false) })
		}
		if s.number == 1 && session != 0 {
			_ = s.post(func(dst []byte, _ instant) []byte { return machine.AppendLeave(dst, session) })
		}
		return
	}
	set := s.b.lookAtClock()
	s.mu.Lock()
	before := s.m.Clock
	s.mu.Unlock()
	now := before
	now.Offset, _ = before.Behind(set)
	// An error means that the log has failed or is led elsewhere. The messages return to the queue from there.
	_ = s.post(func(dst []byte, at instant) []byte { return machine.AppendOpenWithClock(dst, at, false, before, now) })
	if s.alone() {
		s.setRules(machine.RulesFirst)
	}
}
