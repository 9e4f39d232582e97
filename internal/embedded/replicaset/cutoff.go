package replicaset

import (
	"slices"
	"sync"
	"time"

	"github.com/boursemq/bourse/internal/chans"
	"github.com/boursemq/bourse/internal/direct"
	"github.com/boursemq/bourse/internal/embedded/commandlog"
	"github.com/boursemq/bourse/internal/embedded/replica"
	"github.com/boursemq/bourse/internal/invariant"
	"github.com/boursemq/bourse/internal/logapi"
	"github.com/boursemq/bourse/internal/machine"
	"github.com/boursemq/bourse/internal/model"
)

// A lease proves contact with the metadata group only. If a node keeps its lease but cannot reach the leader of another Raft group, it
// loses its consumers in that group alone, by the steps of machine.CutOff:
//
//  1. The leader has been out of touch with the node for half a lease, and demands the consumers.
//  2. The node tries to catch up with the group. If that fails it ends the consumers, gives their handlers time to stop, and releases them.
//  3. The leader drops them.
//
// Only a leader begins, so a group without a majority keeps its consumers, and a healthy cluster writes nothing. Safety depends on the
// order of the steps alone. A demand is repeated until the consumers are gone, so any step may be lost.

const (
	// stepsPerLease divides a lease into the time that a node tries to catch up, which is also the time that its handlers get.
	stepsPerLease = 5
	// maxCutOffConsumers bounds the size of a command. Further consumers follow with the next demand.
	maxCutOffConsumers = 1 << 15
)

// cutOffs takes this node's part in those steps, both as a leader and as the node of consumers.
type cutOffs struct {
	node *clusterNode
	wake chan struct{} // capacity 1; sent by applied, received by run

	goroutines sync.WaitGroup // run, and those that it starts
	unreached  sync.Map       // has the number of each group that this node has failed to reach, until it has caught up there

	// These are owned by run.
	silent     map[groupSession]model.Instant // since when, in the time of the metadata group
	apart      map[uint32]model.Instant       // likewise for each session, whichever groups this node leads
	aloneSince model.Instant                  // since when others have a lease and this node has none, as Clock.Own; 0: that is not so

	mu    invariant.Mutex  // guards heard; a leaf
	heard []machine.CutOff // the steps that run has yet to act on
}

// groupSession is a session of another node, as the leader of one group sees it.
type groupSession struct {
	group   uint64
	session uint32
}

// applied takes the commands of the metadata group, under its lock.
func (c *cutOffs) applied(entries []logapi.Entry) {
	for i := range entries {
		if step, ok := machine.CutOffIn(entries[i].Cmd); ok && !c.node.Joining() {
			c.mu.Lock()
			c.heard = append(c.heard, step)
			c.mu.Unlock()
			chans.Notify(c.wake)
		}
	}
}

// run ends with Env.Running.
func (c *cutOffs) run() {
	m := c.node
	others := m.set.First.Log.Group
	for m.env.Running.Err() == nil {
		tick, end := m.withTimeout(model.Instant(tickInterval))
		chans.Await(tick, c.wake)
		end()
		c.actOnHeard()
		c.demandFromSilent(others)
		c.findUnreached(others)
		c.dropOwnWithoutLease(others)
	}
}

func (c *cutOffs) actOnHeard() {
	c.mu.Lock()
	heard := c.heard
	c.heard = nil
	c.mu.Unlock()
	for _, step := range heard {
		r := c.node.set.byNumber(step.Group)
		switch {
		case r == nil || len(step.Consumers) == 0:
		case step.Step == machine.CutOffDemand && step.Consumers[0].Session() == c.node.NodeSession():
			c.goroutines.Go(func() { c.release(r, step.Consumers) }) // ends when the group is reachable, or with Env.Running
		case step.Step == machine.CutOffRelease && r.Leader.Elected():
			postCutOff(r, machine.CutOffDrop, r, step.Consumers)
		}
	}
}

// postCutOff proposes to the log of to a step for consumers in group. After an error the demand is repeated.
func postCutOff(to *replica.Replica, step machine.CutOffStep, group *replica.Replica, ids []model.ConsumerID) {
	_ = to.Log.PostAs(commandlog.LazilyEvenIfFull, machine.CutOff{Step: step, Group: group.Log.Number(), Consumers: ids}.AppendTo)
}

// ledGroups returns the Raft groups of queues that this node leads.
func (c *cutOffs) ledGroups() []*replica.Replica {
	set := c.node.set
	return slices.DeleteFunc(set.All(), func(r *replica.Replica) bool { return r == set.First || r.Log.InMemory() || !r.Leader.Elected() })
}

// consumersOf returns the consumers of a session for one command. It returns none while the group has yet to get its rules.
func consumersOf(r *replica.Replica, session uint32) (ids []model.ConsumerID) {
	r.State.Look(func(state *machine.Machine) {
		if state.KnowsCutOffs() {
			ids = state.ConsumersOf(session)
		}
	})
	return ids[:min(len(ids), maxCutOffConsumers)]
}

// demandFromSilent takes step 1 in the groups that this node leads.
func (c *cutOffs) demandFromSilent(others direct.GroupLog) {
	m, before := c.node, c.silent
	c.silent = nil
	sessions, now := c.outOfTouch(others)
	if len(sessions) == 0 || m.Joining() {
		return
	}
	c.silent = map[groupSession]model.Instant{}
	for _, r := range c.ledGroups() {
		for _, session := range sessions {
			key := groupSession{group: r.Log.Number(), session: session}
			since, known := before[key]
			if !known {
				since = now
			}
			if time.Duration(now-since) >= m.node.Lease()/2 {
				c.demand(r, session, since)
				since = now
			}
			c.silent[key] = since
		}
	}
}

// outOfTouch returns the sessions of the nodes with which this one is out of touch, and the time of the metadata group.
func (c *cutOffs) outOfTouch(others direct.GroupLog) (sessions []uint32, now model.Instant) {
	var nodes []uint64
	var all []uint32
	c.node.set.First.State.Look(func(metadata *machine.Machine) {
		now = metadata.Now
		metadata.Leases(func(node uint64, session uint32, _ model.Instant) {
			nodes = append(nodes, node)
			all = append(all, session|model.NodeSessionBit)
		})
	})
	for i, node := range nodes {
		if node != c.node.node.Node() && !others.InTouchWith(node) {
			sessions = append(sessions, all[i])
		}
	}
	return sessions, now
}

// demand does nothing for a node that has not renewed its lease during its silence. It is dead, and its session is about to end.
func (c *cutOffs) demand(r *replica.Replica, session uint32, silentSince model.Instant) {
	if ids := consumersOf(r, session); len(ids) > 0 && c.renewedSince(session, silentSince) {
		postCutOff(c.node.set.First, machine.CutOffDemand, r, ids)
	}
}

func (c *cutOffs) renewedSince(session uint32, since model.Instant) (renewed bool) {
	c.node.set.First.State.Look(func(metadata *machine.Machine) { renewed = metadata.RenewedSince(session, since+1) })
	return renewed
}

// release takes step 2. A proxy may still work through a host that is not the leader, and then keeps its consumers.
func (c *cutOffs) release(r *replica.Replica, ids []model.ConsumerID) {
	m := c.node
	if !c.markIfUnreached(r) { // first, so that nobody who sees a consumer end waits for the group
		return
	}
	m.env.Log.Warn("this node cannot reach the leader of a Raft group, so it gives up its deliveries of those queues",
		"node", m.namesOf(m.node.Node())[0], "shard", r.Log.Number())
	r.Consumers.CutOff(ids)

	grace, endGrace := m.withTimeout(c.step())
	defer endGrace()
	<-grace.Done()
	if m.env.Running.Err() == nil {
		postCutOff(m.set.First, machine.CutOffRelease, r, ids)
	}
}

func (c *cutOffs) step() model.Instant { return model.Instant(c.node.node.Lease()) / stepsPerLease }

// markIfUnreached tries to catch up with a group. If that fails it returns true, and the group counts as stalled until it is reached.
func (c *cutOffs) markIfUnreached(r *replica.Replica) bool {
	m := c.node
	group := r.Log.Hosts
	if group == nil {
		return false
	}
	try, end := m.withTimeout(c.step())
	defer end()
	if group.CatchUp(try) == nil || try.Err() == nil || m.env.Running.Err() != nil {
		return false
	}
	if _, marked := c.unreached.LoadOrStore(r.Log.Number(), true); !marked {
		c.goroutines.Go(func() { // ends when the group is reachable, or with Env.Running
			_ = group.CatchUp(m.env.Running) // an error means that the group or the broker is closed
			c.unreached.Delete(r.Log.Number())
		})
	}
	return true
}

// findUnreached tries all groups while this node is out of touch with another that keeps its lease. A demand comes only for a group in
// which the node has consumers, but its routing waits for every group that gets or loses a queue.
func (c *cutOffs) findUnreached(others direct.GroupLog) {
	m, before := c.node, c.apart
	c.apart = nil
	sessions, now := c.outOfTouch(others)
	if len(sessions) == 0 || m.Joining() {
		return
	}
	c.apart = map[uint32]model.Instant{}
	due := false
	for _, session := range sessions {
		since, known := before[session]
		if !known {
			since = now
		}
		if time.Duration(now-since) >= m.node.Lease()/2 {
			due = due || c.renewedSince(session, since)
			since = now
		}
		c.apart[session] = since
	}
	if !due {
		return
	}
	for _, r := range m.set.All() {
		if r != m.set.First && !r.Log.InMemory() && !r.Leader.Elected() && !r.Log.Stalled() {
			c.goroutines.Go(func() { c.markIfUnreached(r) }) // ends after a step
		}
	}
}

// dropOwnWithoutLease removes this node's consumers from the groups that it still leads without a lease, such as those with one replica.
// It cannot see that its session has ended, and no other node can act on that. In an outage no node has a lease, and the consumers stay.
func (c *cutOffs) dropOwnWithoutLease(others direct.GroupLog) {
	m := c.node
	now := m.env.Clock.Own()
	switch {
	case !m.Joining() || !others.OthersHaveLeases():
		c.aloneSince = 0
	case c.aloneSince == 0:
		c.aloneSince = now
	case time.Duration(now-c.aloneSince) >= m.node.Lease()/2: // the handlers were cancelled when the lease lapsed
		c.aloneSince = now
		m.mu.Lock()
		session := m.latest
		m.mu.Unlock()
		for _, r := range c.ledGroups() {
			if ids := consumersOf(r, session); session != 0 && len(ids) > 0 {
				r.Consumers.CutOff(ids)
				postCutOff(r, machine.CutOffDrop, r, ids)
			}
		}
	}
}

// Stalled also holds for a group that works without this node. What serves other queues too must not wait for such a group either.
func (m *clusterNode) Stalled(group uint64) (is, can bool) {
	_, is = m.set.hosts(group)
	_, unreached := m.cutOffs.unreached.Load(group)
	return is || unreached, group != replica.MetadataNumber
}
