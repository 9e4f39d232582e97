package replica

import (
	"errors"
	"sync"
	"sync/atomic"

	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/backend"
	"github.com/boursemq/bourse/internal/btree"
	"github.com/boursemq/bourse/internal/invariant"
	"github.com/boursemq/bourse/internal/localengine"
	"github.com/boursemq/bourse/internal/machine"
	"github.com/boursemq/bourse/internal/model"
	"github.com/boursemq/bourse/internal/payload"
	"github.com/boursemq/bourse/internal/topology"
)

// Replica is a log with its state machine. It applies the commands of the log and carries out the effects that the machine returns. It
// implements engine.Machine.
type Replica struct {
	// Fixed before the first proposal. Opened sets Log, Local and Reader.
	env      *Env
	Log      engine.Log
	Local    *localengine.Log // Log, if that is the write-ahead log of this process, whose records can be amended until they are written
	Reader   payload.Reader
	Number   uint64
	IsGroup  bool     // a Raft group that any number of queues share
	InMemory bool     // the log is in memory, and the messages are lost with it
	Base     *Replica // for an overlay, the replica of its durable queue; else nil
	// Initial returns the machine before the first command. It is set before the log is opened, if the replica may be a guest.
	Initial func() *machine.Machine

	// Read without mu.
	gone           atomic.Bool   // closed because its queue was deleted
	elected        atomic.Bool   // the engine has made it the leader
	ahead, Offset  atomic.Int64  // copies of m.Ahead and m.Offset
	synced         atomic.Int64  // an instant of the machine: all that happened before it is fsynced
	moves          atomic.Uint64 // how often it has become a guest or stopped being one; stored under mu
	keptCuts       sync.Map      // by id, the *keptCut of guests
	resultsDropped atomic.Int64  // the last minute in which dropping results was logged

	// Each serialises one kind of long operation. The channels are locks of capacity 1 whose wait a context can end.
	syncing    invariant.Mutex // held by FollowBase
	preparing  chan struct{}   // from the preparation of an update or a purge until its answer
	drafting   chan struct{}   // likewise for a long change of the topology; nil if the machine has no topology
	goroutines sync.WaitGroup  // the goroutines that Close waits for

	mu      invariant.Mutex // guards all below; never held around a proposal
	m       *machine.Machine
	out     []machine.Effect // scratch space
	index   uint64           // of the last command; 0: none was applied since the start or a snapshot
	leading bool
	shared  bool          // m.Shared, as last announced
	closing bool          // Close has begun
	changed chan struct{} // see Look
	metered bool          // the replay is over, so what m counts is new activity

	consumers map[model.ConsumerID]*Consumer
	prefetch  int                         // the sum over all consumers
	consumed  bool                        // a consumer has been registered at some time
	touched   []*Consumer                 // those that got a delivery in this Apply
	draining  map[*Consumer]chan struct{} // see idle
	alarms    *btree.Tree[alarm]

	fullQueues map[model.QueueID]*fullQueue
	watches    map[model.QueueID]queueWatches // no inner map is empty
	weight     model.MemoryUsage              // of m, as last reported to the memory limit
	kept       int64                          // the share of weight that an engine.Weighed has reported

	session   session
	timer     timer
	adjusting bool // adjustClockInSteps is running
	steps     stepWatch
	drafted   *draft // nil: none
	arrivals  arrivals
	cuts      []*Cut // those that record
	flowWaits flowWaits

	conditions []*condition
	feeds      []*feed
	renewal    *renewal                             // that is being gathered; nil: none
	reviewing  bool                                 // the timer of reviewFeedsLocked is set
	heard      map[model.QueueID]backend.QueueStats // at a guest, see RefreshStats
	followed   *topology.Outline                    // the last that Place has seen followed at a host
}

// New returns a replica of m that has no log yet, see Opened.
func New(env *Env, number uint64, m *machine.Machine) *Replica {
	if env.Mode.Alone() && m.Role == machine.RoleQueue { // its log is in memory, and is never replayed
		m.SetRules(machine.RulesLatest)
	}
	r := &Replica{
		env: env, Number: number, IsGroup: m.Role == machine.RoleGroup, m: m, consumers: make(map[model.ConsumerID]*Consumer),
		fullQueues: make(map[model.QueueID]*fullQueue), draining: make(map[*Consumer]chan struct{}),
		session: session{err: errNoSession}, changed: make(chan struct{}), alarms: btree.New(afterAlarm),
		preparing: make(chan struct{}, 1),
	}
	if m.Role.Declares() {
		r.drafting = make(chan struct{}, 1)
	}
	return r
}

// Opened gives the replica its log, and starts what had to wait for it. Nothing may be proposed before.
func (r *Replica) Opened(log engine.Log) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.Log = log
	r.Reader.Log = log
	if l, ok := log.(*localengine.Log); ok {
		r.Reader.Store = l.Store()
		r.Local = l
	}
	r.meterFromLocked(nil)
	r.reportEndingLocked()
	if r.leading {
		r.leadLocked()
	}
}

func (r *Replica) announceLocked() {
	close(r.changed)
	r.changed = make(chan struct{})
}

// Alone reports whether the replica is the only copy of its state.
func (r *Replica) Alone() bool { return r.InMemory || r.env.Mode.Alone() }

// Close ends the consumers and closes the log. One command ends all consumers together: if they were detached one by one, the messages of
// the first would be delivered to the next. That command comes after all settlements that found their consumer open, and opens another
// session, so a later attach is refused.
func (r *Replica) Close(why error) error {
	r.gone.Store(errors.Is(why, engine.ErrQueueGone))
	r.mu.Lock()
	r.logClosedLocked(why)
	r.timer.tick = 0
	r.setTimerLocked()
	r.serveLocked(why)
	r.closing = true
	if r.steps.stop != nil {
		r.steps.stop()
	}
	r.dropDraftLocked()
	r.checkConditionsLocked()
	watches := r.takeWatchesLocked()
	r.mu.Unlock()
	for _, w := range watches {
		w.done(backend.Tracked{}, why)
	}
	r.endWaits(why)
	for _, c := range r.EndAll(why) {
		c.settlements.wait()
	}
	r.env.Mode.Leave(r)
	r.releaseCuts()
	err := r.Log.Close()
	r.goroutines.Wait()
	r.mu.Lock()
	defer r.mu.Unlock()
	r.collectLocked(r.m.Order)
	r.weighNothingLocked()
	return err
}

// OpenInMemory returns a replica of m on a log in memory, which it leads. base is the replica whose overlay this is, or nil.
func OpenInMemory(env *Env, id model.QueueID, m *machine.Machine, base *Replica) *Replica {
	r := New(env, topology.OwnLog(id), m)
	r.Base = base
	r.InMemory = true
	r.Lead(true)
	r.Opened(localengine.NewMemoryLog(r, &env.Gate))
	return r
}

// IsOpen reports whether the replay is over. It is for events, which are called under the lock.
func (r *Replica) IsOpen() bool { return r.Log != nil }
