package bourse

import (
	"errors"
	"log/slog"
	"time"

	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/admit"
	"github.com/boursemq/bourse/internal/logging"
)

// Options configure a broker. Exactly one of Dir, InMemory and Engine must be set.
type Options struct {
	// Dir is the data directory, which is created if necessary. The broker keeps using the directory that it opened, even if the path
	// later refers to another.
	Dir string
	// InMemory stores nothing on disk, so all queues and messages are lost when the broker closes.
	InMemory bool
	// DirWait is how long NewBroker waits for another broker to release Dir before it fails with ErrDirInUse, as it also does if its
	// context ends. The default is not to wait. For rolling deploys, set it a little above the old process's shutdown time.
	DirWait time.Duration
	// Engine is the storage to use instead of a local log, such as a cluster node. The broker closes it, and so does a NewBroker
	// that fails.
	Engine Engine
	// Offsite backs the log up to a bucket, continuously, and restores Dir from there. It needs Dir.
	Offsite Offsite

	// Preallocate is the number of bytes of log to preallocate: 32 MiB by default, at most 64 GiB. Segments are zero-filled in the
	// background and reused once drained. Writing to them costs about half as much as growing a file, which speeds up confirms during
	// bursts. While the broker is in use, preallocation takes about a sixteenth of the disk's time, and under a heavy load it omits the
	// zero-filling. A higher value makes checkpoints rarer, and recovery may replay a quarter of it. It applies only with Dir.
	//
	// By default a new log preallocates only 4 MiB, until it has written 2 MiB and the disk has room for the rest.
	Preallocate int64

	// MinFreeDisk is the number of bytes to keep free, in addition to the size of the last checkpoint. If less is free, even because
	// of another program, publishes and declarations fail with ErrDiskFull, as a *storage.LowDiskError. So does NewBroker if Dir has no
	// data yet. Deliveries, acks, deletions and declarations that change nothing still work, so the backlog can be drained. So do
	// AckAndPublish and calls with the context of a Handler, down to 32 MiB or half of a lower MinFreeDisk. Free space is checked once per
	// segment, and each second while it is short, so publishing resumes once there is space.
	//
	// The default is 64 MiB, the most that acks alone write between two checkpoints of a small state. A negative value reserves nothing:
	// publishes fail when the disk is full, and draining may then require freeing other space. MinFreeDisk has no effect in memory, with an
	// Engine (see replicate.Config.MinFreeDisk), or on systems that do not report free space.
	MinFreeDisk int64

	// Compression determines whether bodies are stored compressed. It has no effect in memory.
	Compression Compression

	// MemoryLimit bounds the memory that grows with the number of messages: the log cache, unconfirmed publishes, an index entry per
	// waiting message, remembered IDs, and the bodies of transient messages or, with InMemory, of all. The default is 512 MiB, and the
	// minimum is 8 MiB. Stats.Memory has the current usage, and "Memory" in docs/reference/operations.md says what comes on top.
	//
	// Publishers block when messages use about 6/7 of the limit, and resume in order once consumers have freed 1/8 of it. If the context of
	// a publish ends first, the error is ErrMemoryFull. A queue with transient messages may hold as much as is still free, and then blocks
	// only its own publishers; see also Queue.Exclusive.
	//
	// Acks, deliveries, dead-lettering, AckAndPublish, schedules and Replay never block. A publish with the context of a Handler blocks
	// only at about twice the limit, and there fails after 10 seconds, so that workers can drain a backlog. If memory stays full, queues
	// with fewer than 1,000 messages accept publishes again, within a further 1/8 of the limit.
	MemoryLimit int64

	// ScheduleWait is how long stored schedules are held after a start, so that a new release can change or remove a schedule before its
	// old definition runs again. The default is DefaultScheduleWait and the maximum MaxDelay. NoWait disables the hold.
	//
	// A successful Declare, Update or Reconcile ends the hold of each schedule that it names. CatchUp then treats the held runs, whether
	// missed before the start or due since, as if there had been no hold. Runs that are still held at Close count as missed.
	//
	// In a cluster the time counts from when this node joined, and matters only while it runs the schedules (ClusterStats.Leader). A call
	// on another node ends the hold of the schedules that it creates or changes.
	ScheduleWait time.Duration

	// Clock is the time source for all timers. The default is the system clock, and tests can use a TestClock.
	Clock Clock

	// Logger receives events for operators, such as dead letters at Warn and failed deliveries at Debug. The default is slog.Default().
	// To log nothing, use slog.DiscardHandler.
	//
	// Its handler runs on a separate goroutine, so it may block or call the broker. Up to 1,024 records are buffered. Further records are
	// dropped, counted in Stats.LogDropped and reported in a later record. NewBroker and Close flush the buffer, but wait at most one
	// second per record and ten seconds in total.
	Logger *slog.Logger

	// In the following limits, 0 selects the default, which is also the maximum unless another is given. Publishes that are blocked on a
	// full queue (see Block) have a separate budget of MaxPending and MaxPendingBytes, so they do not block publishes to other queues.
	MaxPending      int   // unconfirmed publishes before publishers block; default 10,000, at most 1,000,000
	MaxPendingBytes int64 // the same for their bodies; default 64 MiB, at most 1 GiB; a single message always fits
	MaxBodyBytes    int   // of one message; default DefaultBodyBytes, at most MaxBodyBytes
	MaxQueues       int   // default 10,000
	MaxBindings     int   // default 100,000
	MaxSchedules    int   // default 1,000
}

// Compression determines whether a broker compresses the bodies that it writes to its log. Every broker reads both forms. Queue.MaxBytes,
// Options.MaxBodyBytes and Stats count uncompressed sizes.
type Compression uint8

const (
	// CompressAuto, the default, compresses bodies of 2 KiB or more with S2 if that saves at least an eighth, and gives up early on
	// incompressible data. Text and JSON shrink to 25–50%, which raises throughput on disks that write less than about 500 MB/s.
	CompressAuto Compression = iota
	// CompressOff stores bodies unchanged. Use it if the disk writes faster than the CPU compresses and space does not matter.
	CompressOff
)

// Limits and defaults. Options can lower some of the limits. docs/reference/limits.md lists all of them, including those of a cluster.
const (
	MaxNameBytes     = 255       // of a name, routing key, binding key or message ID
	MaxHeaders       = 64        // per message
	MaxHeaderBytes   = 64 << 10  // encoded size of a message's headers
	MaxPropertyBytes = 129 << 10 // of Message.Properties
	MaxMoreKeys      = 256       // of Message.MoreKeys
	MaxNoteBytes     = 4 << 10   // of the Note of a declaration
	MaxBodyBytes     = 128 << 20 // upper bound for Options.MaxBodyBytes
	MaxPriorities    = 256       // priority levels per queue
	MaxPrefetch      = 65535     // unacked deliveries per subscription
	MaxExchangeHops  = 64        // exchanges that one publish may pass through, by bindings and alternates
	MaxQueues        = 10_000    // per broker
	MaxExchanges     = 10_000    // per broker
	MaxBindings      = 100_000   // per broker
	MaxBindingBytes  = 64 << 20  // encoded size of the names, keys and headers of all bindings
	MaxDeclarations  = 250_000   // per Declare, Reconcile or Delete
	MaxWeight        = 100       // of a binding to a ConsistentHash exchange
	MaxAckDeadline   = 7 * 24 * time.Hour
	MaxDelay         = 10 * 365 * 24 * time.Hour
	DefaultRetries   = 20               // for Queue.MaxRetries
	DefaultDeadline  = 30 * time.Minute // for Queue.AckDeadline
	DefaultBodyBytes = 16 << 20         // for Options.MaxBodyBytes
)

// MaxGroupConcurrency is the maximum of Queue.GroupConcurrency, apart from NoLimit.
const MaxGroupConcurrency = MaxPrefetch

// MaxConsumerPriority is the highest SubscribeOptions.Priority. The lowest is -MaxConsumerPriority.
const MaxConsumerPriority = 1000

const (
	defaultPending      = 10_000
	maxPending          = 1_000_000
	defaultPendingBytes = 64 << 20
	maxPendingBytes     = 1 << 30
	maxPreallocate      = 64 << 30
)

// validateStorage requires exactly one storage. An empty Dir usually comes from a variable that is not set, so it must not select memory.
func (o Options) validateStorage() error {
	switch {
	case o.Dir != "" && o.Engine != nil:
		return engine.Invalid("Options.Engine", "set together with Dir")
	case o.InMemory && (o.Dir != "" || o.Engine != nil):
		return engine.Invalid("Options.InMemory", "set together with Dir or Engine")
	case o.Dir == "" && o.Engine == nil && !o.InMemory:
		return engine.Invalid("Options.Dir",
			"is empty; set it to a data directory, or set Options.InMemory if the messages may be lost at a restart (see CHANGELOG.md)")
	}
	return nil
}

// withDefaults validates the options and fills in the defaults.
func (o Options) withDefaults() (Options, error) {
	if err := o.Offsite.validate(&o); err != nil {
		return o, err
	}
	if err := o.validateStorage(); err != nil {
		return o, err
	}
	limit := func(field string, v *int, def, most int) error {
		if *v < 0 || *v > most {
			return engine.Invalid(field, "%d, must be 0 to %d", *v, most)
		}
		if *v == 0 {
			*v = def
		}
		return nil
	}
	if o.Preallocate < 0 || o.Preallocate > maxPreallocate {
		return o, engine.Invalid("Options.Preallocate", "%d, must be 0 to %d", o.Preallocate, int64(maxPreallocate))
	}
	if o.Compression > CompressOff {
		return o, engine.Invalid("Options.Compression", "is %d, want CompressAuto or CompressOff", o.Compression)
	}
	if o.InMemory {
		o.Compression = CompressOff
	}
	if o.MemoryLimit == 0 {
		o.MemoryLimit = admit.DefaultMemory
	}
	if o.MemoryLimit < admit.MinMemory {
		return o, engine.Invalid("Options.MemoryLimit", "%d, must be at least %d, or 0", o.MemoryLimit, int64(admit.MinMemory))
	}
	if o.DirWait < 0 {
		return o, engine.Invalid("Options.DirWait", "%v, must not be negative", o.DirWait)
	}
	if o.ScheduleWait < NoWait || o.ScheduleWait > MaxDelay {
		return o, engine.Invalid("Options.ScheduleWait", "is %v, want 0 to %v, or NoWait", o.ScheduleWait, time.Duration(MaxDelay))
	}
	if o.ScheduleWait == 0 {
		o.ScheduleWait = DefaultScheduleWait
	}
	pendingBytes := int(min(o.MaxPendingBytes, maxPendingBytes+1))
	err := errors.Join(
		limit("Options.MaxPending", &o.MaxPending, defaultPending, maxPending),
		limit("Options.MaxPendingBytes", &pendingBytes, defaultPendingBytes, maxPendingBytes),
		limit("Options.MaxBodyBytes", &o.MaxBodyBytes, DefaultBodyBytes, MaxBodyBytes),
		limit("Options.MaxQueues", &o.MaxQueues, MaxQueues, MaxQueues),
		limit("Options.MaxBindings", &o.MaxBindings, MaxBindings, MaxBindings),
		limit("Options.MaxSchedules", &o.MaxSchedules, MaxSchedules, MaxSchedules),
	)
	o.MaxPendingBytes = int64(pendingBytes)
	o.Logger = logging.Detach(o.Logger)
	return o, err
}
