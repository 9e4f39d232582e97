package replica

import (
	"context"
	"crypto/rand"
	"encoding/binary"
	"log/slog"
	"sync/atomic"

	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/admit"
	"github.com/boursemq/bourse/internal/clock"
	"github.com/boursemq/bourse/internal/guard"
	"github.com/boursemq/bourse/internal/machine"
	"github.com/boursemq/bourse/internal/model"
	"github.com/boursemq/bourse/internal/payload"
	"github.com/boursemq/bourse/internal/topology"
)

// Env is what the replicas of one broker share. All fields but the atomics are fixed before the first replica is opened.
type Env struct {
	Clock      *clock.Keeper
	Log        *slog.Logger
	Guard      guard.Guard
	Gate       admit.Gate
	Bodies     Bodies
	Meters     meters
	Compresses bool  // bodies that go to a log on disk
	LostLog    error // ends consumers when their log has failed or is led elsewhere
	Mode       Mode
	On         events
	Over       context.Context // ends when the broker stops its background work

	Routes  atomic.Pointer[topology.Topology] // the topology that the broker routes by
	Closing atomic.Bool
}

// events pass on the work that a replica cannot do itself. All but Deposed, Retire and Forward are called under its lock, and must not
// block.
type events struct {
	Declared func(*topology.Topology)              // the declarations have changed
	Ending   func(model.QueueID)                   // a queue has expired or lost its last consumer
	Dying    func(*machine.Effect)                 // a message waits to be dead-lettered, or has missed its deadline
	Dropped  func(model.QueueDef, *machine.Effect) // a dead letter was discarded
	Due      func(model.ScheduleID)                // a schedule is due
	Parcel   func(from, to model.QueueID)          // a queue may have a parcel for a queue of another Raft group
	Members  func()                                // the sessions of the nodes, or the rules, have changed
	Led      func()                                // this broker has opened a session as the leader
	Deposed  func(*Replica)                        // another node leads now

	// Retire deletes a queue that is ending, and waits for that.
	Retire func(context.Context, model.QueueID) error
	// Forward returns when each dead letter so far has been proposed to its targets, or has been put off.
	Forward func(context.Context)
	// Stopped serves Replica.stopped, and takes no lock of a replica. It may be nil.
	Stopped func(*Replica) (is, may bool)
}

func (e *Env) Now() model.Instant { return e.Clock.Now() }

// CheckOpen returns ErrClosed once Close has begun.
func (e *Env) CheckOpen() error {
	if e.Closing.Load() {
		return engine.ErrClosed
	}
	return nil
}

// QueueName returns "" if the queue is gone.
func (e *Env) QueueName(id model.QueueID) string { return e.Routes.Load().NameOf(id) }

// Compress returns nil if body is to be stored as it is.
func (e *Env) Compress(body []byte) *model.Compressed {
	if !e.Compresses {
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
