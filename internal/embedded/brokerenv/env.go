package brokerenv

import (
	"cmp"
	"context"
	"crypto/rand"
	"encoding/binary"
	"log/slog"
	"sync/atomic"

	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/backend"
	"github.com/boursemq/bourse/internal/clock"
	"github.com/boursemq/bourse/internal/diskhealth"
	"github.com/boursemq/bourse/internal/guard"
	"github.com/boursemq/bourse/internal/jobs/suspect"
	"github.com/boursemq/bourse/internal/model"
	"github.com/boursemq/bourse/internal/offsite"
	"github.com/boursemq/bourse/internal/payload"
	"github.com/boursemq/bourse/internal/topology"
)

// Env is the environment of one broker. All fields except the atomics are fixed before the first replica is opened.
type Env struct {
	Clock      *clock.Keeper
	Log        *slog.Logger
	Guard      guard.Guard
	Bodies     Bodies
	Disk       *diskhealth.Meter // nil if the engine has none
	Compresses bool              // bodies are compressed before they go to a log on disk

	Uploader     *offsite.Uploader  // nil without a bucket
	Ownership    *offsite.Ownership // nil without a lease in a bucket
	TracesStarts bool               // see localengine.Engine.TracesStarts

	FastTransient bool // see Config.FastTransient of package replicate

	MaxBodyBytes int
	Process      func() string  // describes this process
	Tracer       backend.Tracer // nil except in tests

	// LostLog is the error for calls and consumers whose log has failed, or is now led by another node.
	LostLog error
	// Running is cancelled when the broker stops its background work.
	Running context.Context

	Routes  atomic.Pointer[topology.Topology] // the topology that the broker routes by
	Closing atomic.Bool                       // Close has begun

	History  History
	Erasures Erasures
	Suspects suspect.Gate // of the consumers of this process; not fixed
}

// Now returns the time on the broker's clock.
func (e *Env) Now() model.Instant { return e.Clock.Now() }

// DiskMeter returns Disk, for the API.
func (e *Env) DiskMeter() *diskhealth.Meter { return e.Disk }

// CoverBucket is offsite.Uploader.Cover, for the other virtual hosts of this process.
func (e *Env) CoverBucket(ctx context.Context) context.Context { return e.Uploader.Cover(ctx) }

// CheckOpen returns the error of Closed once Close has begun or the node has failed.
func (e *Env) CheckOpen() error {
	if e.Closing.Load() {
		return e.Closed()
	}
	return e.Disk.Failure()
}

// Closed returns the error for a call that ends because the broker stops: the failure of its node, or else ErrClosed.
func (e *Env) Closed() error { return cmp.Or(e.Disk.Failure(), engine.ErrClosed) }

// QueueName returns the name of a queue, or "" if the queue is gone.
func (e *Env) QueueName(id model.QueueID) string { return e.Routes.Load().NameOf(id) }

// Compress returns the compressed body, or nil if body is to be stored as it is.
func (e *Env) Compress(body []byte) *model.Compressed {
	if !e.Compresses {
		return nil
	}
	return payload.Compress(body)
}

// RandomID returns a random number, for an ID that no other node or process may have.
func RandomID() uint64 {
	var seed [8]byte
	_, _ = rand.Read(seed[:]) // it never fails
	return binary.LittleEndian.Uint64(seed[:])
}
