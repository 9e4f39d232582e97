package bourse

import (
	"context"
	"errors"
	"runtime"
	"sync"
	"sync/atomic"

	"github.com/google/btree"

	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/invariant"
	"github.com/boursemq/bourse/internal/local"
	"github.com/boursemq/bourse/internal/machine"
	"github.com/boursemq/bourse/internal/payload"
)

// shard is the environment of a machine: it applies the commands of the log to the machine, and carries out the effects
// that the machine orders. It implements Machine.
type shard struct {
	b      *node          // fixed, as are number and lost
	log    Log            // set by opened, before which nothing is proposed; fixed after that
	reader payload.Reader // of log
	lost   bool           // consumers of an earlier session were lost with their process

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
	subs       map[machine.ConsumerID]*consumer
	fullQueues map[queueID]*fullQueue      // where publishes wait; removed when they are empty
	draining   map[*consumer]chan struct{} // closed when the subscription has no unacked deliveries left, see idle
	followed   map[queueID]*followed       // by callers of Arrivals; nil: none
	followEnds instant                     // of the machine: when the last of them is over
	prefetch   int                         // of all subs
	consumers  uint32                      // consumers attached in this session
	session    uint32
	serving    error          // why consumers cannot attach; nil while a session is open
	turned     chan struct{}  // closed and replaced when serving, leading, shared, members or placed queues change
	shared     bool           // m.Shared, as noteSharingLocked has told
	ruled      machine.Rules  // m.Rules, likewise
	consumed   bool           // there was a subscription
	winding    bool           // windReplicas is at work
	steps      uint64         // m.Steps.Count, as watchStepsLocked has seen it
	stopSteps  func() bool    // stops its timer; nil: there was none
	drafted    *replicaDraft  // nil: none
	over       bool           // close has begun, and serving no longer changes
	starts     sync.WaitGroup // goroutines that open a session, end a preparation, or propose publishes that waited
	turns      uint64         // how often it began to lead
	touched    []*consumer    // subscriptions that got something in this Apply
	weight     machine.Weight // of m, as last reported to the memory limit
	kept       int64          // the part of it that is for an engine.Weighed
	wake       instant        // when the machine needs a tick; 0: never. On the broker's clock, as are the fields below
	looked     instant        // when the clock was last checked
	looks      bool           // m.WaitsForDay when the timer was set
	alarms     *btree.BTreeG[alarm]
	rings      instant     // when the timer fires, for the next tick or alarm; 0: it is not set
	stopWake   func() bool // stops the timer
}

func newShard(b *node, number uint64, m *machine.Machine) *shard {
	_, isLocal := b.engine.(*local.Engine)
	if isLocal && m.Role == machine.RoleQueue { // its log is in memory, and is never replayed
		m.SetRules(machine.RulesLatest)
	}
	return &shard{
		b: b, number: number, group: m.Role == machine.RoleGroup, lost: isLocal, m: m, subs: make(map[machine.ConsumerID]*consumer),
		fullQueues: make(map[queueID]*fullQueue), draining: make(map[*consumer]chan struct{}),
		serving: errNoSession, turned: make(chan struct{}), alarms: btree.NewG(16, byAlarm), preparing: make(chan struct{}, 1),
	}
}

// opened gives the shard its log, and starts what had to wait for it.
func (s *shard) opened(log Log) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.log, s.reader.Log = log, log
	if l, ok := log.(*local.Log); ok {
		s.reader.Store = l.Store()
	}
	s.meterFromLocked(nil)
	s.reportEnding()
	if s.leading {
		s.leadLocked()
	}
}

func (s *shard) turnLocked() {
	close(s.turned)
	s.turned = make(chan struct{})
}

// yieldLocked lets others have mu for a moment.
func (s *shard) yieldLocked() {
	s.mu.Unlock()
	runtime.Gosched() // as in prepare
	s.mu.Lock()
}

// alone reports whether the shard has no replicas. They would gain nothing by what is prepared here, see prepareReplicas.
func (s *shard) alone() bool {
	_, isLocal := s.b.engine.(*local.Engine)
	return isLocal || s.inMemory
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
	set := s.b.clock.Correction()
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

// scarce reports whether publishes get ErrDiskFull now.
func (s *shard) scarce() bool {
	if log, ok := s.log.(*local.Log); ok {
		return log.Store().Scarce()
	}
	node, ok := s.b.members.node.(engine.Limited)
	return ok && !s.inMemory && node.Scarce()
}

// current returns when this replica has all that was confirmed before the call, at whichever node.
func (s *shard) current(ctx context.Context) error {
	if f, ok := s.log.(engine.Follower); ok && s.b.members.shared.Load() {
		return s.orGone(f.CatchUp(s.b.guard.Shield(ctx)))
	}
	return nil
}

// compress compresses the body for the log of this shard.
func (s *shard) compress(body []byte) *machine.Compressed {
	if s.inMemory {
		return nil
	}
	return s.b.compress(body)
}

func (s *shard) rules() machine.Rules {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.m.Rules()
}

// Features implements engine.Featured.
func (s *shard) Features() []engine.Feature {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.m.Features()
}

// Shards implements engine.Catalogue.
func (s *shard) Shards() (all []uint64) {
	s.mu.Lock()
	t := s.m.Topology
	s.mu.Unlock()
	for _, plan := range t.Plans() {
		all = append(all, plan.Group)
	}
	for def := range t.Queues {
		if t.Group(def.ID) == 0 {
			all = append(all, machine.OwnShard(def.ID))
		}
	}
	return all
}

// Apart returns sets of shards whose leaders should be on different nodes: for each whole the Raft groups of its partitions. The engine
// on Raft asks the catalogue for them.
func (s *shard) Apart() [][]uint64 {
	s.mu.Lock()
	t := s.m.Topology
	s.mu.Unlock()
	return t.Apart()
}
