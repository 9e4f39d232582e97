package replica

import (
	"context"
	"errors"
	"sync"
	"sync/atomic"

	"github.com/google/btree"

	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/invariant"
	"github.com/boursemq/bourse/internal/local"
	"github.com/boursemq/bourse/internal/machine"
	"github.com/boursemq/bourse/internal/payload"
)

// Replica is the environment of a machine: it applies the commands of the log to the machine, and carries out the effects
// that the machine orders. It implements Machine.
type Replica struct {
	env    *Env           // fixed, as is number
	Log    engine.Log     // set by opened, before which nothing is proposed; fixed after that
	Local  *local.Log     // log, if that is the write-ahead log of this process, whose records can be filled until they are written
	Reader payload.Reader // of log

	Number  uint64
	IsGroup bool // it is a Raft group, which any number of queues share
	// inMemory: the log is a memoryLog, and the messages are lost with it.
	InMemory bool
	Base     *Replica // the durable shard whose queue this is the transient part of; nil: it is none

	gone    atomic.Bool     // closed because its queue was deleted
	Leads   atomic.Bool     // leading, for code that must not take mu
	ahead   atomic.Int64    // m.Ahead, likewise
	Offset  atomic.Int64    // m.Offset, likewise
	syncing invariant.Mutex // held by syncTransientPart

	preparing chan struct{} // capacity 1: full from the preparation of an update or a purge until its answer
	drafting  chan struct{} // likewise for a long change of the declarations; nil if the machine has none

	synced         atomic.Int64 // an instant of the machine; what happened before it is on stable storage, see secure
	resultsDropped atomic.Int64 // the last minute in which spareDisk has done so

	mu         invariant.Mutex // guards below; taken before Subscription.mu, never around a proposal
	m          *machine.Machine
	out        []machine.Effect // reused
	index      uint64           // of the last command; 0: none was applied since the start or a snapshot
	leading    bool
	resuming   bool // the clock of the machine may be wrong for this broker, and leadLocked is about to correct it
	metered    bool // what m counts is for Activity, and not of a replay
	subs       map[machine.ConsumerID]*Consumer
	fullQueues map[machine.QueueID]*fullQueue // where publishes wait; removed when they are empty
	draining   map[*Consumer]chan struct{}    // closed when the subscription has no unacked deliveries left, see idle
	followed   map[machine.QueueID]*followed  // by callers of Arrivals; nil: none
	followEnds machine.Instant                // of the machine: when the last of them is over
	prefetch   int                            // of all subs
	consumers  uint32                         // consumers attached in this session
	session    uint32
	serving    error           // why consumers cannot attach; nil while a session is open
	changed    chan struct{}   // closed and replaced when serving, leading, shared, members or placed queues change
	shared     bool            // m.Shared, as noteChangesLocked has told
	consumed   bool            // there was a subscription
	winding    bool            // windReplicas is at work
	steps      uint64          // m.Steps.Count, as watchStepsLocked has seen it
	stopSteps  func() bool     // stops its timer; nil: there was none
	drafted    *replicaDraft   // nil: none
	over       bool            // close has begun, and serving no longer changes
	starts     sync.WaitGroup  // goroutines that open a session, end a preparation, or propose publishes that waited
	terms      uint64          // how often it began to lead
	touched    []*Consumer     // subscriptions that got something in this Apply
	weight     machine.Weight  // of m, as last reported to the memory limit
	kept       int64           // the part of it that is for an engine.Weighed
	wake       machine.Instant // when the machine needs a tick; 0: never. On the broker's clock, as are the fields below
	looked     machine.Instant // when the clock was last checked
	looks      bool            // m.WaitsForDay when the timer was set
	alarms     *btree.BTreeG[alarm]
	rings      machine.Instant // when the timer fires, for the next tick or alarm; 0: it is not set
	stopWake   func() bool     // stops the timer
}

func New(b *Env, number uint64, m *machine.Machine) *Replica {
	if b.Mode.Alone() && m.Role == machine.RoleQueue { // its log is in memory, and is never replayed
		m.SetRules(machine.RulesLatest)
	}
	var drafting chan struct{}
	if m.Role.Declares() {
		drafting = make(chan struct{}, 1)
	}
	return &Replica{
		env: b, Number: number, IsGroup: m.Role == machine.RoleGroup, m: m, subs: make(map[machine.ConsumerID]*Consumer),
		fullQueues: make(map[machine.QueueID]*fullQueue), draining: make(map[*Consumer]chan struct{}),
		serving: errNoSession, changed: make(chan struct{}), alarms: btree.NewG(16, byAlarm), preparing: make(chan struct{}, 1),
		drafting: drafting,
	}
}

// Opened gives the shard its log, and starts what had to wait for it.
func (s *Replica) Opened(log engine.Log) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.Log, s.Reader.Log = log, log
	if l, ok := log.(*local.Log); ok {
		s.Local, s.Reader.Store = l, l.Store()
	}
	s.meterFromLocked(nil)
	s.reportEndingLocked()
	if s.leading {
		s.leadLocked()
	}
}

func (s *Replica) announceLocked() {
	close(s.changed)
	s.changed = make(chan struct{})
}

// Alone reports whether the shard is the only copy of its state.
func (s *Replica) Alone() bool { return s.InMemory || s.env.Mode.Alone() }

// Close ends the consumers in good order, and closes the log. One command ends all consumers together: if they were
// detached one by one, the messages of the first would be delivered to the next. That command opens another session, so
// a later attach is refused. It comes after all verdicts that found their subscription open.
func (s *Replica) Close(why error) error {
	s.gone.Store(errors.Is(why, engine.ErrQueueGone))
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
	for _, sub := range s.EndAll(why) {
		sub.verdicts.wait()
	}
	s.env.Mode.Leave(s)
	err := s.Log.Close()
	s.starts.Wait()
	s.mu.Lock()
	defer s.mu.Unlock()
	s.collectLocked(s.m.Order)
	s.weighNothingLocked()
	return err
}

// EndSession removes all consumers with one command, by opening another session.
func (s *Replica) EndSession() {
	set := s.env.Clock.Correction()
	s.mu.Lock()
	before := s.m.Clock
	s.mu.Unlock()
	now := before
	now.Offset, _ = before.Behind(set)
	// An error means that the log has failed or is led elsewhere. The messages are requeued from there.
	_ = s.Post(func(dst []byte, at machine.Instant) []byte {
		return machine.AppendOpenWithClock(dst, at, false, before, now)
	})
}

// RemoveNode removes the consumers of this node's session, and leaves those of other nodes.
func (s *Replica) RemoveNode(session uint32) {
	s.mu.Lock()
	consumed := s.consumed // some may have ended just now, without a word to the queue
	s.mu.Unlock()
	if consumed && !s.gone.Load() {
		_ = s.Post(func(dst []byte, at machine.Instant) []byte { return machine.AppendPart(dst, at, session, false) })
	}
}

// Scarce reports whether publishes get ErrDiskFull now.
func (s *Replica) Scarce() bool {
	if s.Local != nil {
		return s.Local.Store().Scarce()
	}
	return !s.InMemory && s.env.Mode.Scarce()
}

// Current returns when this replica has all that was confirmed before the call, at whichever node.
func (s *Replica) Current(ctx context.Context) error {
	if f, ok := s.Log.(engine.Follower); ok && s.env.Mode.AnyNode() {
		return s.OrGone(s.env.Mode.UnlessDegraded(s.env.Guard.Shield(ctx), f.CatchUp))
	}
	return nil
}

// Compress compresses the body for the log of this shard.
func (s *Replica) Compress(body []byte) *machine.Compressed {
	if s.InMemory {
		return nil
	}
	return s.env.Compress(body)
}

func (s *Replica) Rules() machine.Rules {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.m.Rules()
}

// Features implements engine.Featured.
func (s *Replica) Features() []engine.Feature {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.m.Features()
}

// Shards implements engine.Catalogue.
func (s *Replica) Shards() (all []uint64) {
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
func (s *Replica) Apart() [][]uint64 {
	s.mu.Lock()
	t := s.m.Topology
	s.mu.Unlock()
	return t.Apart()
}

// OpenInMemory returns a replica of m on a log in memory, which it leads. base is the replica whose overlay this is, or nil.
func OpenInMemory(b *Env, id machine.QueueID, m *machine.Machine, base *Replica) *Replica {
	s := New(b, machine.OwnShard(id), m)
	s.Base, s.InMemory = base, true
	s.Lead(true)
	s.Opened(local.NewMemoryLog(s, &b.Gate))
	return s
}

// Look calls f with the machine, under the lock. The channel is closed when the leader, the sessions, the rules or the placed queues
// change afterwards.
func (s *Replica) Look(f func(m *machine.Machine)) (changed <-chan struct{}) {
	s.mu.Lock()
	defer s.mu.Unlock()
	f(s.m)
	return s.changed
}

// LeadingLocked reports whether this replica acts as the leader. That begins a while after isLeader, when the node knows the time.
func (s *Replica) LeadingLocked() bool { return s.leading }

// IsLeader reports whether the engine has made this replica the leader.
func (s *Replica) IsLeader() bool { return s.Leads.Load() }

// Elsewhere reports whether another node carries out what the machine orders. Where only leaders propose, the log says so instead.
func (s *Replica) Elsewhere() bool { return s.env.Mode.AnyNode() && !s.Leads.Load() }

// IsOpen reports whether the replay is over. It is for events, which are called under the lock.
func (s *Replica) IsOpen() bool { return s.Log != nil }
