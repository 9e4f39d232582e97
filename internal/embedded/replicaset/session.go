package replicaset

import (
	"context"
	"sync"
	"time"

	"github.com/boursemq/bourse/internal/chans"
	"github.com/boursemq/bourse/internal/embedded/commandlog"
	"github.com/boursemq/bourse/internal/embedded/replica"
	"github.com/boursemq/bourse/internal/logapi"
	"github.com/boursemq/bourse/internal/machine"
	"github.com/boursemq/bourse/internal/model"
)

func (m *clusterNode) start() {
	m.done = make(chan struct{})
	go m.run() // ends with Env.Running; stop waits for it
}

// stop waits for run, which ends with Env.Running. It does not end the session, which lasts until the consumers have left their queues.
func (m *clusterNode) stop() {
	if m.done != nil {
		<-m.done
	}
}

// run keeps this node in the cluster: it joins, and joins again whenever its lease has lapsed, until the broker closes.
//
// The metadata group gives the node a session with a lease. The broker's consumers belong to that session, so they survive a change of
// leader. A node that cannot renew in time cannot tell an outage from a partition, in which the other nodes requeue its deliveries. So it
// lets its lease lapse before they would, and delivers nothing more. The next join tells it whether the session has survived.
func (m *clusterNode) run() {
	defer close(m.done)
	defer m.receiptChecks.Wait()
	if !m.awaitBaseline() {
		return
	}
	m.node.Share()
	m.cutOffs.goroutines.Go(m.cutOffs.run) // ends with Env.Running, like this function
	defer m.cutOffs.goroutines.Wait()
	var exchanging sync.WaitGroup
	exchanging.Go(m.exchangeOverfull) // likewise
	defer exchanging.Wait()
	m.confirmRoutes(0) // so that the metadata group starts to count confirmations
	m.resendKept()
	for first := true; m.env.Running.Err() == nil; first = false {
		session, asked, ok := m.join()
		if ok && first {
			m.noteStart()
			for _, r := range m.set.All() {
				r.Leader.LeadForAllNodes() // now that this node knows the time of the cluster
			}
		}
		if ok {
			m.keepAlive(session, asked)
		}
	}
}

// awaitBaseline returns true when the metadata group is open for all nodes and follows machine.RulesBaseline, and false if the broker
// closes.
func (m *clusterNode) awaitBaseline() bool {
	if m.set.follower.CatchUp(m.env.Running) != nil {
		return false
	}
	m.listening.Store(true)
	first := m.set.First
	for !m.anyNode.Load() || first.State.Rules() < machine.RulesBaseline {
		if m.anyNode.Load() && first.Leader.Elected() { // the command that preceded its session may have been dropped
			m.raiseRules(first)
		}
		if !m.sleep(tickInterval) {
			return false
		}
	}
	return true
}

// join gets a session from the metadata group. asked is when it was requested, on the scale of leaseNow.
func (m *clusterNode) join() (session uint32, asked model.Instant, ok bool) {
	reported, ticks := false, uint64(0)
	for m.env.Running.Err() == nil {
		asked = m.leaseNow()
		ctx, end := m.withTimeout(m.trustPeriod() / 2) // so that at least half of the lease is left
		a, err := m.callTimed(ctx, func(dst []byte) []byte {
			if m.isLive() {
				return machine.AppendRejoin(dst, m.node.Node(), m.startID, m.node.Lease())
			}
			return machine.AppendJoin(dst, m.node.Node(), m.startID, m.node.Lease())
		})
		if err == nil {
			if _, live := chans.Await(ctx, m.live); !live {
				err = ctx.Err()
			}
		}
		late := ctx.Err() != nil
		end()
		joined := err == nil && a.Code > machine.AnswerNumber
		// If this node has to report its time, it waits until the leader has chosen the cluster time, which the next tick shows.
		if heard := m.ticks.Load(); joined && (!reported || heard == ticks) {
			reported = m.reportTime(m.env.Clock.Skew())
			ticks = heard
			joined = !reported
		}
		if joined {
			m.awaitRecentTime()
			m.takeTime()
			m.set.requireNewest()
			m.trustedUntil.Store(int64(asked + m.trustPeriod()))
			session = uint32(a.Code - machine.AnswerNumber)
			m.enter(session)
			return session, asked, true
		}
		if !late {
			m.sleep(tickInterval)
			continue
		}
		// A node that can propose but applies nothing would renew its lease with each attempt, and hold up the others for ever.
		_ = m.set.follower.CatchUp(m.env.Running) // after an error, the next attempt waits instead
	}
	return 0, 0, false
}

// enter makes the node take calls in a session. If that is not the session in which its lease has lapsed, the consumers of the latter end.
func (m *clusterNode) enter(session uint32) {
	m.foundExpired.Store(false)
	m.mu.Lock()
	before := m.latest
	m.mu.Unlock()
	if before != 0 && before != session {
		m.endConsumersOf(before)
	}
	m.endExclusiveQueues(session) // a declaration that was on its way at the lapse has been committed before the join
	m.set.locals.serve(m.node.Node(), session)
	m.mu.Lock()
	m.joined = session
	m.latest = session
	if session != before {
		m.consumers = 0
	}
	m.sessionCtx, m.endSession = context.WithCancel(m.env.Running)
	m.mu.Unlock()
	if session == before {
		m.env.Log.Info("this node has a quorum again, and its consumers go on", "node", m.namesOf(m.node.Node())[0])
		for _, r := range m.set.All() {
			r.Consumers.Resume()
		}
	}
	m.setReady(true)
}

// keepAlive renews the lease of a session until it lapses, and does the periodic work of leaders. asked is when the last successful
// renewal was proposed.
func (m *clusterNode) keepAlive(session uint32, asked model.Instant) {
	lease, trust := m.node.Lease(), m.trustPeriod()
	first := m.set.First
	round := m.renewalRound()
	var held heldSessions
	for reroutes := uint64(0); m.sleep(m.untilTick(asked + model.Instant(lease)/renewAfter)); {
		if first.Leader.Elected() {
			_ = first.Log.Post(machine.AppendTick) // an error means that the log is closed
		}
		for _, r := range m.set.All() {
			if r.Leader.Elected() {
				m.raiseRules(r)
				r.WallClock.Sync() // so that the metadata group has the time of day when the majority of the clocks ends
			}
		}
		held = m.removeEndedSessions(held)
		m.clocks.NoteHeld(m.WallCorrection() - m.env.Clock.Correction())
		m.checkReceipts()
		m.traffic.measure(m.set)
		now := m.leaseNow()
		// If OwnsDelivery has once found the lease expired, a client's lease may have lapsed too. A later renewal does not undo that.
		if now >= asked+trust || m.foundExpired.Load() {
			m.lapse(session)
			return
		}
		if now-asked < model.Instant(lease)/renewAfter && round == m.renewalRound() && !first.Metadata.InDoubt(session) {
			continue
		}
		round = m.renewalRound()
		reroutes = m.set.confirmEarly(reroutes)
		skew := m.env.Clock.Skew() // read before the renewal, whose answer may set the clock back to the start of an outage
		ctx, end := m.withTimeout(asked + trust - now)
		a, err := m.renew(ctx, session, lease)
		end()
		switch {
		case err == nil && a.Code == machine.AnswerOK:
			asked = now
			m.trustedUntil.Store(int64(asked + trust))
			m.reportTime(skew)
		case m.env.Running.Err() != nil:
			return
		case err == nil, m.leaseNow() >= asked+trust:
			m.lapse(session)
			return
		}
	}
}

// renew renews a lease. The answer is that of machine.AppendRenewLease.
func (m *clusterNode) renew(ctx context.Context, session uint32, lease time.Duration) (logapi.Answer, error) {
	if m.renewTogether() {
		brief, end := m.withTimeout(model.Instant(tickInterval / 2)) // so that a silent leader costs little of the lease
		defer end()
		proposed := m.env.Clock.Own() + model.Instant(replica.RenewalWindow)
		if m.set.First.Leases.RenewAtLeader(brief, session, lease) && ctx.Err() == nil {
			m.noteRoundTrip(proposed)
			return logapi.Answer{Code: machine.AnswerOK}, nil
		}
	}
	return m.callTimed(ctx, func(dst []byte) []byte { return machine.AppendRenewLease(dst, session, lease) })
}

// maxNodesRenewingAlone is the largest cluster in which each node renews its lease with a command of its own. Up to that size, asking the
// leader saves nothing.
const maxNodesRenewingAlone = 3

// renewTogether reports whether the nodes renew their leases at the same moments, with one command of the leader.
func (m *clusterNode) renewTogether() bool {
	usual, nodes := m.set.replicas()
	return usual != 0 && nodes > maxNodesRenewingAlone
}

// untilTick returns how long keepAlive may sleep. Each wake-up shifts its ticks, so it also heeds when the renewal is due. A renewal that
// is a tick late would leave too little of the lease to replace a lost connection.
func (m *clusterNode) untilTick(renewalDue model.Instant) time.Duration {
	if m.renewTogether() {
		return tickInterval - time.Duration(m.env.Now())%tickInterval
	}
	if left := time.Duration(renewalDue - m.leaseNow()); left > 0 {
		return min(left, tickInterval)
	}
	return tickInterval
}

// renewalRound returns a number that changes on all nodes at once, each time that their leases are due for renewal. It is always 0 unless
// they renew together.
func (m *clusterNode) renewalRound() model.Instant {
	if !m.renewTogether() {
		return 0
	}
	return (m.env.Now() + model.Instant(tickInterval/2)) / model.Instant(m.node.Lease()/renewAfter)
}

// lapse stops the deliveries, because the other nodes may have ended the session. The node's exclusive queues end in any case, since their
// users cannot know that, and declare new ones.
func (m *clusterNode) lapse(session uint32) {
	m.setReady(false)
	m.mu.Lock()
	m.joined = 0
	end := m.endSession
	m.mu.Unlock()
	end()
	m.lapses.Add(1)
	m.env.Log.Warn("this node could not renew its lease, and delivers nothing until it has a quorum again", "node",
		m.namesOf(m.node.Node())[0])
	for _, r := range m.set.All() {
		r.Consumers.Lapse()
	}
	m.endExclusiveQueues(session)
}

func (m *clusterNode) endExclusiveQueues(session uint32) {
	for _, id := range m.set.First.Metadata.OwnedBy(model.SessionID(session)) {
		_ = m.set.First.Log.PostAs(commandlog.LazilyEvenIfFull, retireExclusive(id))
	}
}

// trustPeriod is how long this node relies on its lease after it has asked for a renewal: two thirds of the lease. Within that time its
// deliveries cannot have gone to another node.
func (m *clusterNode) trustPeriod() model.Instant { return model.Instant(m.node.Lease()) * 2 / 3 }

// leaseNow is the time by which this node judges its lease. It advances while the computer is suspended, as the other nodes' time does.
func (m *clusterNode) leaseNow() model.Instant {
	return m.env.Clock.Own() + model.Instant(m.node.Slept())
}

// leaseExpired reports whether the other nodes may have ended this node's session.
func (m *clusterNode) leaseExpired() bool {
	return m.anyNode.Load() && m.leaseNow() >= model.Instant(m.trustedUntil.Load())
}

// OwnsDelivery checks the lease itself, because a process that was paused may not have noticed yet that its lease has expired.
func (m *clusterNode) OwnsDelivery(_ model.ConsumerID, deadline model.Instant) bool {
	if m.leaseExpired() {
		m.foundExpired.Store(true)
		return false
	}
	return m.env.Now() < deadline
}

func (m *clusterNode) Session() model.SessionID {
	if !m.anyNode.Load() {
		return m.id
	}
	return model.SessionID(m.NodeSession())
}

func (m *clusterNode) NodeSession() uint32 {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.joined
}

func (m *clusterNode) NewConsumer(r *replica.Replica) model.ConsumerID {
	if !m.anyNode.Load() {
		return r.Leader.NextConsumerID()
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.joined == 0 {
		return 0
	}
	m.consumers++
	return model.ConsumerID(m.joined)<<32 | model.ConsumerID(m.consumers)
}

func (m *clusterNode) SessionContext(id model.ConsumerID) context.Context {
	if id.OfNode() {
		m.mu.Lock()
		defer m.mu.Unlock()
		if m.joined == id.Session() {
			return m.sessionCtx
		}
		return chans.Ended
	}
	return context.Background()
}

// Leave is called last for the metadata group, when the logs of the other groups are flushed.
func (m *clusterNode) Leave(r *replica.Replica) {
	m.mu.Lock()
	session := m.latest
	m.mu.Unlock()
	switch {
	case !m.anyNode.Load():
		r.Leader.EndSession()
	case session != 0:
		r.Consumers.DetachSession(session)
		if r == m.set.First {
			m.postLeave(session)
			m.keepUnconfirmed()
		}
	}
}

func (m *clusterNode) postLeave(session uint32) {
	// After an error the session ends with its lease.
	_ = m.set.First.Log.Post(func(dst []byte, _ model.Instant) []byte { return machine.AppendLeave(dst, session) })
}
