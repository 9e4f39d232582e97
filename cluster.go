package bourse

import (
	"cmp"
	"context"
	"crypto/rand"
	"encoding/binary"
	"slices"
	"sync/atomic"
	"time"

	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/invariant"
	"github.com/boursemq/bourse/internal/machine"
)

// membership is the place of this broker in a cluster whose nodes all take calls. Its zero value is that of a broker
// that is alone, or whose engine takes calls only where a queue is led.
//
// The catalogue gives the node a session with a lease, which run renews. The consumers of this broker belong to that
// session, so they stay when a leader changes. If the node cannot renew the lease in time, because it was paused or cut
// off, it ends its consumers itself. That is before the others take back what those hold. Then it joins again.
//
// The catalogue also has the time of the cluster. Its leader proposes a tick each second, from which every node knows
// how far its own clock is from that time. So the clock of one node, whatever it shows, moves no deadline. Without a leader
// the time in the log stands still, so the nodes that stayed up report theirs to a leader that has just started, see reportTime.
type membership struct {
	b        *Broker         // fixed, as are all above ready
	node     engine.Member   // nil: see above
	upgrader engine.Upgrader // node, if it is one; else nil
	over     context.Context
	quit     context.CancelFunc
	done     chan struct{} // closed when run has returned; nil: it was not started
	told     chan struct{} // capacity 1; sent by notice and wake, received by run
	live     chan struct{} // closed, under the shard.mu of the catalogue, when that has the time of a running cluster

	listens atomic.Bool   // the catalogue here has caught up, so further commands are news
	running atomic.Bool   // such a command came from a node that knows the time
	ticks   atomic.Uint64 // number of such commands that carried a time
	doubted atomic.Uint32 // a session for which holds has found the lease over
	ready   atomic.Bool   // calls need not wait any more, see enter
	timely  atomic.Bool   // this node has heard the time of the cluster since it started
	shared  atomic.Bool   // all nodes take calls
	until   atomic.Int64  // when the lease is no longer trusted, on the broker's own clock

	traffic traffic

	mu        invariant.Mutex // guards below; a leaf
	turned    chan struct{}   // closed and replaced when ready changes
	session   uint32          // 0: none
	consumers uint32          // ids given in the session
	life      context.Context // ends with the session; nil before the first
	end       context.CancelFunc
}

const (
	// memberPause is the time between two ticks of the catalogue.
	memberPause = time.Second
	// A node renews its lease when a fifth of that is over, and gives up after two thirds.
	renewAfter = 5
	trustTwo   = 3
)

// errCutOff ends the consumers of a node whose session has ended.
var errCutOff = errorf("%w: this node was out of touch with the others for too long, so its messages went back", ErrNoQuorum)

// open prepares m if the engine is a member of a cluster.
func (m *membership) open(b *Broker, e Engine) {
	m.over, m.quit = context.WithCancel(context.Background()) // for any engine: its data may have groups from a member
	if m.node, _ = e.(engine.Member); m.node == nil {
		return
	}
	m.upgrader, _ = e.(engine.Upgrader)
	m.b, m.told, m.turned, m.live = b, make(chan struct{}, 1), make(chan struct{}), make(chan struct{})
}

// start starts run, which ends by stop.
func (m *membership) start() {
	m.done = make(chan struct{})
	go m.run()
}

// stop ends run and waits for it. The session stays until the consumers have left the queues.
func (m *membership) stop() {
	m.quit()
	if m.done != nil {
		<-m.done
	}
}

// handOver has other nodes take the shards that are led here, since this broker is about to close.
func (m *membership) handOver() {
	if node, ok := m.node.(engine.Balancer); ok {
		node.HandOver()
	}
}

// enter returns when calls can be made at this node: when it is known whether all nodes take calls and, if so, this one
// has joined. Without a majority it waits until ctx ends, unless full disks are the cause.
func (m *membership) enter(ctx context.Context) error {
	if !m.waits() {
		return nil
	}
	return m.unlessDegraded(ctx, m.awaitEntry)
}

// awaitEntry is enter for the broker's own goroutines, which wait whatever the cause.
func (m *membership) awaitEntry(ctx context.Context) error {
	for m.node != nil && !m.ready.Load() {
		m.mu.Lock()
		turned, ready := m.turned, m.ready.Load()
		m.mu.Unlock()
		if ready {
			break
		}
		select {
		case <-turned:
		case <-m.over.Done():
			return ErrClosed
		case <-ctx.Done():
			if full := m.degraded(); full != nil {
				return errorf("%w: %w: %w", ErrNoQuorum, full, ctx.Err())
			}
			return errorf("%w: %w", ErrNoQuorum, ctx.Err())
		}
	}
	return nil
}

// ascertain returns the result of a look at the topology, for calls without a context. An error counts only from a current catalogue.
func (m *membership) ascertain(look func() error) error {
	if err := look(); err == nil || m.node == nil {
		return err
	}
	ctx, end := m.patience(m.trust())
	defer end()
	if m.b.placement.current(ctx) != nil {
		return cmp.Or(m.b.open(), ErrNoQuorum)
	}
	return look()
}

// waits reports whether enter would wait.
func (m *membership) waits() bool { return m.node != nil && !m.ready.Load() }

func (m *membership) turn(ready bool) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.ready.Store(ready)
	close(m.turned)
	m.turned = make(chan struct{})
}

// notice is called when the catalogue has changed, until it is shared.
func (m *membership) notice(shared bool) {
	if shared {
		m.shared.Store(true)
	}
	m.wake()
}

func (m *membership) wake() {
	select {
	case m.told <- struct{}{}:
	default:
	}
}

// rest waits for so long, or until wake. It returns false if run is to stop.
func (m *membership) rest(pause time.Duration) bool {
	ctx, cancel := context.WithCancel(m.over)
	defer cancel()
	defer m.b.clock.AfterFunc(pause, cancel)()
	select {
	case <-ctx.Done():
	case <-m.told:
	}
	return m.over.Err() == nil
}

// run joins the cluster, again and again, until stop.
func (m *membership) run() {
	defer close(m.done)
	if !m.learn() {
		return
	}
	m.node.Share()
	m.confirmRoutes(0) // so that the catalogue counts them
	for first := true; m.over.Err() == nil; first = false {
		session, asked, ok := m.join()
		if ok && first {
			m.b.placement.share() // now that this node knows the time of the cluster
		}
		if ok {
			m.stay(session, asked)
		}
	}
}

// learn returns true when all nodes take calls. Until then, and once it is certain that they do not yet, calls are made
// where a queue is led. It returns false if run is to stop.
func (m *membership) learn() bool {
	if f := m.b.placement.follower; f != nil && f.CatchUp(m.over) != nil {
		return false
	}
	m.listens.Store(true)
	for first, agreed := m.b.placement.first, false; !m.shared.Load(); {
		if !m.ready.Load() && first.wasOpened() {
			m.turn(true)
		}
		if !agreed && m.ready.Load() && first.leads.Load() {
			if agreed = slices.Contains(m.agreed(), engine.FeatureAnyNode); agreed { // a later lead finds that by itself
				first.share()
			}
		}
		if !m.rest(memberPause) {
			return false
		}
	}
	m.turn(false)
	return true
}

// join gets a session from the catalogue. asked is when it was asked for, on the broker's own clock.
func (m *membership) join() (session uint32, asked instant, ok bool) {
	start, first := randomID(), m.b.placement.first
	reported, ticks := false, uint64(0)
	for m.over.Err() == nil {
		asked = m.own()
		ctx, end := m.patience(m.trust() / 2) // for a lease that has half of its time left, at least
		a, err := first.call(ctx, lazily, func(dst []byte, _ instant) []byte {
			if m.isLive() {
				return machine.AppendRejoin(dst, m.node.Node(), start, m.node.Lease())
			}
			return machine.AppendJoin(dst, m.node.Node(), start, m.node.Lease())
		})
		if err == nil {
			if _, live := await(ctx, m.live); !live {
				err = ctx.Err()
			}
		}
		late := ctx.Err() != nil
		end()
		joined := err == nil && a.Code > machine.AnswerNumber
		if heard := m.ticks.Load(); joined && (!reported || heard == ticks) { // after a report, wait for the time that the leader chooses
			reported, ticks = first.reportTime(instant(m.b.clock.skew.Load())), heard
			joined = !reported
		}
		if joined {
			first.takeTime()
			m.b.placement.owe()
			m.until.Store(int64(asked + m.trust()))
			session = uint32(a.Code - machine.AnswerNumber)
			m.mu.Lock()
			m.session, m.consumers = session, 0
			m.life, m.end = context.WithCancel(m.over)
			m.mu.Unlock()
			m.turn(true)
			return session, asked, true
		}
		if !late {
			m.rest(memberPause)
		}
	}
	return 0, 0, false
}

// randomID returns a number that no other node or process has.
func randomID() uint64 {
	var seed [8]byte
	_, _ = rand.Read(seed[:]) // it never fails
	return binary.LittleEndian.Uint64(seed[:])
}

// patience returns a context that ends after so long, or when run is to stop.
func (m *membership) patience(most instant) (ctx context.Context, end func()) {
	ctx, cancel := context.WithCancel(m.over)
	stop := m.b.clock.AfterFunc(time.Duration(most), cancel)
	return ctx, func() { stop(); cancel() }
}

// stay renews the lease of a session until it is lost. asked is when the last renewal that succeeded was proposed.
func (m *membership) stay(session uint32, asked instant) {
	lease, trust := m.node.Lease(), m.trust()
	first := m.b.placement.first
	for reroutes := uint64(0); m.rest(memberPause); {
		if first.leads.Load() {
			_ = first.post(machine.AppendTick) // an error means that the log is closed
		}
		m.b.placement.raiseRules()
		m.b.placement.partWithLost()
		m.b.placement.dropReceipts()
		m.traffic.measure(m.b)
		now := m.own()
		if now >= asked+trust || m.doubted.Load() == session { // deliveries may have been dropped, even if a renewal came after that
			m.lose(errCutOff)
			return
		}
		if now-asked < instant(lease)/renewAfter {
			continue
		}
		reroutes = m.b.placement.excuse(reroutes)
		skew := instant(m.b.clock.skew.Load()) // the answer may bring the time at which an outage began
		ctx, end := m.patience(asked + trust - now)
		a, err := first.call(ctx, lazily, func(dst []byte, _ instant) []byte { return machine.AppendStay(dst, session, lease) })
		end()
		switch {
		case err == nil && a.Code == machine.AnswerOK:
			asked = now
			m.until.Store(int64(asked + trust))
			first.reportTime(skew)
		case m.over.Err() != nil:
			return
		case err == nil, m.own() >= asked+trust:
			m.lose(err)
			return
		}
	}
}

// trust is for how long after a renewal nobody else can have got what this node holds.
func (m *membership) trust() instant { return instant(m.node.Lease()) * 2 / trustTwo }

// holds reports whether a delivery that ends at deadline is still this node's. A process that was paused may not know yet that it is not.
func (m *membership) holds(consumer machine.ConsumerID, deadline instant) bool {
	if m.unsure() {
		m.doubted.Store(consumer.Session())
		return false
	}
	return m.b.now() < deadline
}

// own is the time by which this node judges its lease. It goes on while the computer is suspended, as that of the others does.
func (m *membership) own() instant { return m.b.clock.own() + instant(m.node.Slept()) }

// unsure reports whether the others may have ended the session of this node.
func (m *membership) unsure() bool { return m.shared.Load() && m.own() >= instant(m.until.Load()) }

// confirmRoutes tells the catalogue that this node routes by a topology with so many Reroutes.
func (m *membership) confirmRoutes(reroutes uint64) {
	// An error means that the log is closed, or that this node has yet to join, which says as much.
	_ = m.b.placement.first.post(func(dst []byte, _ instant) []byte { return machine.AppendRoutes(dst, m.node.Node(), reroutes) })
}

// awaitRoutes returns when all nodes with a session have confirmed so many Reroutes. A dead node has one until its lease is over.
func (m *membership) awaitRoutes(ctx context.Context, reroutes uint64) error {
	if err := m.unlessDegraded(ctx, func(ctx context.Context) error { return m.awaitAllRoute(ctx, reroutes) }); err != nil {
		return halfDone(err)
	}
	return nil
}

func (m *membership) awaitAllRoute(ctx context.Context, reroutes uint64) error {
	for first := m.b.placement.first; ; {
		first.mu.Lock()
		done, turned := first.m.AllRoute(reroutes), first.turned
		first.mu.Unlock()
		if done {
			return nil
		}
		select {
		case <-turned:
		case <-m.over.Done():
			return ErrClosed
		case <-ctx.Done():
			return errorf("%w: the change is stored, but not all nodes route by it yet: %w", ErrUnknownOutcome, ctx.Err())
		}
	}
}

// lose ends the session and all its consumers. why is nil if the others have ended it.
func (m *membership) lose(why error) {
	m.turn(false)
	m.mu.Lock()
	m.session = 0
	end := m.end
	m.mu.Unlock()
	end()
	m.b.log.Warn("this node was out of touch with the others for too long: its consumers have ended, and it joins again",
		"node", m.node.Node(), "err", why)
	for _, s := range m.b.placement.all() {
		s.mu.Lock()
		for id, sub := range s.subs {
			if id.OfNode() {
				s.endLocked(sub, errCutOff)
			}
		}
		s.mu.Unlock()
	}
}

// newConsumer returns an id that was never used before. It is 0 if there is no session.
func (m *membership) newConsumer() machine.ConsumerID {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.session == 0 {
		return 0
	}
	m.consumers++
	return machine.ConsumerID(m.session)<<32 | machine.ConsumerID(m.consumers)
}

// current returns the session of this node; 0: none.
func (m *membership) current() uint32 {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.session
}

// lifetime returns a context for calls that concern one consumer. It ends with the session, and the consumer with it.
func (m *membership) lifetime(id machine.ConsumerID) context.Context {
	if id.OfNode() {
		m.mu.Lock()
		defer m.mu.Unlock()
		if m.session == id.Session() {
			return m.life
		}
		return closedContext
	}
	return context.Background()
}

// closedContext has ended.
var closedContext = func() context.Context {
	ctx, cancel := context.WithCancel(context.Background())
	cancel()
	return ctx
}()

// share makes the shards that are led here by the old rules follow the new ones.
func (p *placement) share() {
	for _, s := range p.all() {
		s.share()
	}
}

func (s *shard) share() {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.leading && !s.m.Shared && s.log != nil && !s.over {
		s.leadLocked()
	}
}

// partWithLost removes the consumers of nodes that are gone from the queues that are led here. It is repeated, since a
// command of such a node may still come after that.
func (p *placement) partWithLost() {
	var sessions []uint32
	for _, s := range p.all() {
		if s == p.first || !s.leads.Load() {
			continue
		}
		s.mu.Lock()
		sessions = sessions[:0]
		if s.leading {
			sessions = s.m.Sessions(sessions)
		}
		s.mu.Unlock()
		for _, session := range sessions {
			if p.first.isOver(session) {
				_ = s.post(func(dst []byte, at instant) []byte { return machine.AppendPart(dst, at, session, true) })
			}
		}
	}
}

// isOver reports whether the session of a node has ended, as far as the catalogue here knows.
func (s *shard) isOver(session uint32) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.m.Over(session)
}

// wasOpened reports whether a broker has led this shard by the rules of earlier releases, and none by the new ones.
func (s *shard) wasOpened() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return !s.m.Shared && s.m.Opened()
}

// takeTime makes the broker's time that of the cluster, as this shard, the catalogue, has it.
func (s *shard) takeTime() {
	s.mu.Lock()
	defer s.mu.Unlock()
	if !s.leading {
		s.b.clock.follow(s.m.Now-s.m.Ahead, true)
	}
	s.b.members.timely.Store(true)
}

// reportAfter is how far the time in the log must be behind that of a node to show that ticks are missing.
const reportAfter = instant(memberPause * 3 / 2)

// reportTime proposes this node's time, which is skew ahead of its own clock, if the log is behind it. It returns whether it did. It is
// called right after an answer, since a report that waited for a majority would be out of date. A clock without a monotonic reading may
// have been set meanwhile, and reports nothing.
func (s *shard) reportTime(skew instant) bool {
	k := s.b.clock
	if !s.b.members.timely.Load() || !k.corrects() || s.leads.Load() {
		return false
	}
	now := k.own() + skew
	s.mu.Lock()
	behind := now - (s.m.Now - s.m.Ahead)
	s.mu.Unlock()
	return behind > reportAfter && s.post(func(dst []byte, _ instant) []byte { return machine.AppendTimeReport(dst, now) }) == nil
}

// listenLocked looks for the time of a running cluster in the commands of the catalogue.
func (s *shard) listenLocked(entries []Entry) {
	m := &s.b.members
	if s.number != 1 || !s.m.Shared || !m.listens.Load() {
		return
	}
	if !m.isLive() {
		defer s.turnLocked() // for findTime
	}
	elected := s.leads.Load() && !s.leading // then a command may have waited for a leader since an outage began
	for i := range entries {
		cmd := entries[i].Cmd
		if machine.KnowsTime(cmd) {
			m.running.Store(true)
		}
		if now, ok := machine.ReportedTime(cmd); ok && elected && !m.timely.Load() {
			s.b.clock.follow(now, true)
			m.timely.Store(true)
		}
		if elected || !machine.CarriesTime(cmd) {
			continue
		}
		m.ticks.Add(1)
		if !m.isLive() {
			close(m.live)
		} else if m.waits() {
			m.wake() // for join
		}
	}
}

func (m *membership) isLive() bool {
	_, live := await(closedContext, m.live)
	return live
}

// findTime sets the time of a node that is to lead the catalogue right after its start. If another node is running, the time comes from
// the ticks that this node has heard, or from that node's report. Earlier releases send no report, and then the time in the log has to do.
// If all were down, it comes from the wall clock. That is assumed when the given sessions have ended, or have been silent for too long.
// If the wall clock is close to the time in the log, findTime takes it at once. It returns false if the broker closes.
func (s *shard) findTime(sessions []uint32) bool {
	m, k := &s.b.members, s.b.clock
	ctx, end := m.patience(m.trust())
	defer end()
	for m.over.Err() == nil {
		set := s.b.lookAtClock()
		s.mu.Lock()
		now, turned, found := s.b.now(), s.turned, true
		ahead := s.m.Resume(now, set, k.corrects()).Ahead
		sessions = slices.DeleteFunc(sessions, s.m.Over)
		switch {
		case m.timely.Load() || !s.leads.Load():
		case m.isLive(), m.running.Load() && ctx.Err() != nil:
			k.follow(s.m.Now-s.m.Ahead, true)
			m.timely.Store(true)
		case now+ahead-s.m.Now <= m.trust()/2 || len(sessions) == 0 && !m.running.Load() || ctx.Err() != nil:
			k.setSkew(ahead - s.m.Ahead + instant(k.skew.Load()))
			m.timely.Store(true)
		default:
			found = false
		}
		s.mu.Unlock()
		if found {
			return true
		}
		await(ctx, turned)
	}
	return false
}

// noteSharingLocked is called in a cluster when commands were applied, or a snapshot was restored.
func (s *shard) noteSharingLocked() {
	if s.m.Shared && !s.shared {
		s.shared = true
		s.turnLocked()
	}
	if s.number != 1 {
		return
	}
	if rules := s.m.Rules(); rules != s.ruled {
		s.ruled = rules
		s.turnLocked()
		s.b.members.wake() // the groups that are led here follow
	}
	if m := &s.b.members; !m.shared.Load() {
		m.notice(s.m.Shared)
	}
	if s.m.Shared && !s.leading {
		s.b.clock.follow(s.m.Now-s.m.Ahead, s.b.members.ready.Load())
	}
}

// beginLocked makes this replica act as the leader. In a cluster it must know the time first.
func (s *shard) beginLocked() {
	m := &s.b.members
	waits, wait := m.waits(), func() bool { return m.awaitEntry(context.Background()) == nil }
	if s.number == 1 && m.node != nil {
		m.listens.Store(true)
		sessions := s.m.SessionsBeside(m.node.Node())
		waits, wait = s.m.Shared && !m.timely.Load(), func() bool { return s.findTime(sessions) }
	}
	if !waits {
		s.leading = true
		if s.log != nil {
			s.leadLocked()
		}
		return
	}
	s.starts.Go(func() { // ends when the node knows the time, or with the broker
		if !wait() {
			return
		}
		s.mu.Lock()
		defer s.mu.Unlock()
		if s.leads.Load() && !s.leading && !s.over {
			s.beginLocked()
		}
	})
}

// leadsSharedLocked reports whether this broker leads the shard by the rules for clusters whose nodes all take calls. A
// new cluster starts with them.
func (s *shard) leadsSharedLocked() bool {
	m := &s.b.members
	switch {
	case m.node == nil:
		return false
	case s.number == 1:
		return s.m.Shared || !s.m.Opened() || m.node.Upgraded() || slices.Contains(m.agreed(), engine.FeatureAnyNode)
	}
	return m.shared.Load()
}

// resumeLocked returns the clock with which the machine goes on under this broker.
func (s *shard) resumeLocked(set instant) machine.Clock {
	if !s.m.Shared {
		return s.m.Resume(s.b.now(), set, s.b.clock.corrects())
	}
	now := s.m.Clock
	if !s.m.WallIsLong() {
		now.Offset, _ = now.Behind(set)
	}
	return now
}

// resyncLocked brings the subscriptions of this node in line with a snapshot that has replaced the state. Commands that
// lent or took back messages may have been skipped.
func (s *shard) resyncLocked() {
	for id, sub := range s.subs {
		q := s.m.Queues[sub.queue.ID]
		if q == nil {
			s.endLocked(sub, ErrQueueGone)
		}
		if q == nil || !id.OfNode() || sub.prefetch == 0 { // a Get takes its message from the answer
			continue
		}
		var attached bool
		if s.out, attached = q.Held(id, 0, s.out[:0]); !attached {
			continue // the attach is still to come, or the session is over
		}
		held := make(map[uint64]bool, len(s.out))
		for i := range s.out {
			held[s.out[i].Tag] = true
		}
		if epoch := q.EpochOf(id); epoch != 0 {
			sub.epoch.Store(epoch)
		}
		sub.push()
		s.endUnseenHoldsLocked(q, sub)
		sub.keepOnly(held)
		for i := range s.out {
			if s.out[i].Tag > sub.lastTag {
				s.lendLocked(sub, &s.out[i])
			}
		}
	}
	s.wakeTouchedLocked()
	s.letAllInLocked()
	s.tellIdleLocked()
}

// prepareReplicas is prepare for a shard to which all nodes propose: it proposes step until the work is done, if that is long. Nodes of
// earlier releases would not know these commands. s may be nil.
func (s *shard) prepareReplicas(ctx context.Context, work machine.Work, id queueID, step func([]byte, instant) []byte) error {
	if s == nil || !s.b.members.shared.Load() {
		return nil
	}
	s.mu.Lock()
	more := work == machine.WorkWall || work == machine.WorkUpdate && s.m.UpdateIsLong(id) || s.m.PurgeIsLong(id)
	left := s.m.MostSteps() // two updates at a time would make each other begin again for ever
	s.mu.Unlock()
	for ; more && left > 0; left-- {
		err := s.b.members.unlessDegraded(s.b.shield(ctx), s.serves)
		if err == nil {
			_, err = s.call(ctx, lazily, step)
		}
		if err != nil {
			return ctx.Err() // a step changes nothing, and the command itself finds any other error
		}
		s.mu.Lock()
		more = !s.m.StepsDone(work, id) && (work != machine.WorkWall || s.leading) // the clock that counts is the leader's
		s.mu.Unlock()
	}
	return nil
}

// windReplicas is wind for a long queue to which all nodes propose. It returns at once, and false for any other shard.
func (s *shard) windReplicas() bool {
	set := s.b.lookAtClock()
	s.mu.Lock()
	defer s.mu.Unlock()
	if !s.m.Shared || !s.m.WallIsLong() {
		return false
	}
	if s.winding || s.over || !s.leading {
		return true
	}
	s.winding = true
	offset, _ := s.m.Behind(set)
	s.starts.Go(func() { // ends with the work, or with the log
		over := s.b.members.over
		_ = s.prepareReplicas(over, machine.WorkWall, 0, func(dst []byte, at instant) []byte {
			return machine.AppendPrepareWall(dst, at, offset)
		})
		s.mu.Lock()
		since, leading := s.m.Steps.Since, s.leading
		s.mu.Unlock()
		if leading { // after an error the next look at the clock tries again
			_, _ = s.call(over, lazily, func(dst []byte, at instant) []byte { return machine.AppendWallTickSince(dst, at, offset, since) })
		}
		s.mu.Lock()
		defer s.mu.Unlock()
		s.winding = false
	})
	return true
}

// keepPrepared is how long a replica keeps a preparation after its last step. Its proposer may have given up, or died.
const keepPrepared = time.Minute

func (s *shard) watchStepsLocked() {
	if s.steps == s.m.Steps.Count || s.over {
		return
	}
	if s.steps = s.m.Steps.Count; s.stopSteps != nil {
		s.stopSteps()
	}
	s.stopSteps = s.b.clock.AfterFunc(keepPrepared, func() {
		s.mu.Lock()
		defer s.mu.Unlock()
		s.m.UnprepareAll()
	})
}
