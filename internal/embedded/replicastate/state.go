package replicastate

import (
	"runtime"
	"sync"
	"sync/atomic"

	"github.com/boursemq/bourse/internal/embedded/brokerenv"
	"github.com/boursemq/bourse/internal/invariant"
	"github.com/boursemq/bourse/internal/machine"
	"github.com/boursemq/bourse/internal/model"
)

// State is the state machine of a replica with its lock.
type State struct {
	env *brokerenv.Env

	// These are stored under mu, and read without it.
	ahead, offset atomic.Int64 // copies of the machine's Clock
	role          atomic.Uint64

	_          [64]byte       // keeps the fields above, which consumers read for each message, off the cache line of mu
	goroutines sync.WaitGroup // see Go

	mu         invariant.Mutex // guards the fields below
	machine    *machine.Machine
	index      uint64
	closeErr   error
	changed    chan struct{} // closed and replaced by AnnounceLocked
	conditions []*condition
}

// New returns a State with the machine m.
func New(env *brokerenv.Env, m *machine.Machine) *State {
	return &State{env: env, machine: m, changed: make(chan struct{})}
}

// Lock takes the replica lock.
func (s *State) Lock() { s.mu.Lock() }

// Unlock releases the replica lock.
func (s *State) Unlock() { s.mu.Unlock() }

// YieldLocked releases the lock for a moment, so that commands can be applied between two steps of long work.
func (s *State) YieldLocked() {
	s.mu.Unlock()
	runtime.Gosched()
	s.mu.Lock()
}

// MachineLocked returns the machine. The result is valid only until the lock is released, since a snapshot replaces the machine.
func (s *State) MachineLocked() *machine.Machine { return s.machine }

// QueueLocked returns a queue of the machine, or nil if it has none with that ID.
func (s *State) QueueLocked(id model.QueueID) *machine.Queue { return s.machine.Queues[id] }

// ReplaceLocked replaces the machine, and announces the change.
func (s *State) ReplaceLocked(m *machine.Machine) {
	s.machine = m
	s.index = 0
	s.AnnounceLocked()
}

// IndexLocked returns the log index of the last command that was applied. It is 0 if there was none since the start or the last snapshot.
func (s *State) IndexLocked() uint64 { return s.index }

// SetIndexLocked records the log index of a command that has been applied.
func (s *State) SetIndexLocked(index uint64) { s.index = index }

// Look calls f with the machine, under the lock. It returns the channel of ChangedLocked.
func (s *State) Look(f func(m *machine.Machine)) (changed <-chan struct{}) {
	s.mu.Lock()
	defer s.mu.Unlock()
	f(s.machine)
	return s.changed
}

// InQueue calls f with a queue, under the lock. It returns false, without calling f, if the machine does not have the queue.
func (s *State) InQueue(id model.QueueID, f func(q *machine.Queue)) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	q := s.machine.Queues[id]
	if q != nil {
		f(q)
	}
	return q != nil
}

// Rules returns the version of the rules by which the machine applies commands.
func (s *State) Rules() machine.Rules {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.machine.Rules()
}

// SettingsOr returns the machine's definition of the queue def.ID, or def if the queue is gone. This copy is current when Update returns,
// which the topology of another node may not be. A proxy has only the topology to go by.
func (s *State) SettingsOr(def model.QueueDef) model.QueueDef {
	if !s.IsProxy() {
		s.InQueue(def.ID, func(q *machine.Queue) { def = q.Def })
	} else if current, ok := s.env.Routes.Load().QueueByID(def.ID); ok {
		def = current
	}
	return def
}

// BeginCloseLocked records that the replica is closing, and why. Only the first call has an effect.
func (s *State) BeginCloseLocked(why error) {
	if s.closeErr == nil {
		s.closeErr = why
		s.AnnounceLocked()
	}
}

// ClosingLocked reports whether the replica has begun to close.
func (s *State) ClosingLocked() bool { return s.closeErr != nil }

// CloseErrLocked returns why the replica is closing, or nil if it is not.
func (s *State) CloseErrLocked() error { return s.closeErr }

// Go runs f on a goroutine that the replica waits for when it closes. f must end at the latest when the log is closed.
func (s *State) Go(f func()) { s.goroutines.Go(f) }

// WaitForGoroutines waits for the goroutines that Go has started.
func (s *State) WaitForGoroutines() { s.goroutines.Wait() }
