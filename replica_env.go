package bourse

import (
	"context"
	"crypto/rand"
	"encoding/binary"
	"log/slog"
	"sync/atomic"
	"time"

	"github.com/boursemq/bourse/internal/admit"
	"github.com/boursemq/bourse/internal/clock"
	"github.com/boursemq/bourse/internal/guard"
	"github.com/boursemq/bourse/internal/machine"
	"github.com/boursemq/bourse/internal/payload"
)

// env is what the replicas of one broker share. All fields but the atomics are fixed before the first replica is opened.
type env struct {
	clock      *clock.Keeper
	log        *slog.Logger
	guard      guard.Guard
	inFlight   admit.Gate
	meters     meters
	compresses bool  // bodies that go to a log on disk
	lostLog    error // ends consumers when their log has failed or is led elsewhere
	mode       replicaMode
	on         events
	over       context.Context // ends when the broker stops its background work

	topology atomic.Pointer[machine.Topology] // the one that the broker routes by
	closing  atomic.Bool
}

// events are how a replica passes on work that it cannot do itself. All but deposed and retire are called under its lock, so they must not block.
type events struct {
	declared func(*machine.Topology)                 // the declarations have changed
	ending   func(queueID)                           // a queue has expired or lost its last consumer
	dying    func(*machine.Effect)                   // a message waits to be dead-lettered, or has missed its deadline
	dropped  func(machine.QueueDef, *machine.Effect) // a dead message was discarded
	due      func(machine.ScheduleID)                // a schedule asks what to run
	members  func()                                  // the sessions of the nodes, or the rules, have changed
	led      func()                                  // this broker has opened a session as the leader
	deposed  func(*shard)                            // another node leads now

	// retire deletes a queue that is ending, and waits for that.
	retire func(context.Context, queueID) error
}

// replicaMode is what differs for a replica between a single process, a cluster, and an engine that takes calls only at the leader. Package
// cluster has the three implementations. Methods that get a machine are called under the lock of its replica.
type replicaMode interface {
	// alone reports whether no other copy of a log exists. Long commands are then prepared in place.
	alone() bool

	// anyNode reports whether all nodes take calls, and not only the leader. It changes from false to true at most once.
	anyNode() bool

	// syncsFirst reports whether the log fsyncs every command before it applies it.
	syncsFirst() bool

	// enter returns when this node takes calls. waits reports whether it would block.
	enter(ctx context.Context) error
	waits() bool

	// beforeLead returns nil if a replica that was elected may act as the leader now. Otherwise it returns a function that waits for
	// that, and returns false if the broker closes.
	beforeLead(number uint64, m *machine.Machine) (wait func() bool)

	// setRules is called before the command with which this broker begins to lead s.
	setRules(s *shard)

	// lease is the lease of node sessions if this broker is to lead a replica for all nodes. With 0 it leads for its own consumers.
	lease(number uint64, m *machine.Machine) time.Duration

	// leave removes the consumers of this broker from s, which is about to close.
	leave(s *shard)

	// applied is called for the first replica after commands, and with none after a snapshot. It reports whether waiters must look again.
	applied(m *machine.Machine, entries []Entry, leading bool) (changed bool)

	// isNew reports whether cmd is not from a replay. cmd is nil when the log has just been opened.
	isNew(cmd []byte) bool

	// newConsumer returns an id that was never used before. It is 0 while this node has no session.
	newConsumer(s *shard) machine.ConsumerID

	// lifetime returns a context that ends when a consumer's session does.
	lifetime(machine.ConsumerID) context.Context

	// holds reports whether a delivery with that deadline still belongs to a consumer of a node.
	holds(consumer machine.ConsumerID, deadline instant) bool

	// scarce reports whether the disks of a cluster refuse publishes.
	scarce() bool

	// foresee says that the next checkpoint grows by so many bytes.
	foresee(bytes int64)
}

func (e *env) now() instant { return e.clock.Now() }

// open returns ErrClosed once Close has begun.
func (e *env) open() error {
	if e.closing.Load() {
		return ErrClosed
	}
	return nil
}

// queueName returns "" if the queue is gone.
func (e *env) queueName(id queueID) string { return e.topology.Load().NameOf(id) }

// compress returns nil if body is to be stored as it is.
func (e *env) compress(body []byte) *machine.Compressed {
	if !e.compresses {
		return nil
	}
	return payload.Compress(body)
}

// RandomID returns a number that no other node or process has.
func RandomID() uint64 {
	var seed [8]byte
	_, _ = rand.Read(seed[:]) // it never fails
	return binary.LittleEndian.Uint64(seed[:])
}
