package replica

import (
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

// OpenInMemory returns a replica of m on a log in memory, which it leads. base is the replica whose overlay this is, or nil.
func OpenInMemory(b *Env, id machine.QueueID, m *machine.Machine, base *Replica) *Replica {
	s := New(b, machine.OwnShard(id), m)
	s.Base, s.InMemory = base, true
	s.Lead(true)
	s.Opened(local.NewMemoryLog(s, &b.Gate))
	return s
}

// IsOpen reports whether the replay is over. It is for events, which are called under the lock.
func (s *Replica) IsOpen() bool { return s.Log != nil }
