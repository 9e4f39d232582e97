package replicaset

import (
	"context"
	"slices"
	"time"

	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/backend"
	"github.com/boursemq/bourse/internal/chans"
	"github.com/boursemq/bourse/internal/embedded/brokerenv"
	"github.com/boursemq/bourse/internal/embedded/commandlog"
	"github.com/boursemq/bourse/internal/embedded/replica"
	"github.com/boursemq/bourse/internal/machine"
	"github.com/boursemq/bourse/internal/model"
)

func (m *membership) start() {
	m.done = make(chan struct{})
	go m.run() // ends with the Env; stop waits for it
}

// stop waits for run, which ends with the Env. The session lasts until the consumers have left their queues.
func (m *membership) stop() {
	if m.done != nil {
		<-m.done
	}
}

// run keeps this node in the cluster: it joins, and joins again whenever the session is lost, until the broker closes.
//
// The metadata group gives the node a session with a lease. The broker's consumers belong to that session, so they survive a change of
// leader. A node that cannot renew in time, because it was paused or partitioned, ends its consumers itself before the other nodes requeue
// their unacked deliveries.
func (m *membership) run() {
	defer close(m.done)
	defer m.auditing.Wait()
	if !m.awaitAnyNode() {
		return
	}
	m.node.Share()
	m.confirmRoutes(0) // so that the metadata group starts to count confirmations
	for first, lost := true, uint32(0); m.env.Running.Err() == nil; first = false {
		session, asked, ok := m.join(lost)
		if ok && first {
			for _, r := range m.p.All() {
				r.Leader.LeadForAllNodes() // now that this node knows the time of the cluster
			}
		}
		if ok {
			m.keepAlive(session, asked)
			lost = session
		}
	}
}

// awaitAnyNode returns true when all nodes take calls, and false if the broker closes. While it is certain that they do not yet, it admits
// calls in leader-only mode.
func (m *membership) awaitAnyNode() bool {
	if f := m.p.follower; f != nil && f.CatchUp(m.env.Running) != nil {
		return false
	}
	m.listening.Store(true)
	for first, agreed := m.p.First, false; !m.anyNode.Load(); {
		if !m.ready.Load() && first.Leader.WasLeaderOnly() {
			m.setReady(true)
		}
		if !agreed && m.ready.Load() && first.Leader.Elected() {
			agreed = slices.Contains(m.agreed(), engine.FeatureAnyNode)
			if agreed { // a later leader finds that out by itself
				first.Leader.LeadForAllNodes()
			}
		}
		if !m.sleep(tickInterval) {
			return false
		}
	}
	m.setReady(false)
	return true
}

// join gets a session from the metadata group. asked is when it was requested, on the scale of leaseNow. lost is the previous
// session, or 0.
func (m *membership) join(lost uint32) (session uint32, asked model.Instant, ok bool) {
	start, first := brokerenv.RandomID(), m.p.First
	reported, ticks := false, uint64(0)
	for m.env.Running.Err() == nil {
		asked = m.leaseNow()
		ctx, end := m.withTimeout(m.trustPeriod() / 2) // so that at least half of the lease is left
		a, err := first.Log.Call(ctx, commandlog.Lazily, func(dst []byte, _ model.Instant) []byte {
			if m.isLive() {
				return machine.AppendRejoin(dst, m.node.Node(), start, m.node.Lease())
			}
			return machine.AppendJoin(dst, m.node.Node(), start, m.node.Lease())
		})
		if err == nil {
			if _, live := chans.Await(ctx, m.live); !live {
				err = ctx.Err()
			}
		}
		late := ctx.Err() != nil
		end()
		joined := err == nil && a.Code > machine.AnswerNumber
		if heard := m.ticks.Load(); joined && (!reported || heard == ticks) { // after a report, wait for the time that the leader chooses
			reported = m.reportTime(m.env.Clock.Skew())
			ticks = heard
			joined = !reported
		}
		if joined {
			m.takeTime()
			m.p.requireNewest()
			m.until.Store(int64(asked + m.trustPeriod()))
			session = uint32(a.Code - machine.AnswerNumber)
			m.mu.Lock()
			m.joined = session
			m.consumers = 0
			m.life, m.end = context.WithCancel(m.env.Running)
			m.mu.Unlock()
			m.dropLost(lost)
			m.setReady(true)
			return session, asked, true
		}
		if !late {
			m.sleep(tickInterval)
		}
	}
	return 0, 0, false
}

// keepAlive renews the lease of a session until it is lost, and does the periodic work of leaders. asked is when the last successful
// renewal was proposed.
func (m *membership) keepAlive(session uint32, asked model.Instant) {
	lease, trust := m.node.Lease(), m.trustPeriod()
	first := m.p.First
	round := m.renewalRound()
	for reroutes := uint64(0); m.sleep(m.untilTick()); {
		if first.Leader.Elected() {
			_ = first.Log.Post(machine.AppendTick) // an error means that the log is closed
		}
		for _, r := range m.p.All() {
			if r.Leader.Elected() {
				m.raiseRules(r)
				m.removeLost(r)
			}
		}
		m.audit()
		m.traffic.measure(m.p)
		now := m.leaseNow()
		if now >= asked+trust || m.doubted.Load() == session { // deliveries may have been dropped, even if a renewal came after that
			m.lose(backend.ErrSessionLost)
			return
		}
		if now-asked < model.Instant(lease)/renewAfter && round == m.renewalRound() {
			continue
		}
		round = m.renewalRound()
		reroutes = m.p.confirmEarly(reroutes)
		skew := m.env.Clock.Skew() // the answer may bring the time at which an outage began
		ctx, end := m.withTimeout(asked + trust - now)
		a, err := m.renew(ctx, session, lease)
		end()
		switch {
		case err == nil && a.Code == machine.AnswerOK:
			asked = now
			m.until.Store(int64(asked + trust))
			m.reportTime(skew)
		case m.env.Running.Err() != nil:
			return
		case err == nil, m.leaseNow() >= asked+trust:
			m.lose(err)
			return
		}
	}
}

// renew renews a lease. The answer is that of machine.AppendRenewLease.
func (m *membership) renew(ctx context.Context, session uint32, lease time.Duration) (engine.Answer, error) {
	if m.inStep() {
		brief, end := m.withTimeout(model.Instant(tickInterval / 2)) // so that a silent leader costs little of the lease
		defer end()
		if m.p.First.Leases.RenewAtLeader(brief, session, lease) && ctx.Err() == nil {
			return engine.Answer{Code: machine.AnswerOK}, nil
		}
	}
	return m.p.First.Log.Call(ctx, commandlog.Lazily, func(dst []byte, _ model.Instant) []byte {
		return machine.AppendRenewLease(dst, session, lease)
	})
}

// fewNodes is the size up to which renewals of their own cost the nodes no more than asking the leader.
const fewNodes = 3

// inStep reports whether the nodes renew their leases at the same moments, and with one command.
func (m *membership) inStep() bool {
	usual, nodes := m.p.replicas()
	return usual != 0 && nodes > fewNodes
}

func (m *membership) untilTick() time.Duration {
	if !m.inStep() {
		return tickInterval
	}
	return tickInterval - time.Duration(m.env.Now())%tickInterval
}

// renewalRound changes on all nodes at once, each time that their leases are to be renewed.
func (m *membership) renewalRound() model.Instant {
	if !m.inStep() {
		return 0
	}
	return (m.env.Now() + model.Instant(tickInterval/2)) / model.Instant(m.node.Lease()/renewAfter)
}

// lose ends the session and all its consumers. why is nil if the metadata group ended it.
func (m *membership) lose(why error) {
	m.setReady(false)
	m.mu.Lock()
	m.joined = 0
	end := m.end
	m.mu.Unlock()
	end()
	m.env.Log.Warn("this node lost its session: its consumers have ended, and it rejoins the cluster", "node", m.node.Node(), "err", why)
	for _, r := range m.p.All() {
		r.Consumers.LoseSession()
	}
}

// trustPeriod is how long after a renewal no other node can have been given this node's deliveries: two thirds of the lease.
func (m *membership) trustPeriod() model.Instant { return model.Instant(m.node.Lease()) * 2 / 3 }

// leaseNow is the time by which this node judges its lease. It advances while the computer is suspended, as the other nodes' time does.
func (m *membership) leaseNow() model.Instant {
	return m.env.Clock.Own() + model.Instant(m.node.Slept())
}

// leaseExpired reports whether the other nodes may have ended this node's session.
func (m *membership) leaseExpired() bool {
	return m.anyNode.Load() && m.leaseNow() >= model.Instant(m.until.Load())
}

// Holds checks the lease itself, because a process that was paused may not have noticed yet that it has expired.
func (m *membership) OwnsDelivery(consumer model.ConsumerID, deadline model.Instant) bool {
	if m.leaseExpired() {
		m.doubted.Store(consumer.Session())
		return false
	}
	return m.env.Now() < deadline
}

func (m *membership) Session() model.SessionID {
	if !m.anyNode.Load() {
		return m.leaderOnly.Session()
	}
	return model.SessionID(m.NodeSession())
}

func (m *membership) NodeSession() uint32 {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.joined
}

func (m *membership) NewConsumer(r *replica.Replica) model.ConsumerID {
	if !m.anyNode.Load() {
		return m.leaderOnly.NewConsumer(r)
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.joined == 0 {
		return 0
	}
	m.consumers++
	return model.ConsumerID(m.joined)<<32 | model.ConsumerID(m.consumers)
}

func (m *membership) SessionContext(id model.ConsumerID) context.Context {
	if id.OfNode() {
		m.mu.Lock()
		defer m.mu.Unlock()
		if m.joined == id.Session() {
			return m.life
		}
		return chans.Ended
	}
	return context.Background()
}

func (m *membership) Leave(r *replica.Replica) {
	switch session := m.NodeSession(); {
	case !m.anyNode.Load():
		m.leaderOnly.Leave(r)
	case session != 0:
		r.Consumers.DetachSession(session)
		if r == m.p.First {
			_ = r.Log.Post(func(dst []byte, _ model.Instant) []byte { return machine.AppendLeave(dst, session) })
		}
	}
}

// removeLost removes the consumers of ended sessions from a replica that is led here. It is called again and again, because a late command
// of such a node may add one.
func (m *membership) removeLost(r *replica.Replica) {
	var sessions []uint32
	r.State.Look(func(state *machine.Machine) {
		if r != m.p.First && r.Leader.LeadingLocked() {
			sessions = state.Sessions(nil)
		}
	})
	for _, session := range sessions {
		if m.p.First.Metadata.SessionEnded(session) {
			_ = r.Log.Post(func(dst []byte, at model.Instant) []byte { return machine.AppendDropSession(dst, at, session, true) })
		}
	}
}

// dropLost removes the consumers of this node's previous session before it takes calls again. The leaders would do so a moment later, and
// a publish that has waited for the quorum would go to such a consumer and count a failure.
func (m *membership) dropLost(session uint32) {
	for _, r := range m.p.All() {
		if r.Consumers.MayHaveSession(session) {
			_ = r.Log.Post(func(dst []byte, at model.Instant) []byte { return machine.AppendDropSession(dst, at, session, true) })
		}
	}
}
