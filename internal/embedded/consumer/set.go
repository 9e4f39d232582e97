package consumer

import (
	"cmp"
	"errors"
	"slices"
	"sync/atomic"

	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/backend"
	"github.com/boursemq/bourse/internal/btree"
	"github.com/boursemq/bourse/internal/embedded/brokerenv"
	"github.com/boursemq/bourse/internal/embedded/commandlog"
	"github.com/boursemq/bourse/internal/embedded/replicastate"
	"github.com/boursemq/bourse/internal/machine"
	"github.com/boursemq/bourse/internal/model"
)

// Config is what a Set needs.
type Config struct {
	Env     *brokerenv.Env
	Cluster Cluster
	Log     *commandlog.Log
	State   *replicastate.State
	Replica Replica
	Base    *replicastate.State // for an overlay, the state of the replica that has the durable queue; nil otherwise
}

// Set has the consumers that this node has attached to the queues of one replica.
type Set struct {
	// These are fixed.
	env     *brokerenv.Env
	cluster Cluster
	log     *commandlog.Log
	state   *replicastate.State
	replica Replica
	durable *replicastate.State // Config.Base for an overlay, and state otherwise

	resultsDropped atomic.Int64 // the last minute in which dropped results were logged

	// The replica lock guards the fields below.
	byID          map[model.ConsumerID]*Consumer
	totalPrefetch int
	everUsed      bool                        // a consumer has been added at some time
	staged        []*Consumer                 // those whose replicaSide.staged is not empty
	draining      map[*Consumer]chan struct{} // see whenDrained
	expelled      []*Consumer                 // those that have ended with the lapse of the lease, and are still in the machine
	recalls       *btree.Tree[recallCheck]
	unsynced      unsyncedSet
}

// NewSet returns an empty Set.
func NewSet(c Config) *Set {
	return &Set{
		env: c.Env, cluster: c.Cluster, log: c.Log, state: c.State, replica: c.Replica, durable: cmp.Or(c.Base, c.State),
		byID: make(map[model.ConsumerID]*Consumer), draining: make(map[*Consumer]chan struct{}), recalls: btree.New(laterCheck),
	}
}

// add makes c receive its effects. If the replica is closing, it ends c instead.
func (s *Set) add(c *Consumer) {
	s.state.Lock()
	defer s.state.Unlock()
	if err := s.state.CloseErrLocked(); err != nil {
		s.endLocked(c, err)
		return
	}
	s.byID[c.id] = c
	s.everUsed = true
	s.totalPrefetch += int(c.prefetch.Load())
}

func (s *Set) remove(c *Consumer) {
	s.state.Lock()
	defer s.state.Unlock()
	s.removeLocked(c)
}

func (s *Set) removeLocked(c *Consumer) {
	if s.byID[c.id] == c {
		s.totalPrefetch -= int(c.prefetch.Load() + c.inSet.window)
	}
	delete(s.byID, c.id)
	delete(s.draining, c)
	s.setRecallCheckLocked(c, model.Never)
}

// endLocked ends a consumer that the machine has removed, or will remove, without a detach command.
func (s *Set) endLocked(c *Consumer, err error) {
	if c.inSet.gone != nil && errors.Is(err, engine.ErrQueueGone) {
		err = c.inSet.gone
	}
	c.end(err)
	s.removeLocked(c)
}

// ExplainDeletionLocked sets the error that the consumers of a queue get when it is deleted. why must match ErrQueueGone.
func (s *Set) ExplainDeletionLocked(id model.QueueID, why error) {
	for _, c := range s.byID {
		if c.queue.ID == id {
			c.inSet.gone = why
		}
	}
}

// EndWhereLocked ends the consumers for whose IDs ends returns true. It proposes nothing: the machine must lose them in some other way, for
// example with their session.
func (s *Set) EndWhereLocked(err error, ends func(model.ConsumerID) bool) {
	for id, c := range s.byID {
		if ends(id) {
			s.endLocked(c, err)
		}
	}
}

// EndAll ends all consumers, and returns them. Like EndWhereLocked it proposes nothing.
func (s *Set) EndAll(err error) (all []*Consumer) {
	s.state.Lock()
	defer s.state.Unlock()
	for _, c := range s.byID {
		s.endLocked(c, err)
		all = append(all, c)
	}
	return all
}

// Close ends all consumers, and waits until the settlements that they have accepted are in the log.
func (s *Set) Close(why error) {
	for _, c := range s.EndAll(why) {
		c.settlements.wait()
	}
}

// LoseSession ends the consumers that belong to the session of this node, because the node has lost it.
func (s *Set) LoseSession() {
	s.state.Lock()
	defer s.state.Unlock()
	s.expelled = nil
	s.EndWhereLocked(backend.ErrSessionLost, model.ConsumerID.OfNode)
}

// DetachSession proposes to detach all consumers of a session of this node, without a failure for their deliveries. Those of other nodes
// stay.
func (s *Set) DetachSession(session uint32) {
	s.state.Lock()
	used := s.everUsed // byID may be empty although the machine still has consumers, which have ended without a detach
	s.state.Unlock()
	if used && !s.log.QueueGone() {
		_ = s.log.Post(func(dst []byte, at model.Instant) []byte { return machine.AppendDropSession(dst, at, session, false) })
	}
}

// MayHaveSession reports whether the machine may have consumers of a session of this node.
func (s *Set) MayHaveSession(session uint32) bool {
	s.state.Lock()
	defer s.state.Unlock()
	return s.state.IsProxy() && s.everUsed && session != 0 || slices.Contains(s.state.MachineLocked().Sessions(nil), session)
}

// TotalPrefetchLocked returns the sum of the prefetches and windows of all consumers.
func (s *Set) TotalPrefetchLocked() int { return s.totalPrefetch }

// Subscriptions returns the consumers of a queue, without those that Get uses.
func (s *Set) Subscriptions(id model.QueueID) (all []*Consumer) {
	s.state.Lock()
	defer s.state.Unlock()
	for _, c := range s.byID {
		if c.queue.ID == id && c.prefetch.Load() > 0 {
			all = append(all, c)
		}
	}
	return all
}

// OwnerLocked returns the ID by which users know a consumer. For one in an overlay, that is the ID of its consumer of the durable queue.
func (s *Set) OwnerLocked(id model.ConsumerID) model.ConsumerID {
	if c := s.byID[id]; c != nil && c.outer != nil {
		return c.outer.id
	}
	return id
}

// UnackedByOwner is for the Set of an overlay. It returns, for each consumer of the durable queue, how many unacked deliveries it has from
// the overlay.
func (s *Set) UnackedByOwner(id model.QueueID) map[model.ConsumerID]int {
	unacked := map[model.ConsumerID]int{}
	s.state.InQueue(id, func(q *machine.Queue) {
		for stats := range q.Consumers {
			if c := s.byID[stats.ID]; c != nil && c.outer != nil {
				unacked[c.outer.id] = stats.Unacked
			}
		}
	})
	return unacked
}
