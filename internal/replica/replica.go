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
	// Fixed before the first proposal. Opened sets Log, Local and Reader.
	env      *Env
	Log      engine.Log
	Local    *local.Log // Log, if that is the write-ahead log of this process, whose records can be amended until they are written
	Reader   payload.Reader
	Number   uint64
	IsGroup  bool     // a Raft group that any number of queues share
	InMemory bool     // the log is in memory, and the messages are lost with it
	Base     *Replica // for an overlay, the replica of its durable queue; else nil

	// Read without mu.
	gone           atomic.Bool  // closed because its queue was deleted
	Leads          atomic.Bool  // the engine has made it the leader
	ahead, Offset  atomic.Int64 // copies of m.Ahead and m.Offset
	synced         atomic.Int64 // an instant of the machine: all that happened before it is fsynced
	resultsDropped atomic.Int64 // the last minute in which dropping results was logged

	// Each serialises one kind of long operation. The channels are locks of capacity 1 whose wait a context can end.
	syncing   invariant.Mutex // held by FollowBase
	preparing chan struct{}   // from the preparation of an update or a purge until its answer
	drafting  chan struct{}   // likewise for a long change of the topology; nil if the machine has no topology
	starts    sync.WaitGroup  // the goroutines that Close waits for

	mu      invariant.Mutex // guards all below; never held around a proposal
	m       *machine.Machine
	out     []machine.Effect // scratch space
	index   uint64           // of the last command; 0: none was applied since the start or a snapshot
	leading bool
	shared  bool          // m.Shared, as last announced
	over    bool          // Close has begun
	changed chan struct{} // see Look
	metered bool          // the replay is over, so what m counts is new activity

	subs     map[machine.ConsumerID]*Consumer
	prefetch int                         // the sum over all consumers
	consumed bool                        // a consumer has been registered at some time
	touched  []*Consumer                 // those that got a delivery in this Apply
	draining map[*Consumer]chan struct{} // see idle
	alarms   *btree.BTreeG[alarm]

	fullQueues map[machine.QueueID]*fullQueue
	weight     machine.Weight // of m, as last reported to the memory limit
	kept       int64          // the share of weight that an engine.Weighed has reported

	session  session
	timer    timer
	winding  bool // windReplicas is running
	steps    stepWatch
	drafted  *replicaDraft // nil: none
	arrivals arrivals
}

func New(b *Env, number uint64, m *machine.Machine) *Replica {
	if b.Mode.Alone() && m.Role == machine.RoleQueue { // its log is in memory, and is never replayed
		m.SetRules(machine.RulesLatest)
	}
	s := &Replica{
		env: b, Number: number, IsGroup: m.Role == machine.RoleGroup, m: m, subs: make(map[machine.ConsumerID]*Consumer),
		fullQueues: make(map[machine.QueueID]*fullQueue), draining: make(map[*Consumer]chan struct{}),
		session: session{err: errNoSession}, changed: make(chan struct{}), alarms: btree.NewG(16, byAlarm), preparing: make(chan struct{}, 1),
	}
	if m.Role.Declares() {
		s.drafting = make(chan struct{}, 1)
	}
	return s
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
	s.timer.tick = 0
	s.setTimerLocked()
	s.serveLocked(why)
	s.over = true
	if s.steps.stop != nil {
		s.steps.stop()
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
	t := s.topology()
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
func (s *Replica) Apart() [][]uint64 { return s.topology().Apart() }

func (s *Replica) topology() *machine.Topology {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.m.Topology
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
