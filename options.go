package bourse

import (
	"errors"
	"fmt"
	"log/slog"
	"time"

	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/admit"
	"github.com/boursemq/bourse/internal/logging"
)

// Options are the settings of a broker. The zero value is a broker in memory.
type Options struct {
	// Dir is the data directory. It is created if it does not exist. Empty: in memory only. The broker keeps the
	// directory open, so it stays in the directory that it found, whatever happens to the path later.
	Dir string
	// DirWait is how long NewBroker waits while another broker, of this process or of another one, has Dir open. In a
	// rolling deploy the new process starts before the old one has ended, so set it to a little more than the old one
	// takes to stop. If this time or the context of NewBroker ends first, the error is ErrDirInUse. Default: it does
	// not wait.
	DirWait time.Duration
	// Engine stores what the broker holds. Nil: a local log in Dir. It cannot be set together with Dir. The broker
	// closes it.
	Engine Engine

	// Preallocate is how many bytes of log the broker keeps prepared on disk. Prepared files are written with zeros in
	// the background, and are reused when their messages are gone. Writing to prepared space costs about half as much
	// as growing a file, so it pays where bursts must be confirmed fast. Checkpoints become less frequent, and an open
	// may have to replay a quarter of this. Default 32 MiB, at most 64 GiB. No effect in memory or with an Engine.
	Preallocate int64

	// MinFreeDisk is how many bytes of the disk stay free, in addition to the space for a checkpoint as large as the
	// last one. While less is free, whatever uses the space, publishes and declarations get ErrDiskFull, as a
	// *storage.LowDiskError with the figures. Deliveries, acks, deletions and declarations that change nothing go on. So a
	// broker can always be drained, and other programs are not starved. NewBroker returns the same error if Dir has no data yet.
	//
	// Free space is checked once for each file of the log, of 16 MiB, and at each refusal, so publishes work again as
	// soon as there is space. Default 64 MiB, which is the most that acks alone write between two checkpoints of a
	// small state. Negative: none; publishes are refused when the disk is full, and then draining the broker may need
	// space from elsewhere. No effect in memory, with an Engine (see replicate.Config.MinFreeDisk), and on systems that
	// do not report free space.
	MinFreeDisk int64

	// Compression says which bodies are stored compressed. No effect in memory.
	Compression Compression

	// MemoryLimit is how many bytes of memory the broker may use for what grows with messages: the cache of the log,
	// unconfirmed publishes, an entry for each waiting message, the bodies of transient messages, and remembered IDs.
	// The minimum is 8 MiB.
	//
	// A waiting durable message takes about 50 bytes, and about 15 in a deep queue, wherever its body is. If a consumer
	// has returned it, it takes 60. If it has a group, a delay or a TTL of its own it takes some 100 more, and a group
	// takes 150. So the default of 512 MiB is enough for nine million plain messages, or seven million that were
	// returned, beside a cache of 32 MiB. Memory comes in blocks for 128 messages, at each priority level: the first
	// message there takes 5 KiB.
	//
	// Publishers block once all but about a seventh of the limit is used by messages. They continue, in order, when
	// consumers have freed an eighth of the limit. If the context of a publish ends first, the error is ErrMemoryFull.
	//
	// Operations that free memory, such as acks, deliveries and dead-lettering, never block on this limit. Neither do
	// AckAndPublish, schedules and replays, and what they add may exceed the limit. A handler that publishes blocks
	// like any other publisher, and holds its delivery meanwhile: let it ack first, or use AckAndPublish. See
	// Stats.Memory.
	//
	// The log of a broker without Dir is not counted, because it takes the place of a disk. With an Engine this limit
	// covers the broker alone; caches are the engine's own.
	MemoryLimit int64

	// ScheduleWait is how long after the start the stored schedules wait for the program to declare them. So a schedule
	// that a new release changes or removes does not run once more by its old definition. Default DefaultScheduleWait,
	// 10 seconds; at most MaxDelay. With NoWait, schedules run as soon as the broker is open.
	//
	// The wait of a schedule ends when a Declare, Update or Reconcile that names it succeeds. Until then its runs are
	// held: those that were missed, and those that become due meanwhile. Afterwards CatchUp treats each run as it would
	// have without the wait. Runs that are still held at Close count as missed at the next start.
	//
	// In a cluster the time counts from when this node has joined, and matters only while the node runs the schedules
	// (ClusterStats.Leader). A call at another node ends the wait of the schedules that it creates or changes.
	ScheduleWait time.Duration

	// Clock is the time for everything that waits. Nil: the system's clock. Tests can use a TestClock.
	Clock Clock

	// Logger receives what an operator should know: deaths of messages at Warn, failures at Debug. Nil: nothing is
	// logged.
	//
	// The handler is called on a goroutine of its own, so it may block, and may use the broker, which never waits for
	// it. Up to 1,024 records wait. If more come than the handler takes they are dropped, and counted in
	// Stats.LogDropped and in a record. NewBroker and Close return when the handler has taken all earlier records, but
	// wait at most one second for a single record and ten seconds in all.
	Logger *slog.Logger

	// Limits. 0 is the default, which is also the maximum unless the field says otherwise. Publishes that wait for room
	// in a full queue (see Block) are counted separately, against the same MaxPending and MaxPendingBytes, so they do
	// not block publishes to other queues.
	MaxPending      int   // unconfirmed publishes, then publishers block; default 10,000, at most 1,000,000
	MaxPendingBytes int64 // the same for their bodies; default 64 MiB, at most 1 GiB; a single message always fits
	MaxBodyBytes    int   // of one message; default DefaultBodyBytes, at most MaxBodyBytes
	MaxQueues       int   // default 10,000
	MaxBindings     int   // default 100,000
	MaxSchedules    int   // default 1,000
}

// withDefaults returns the options completed, or an *InvalidError.
func (o Options) withDefaults() (Options, error) {
	if o.Dir != "" && o.Engine != nil {
		return o, &InvalidError{Field: "Options.Engine", Reason: "set together with Dir"}
	}
	limit := func(field string, v *int, def, most int) error {
		if *v < 0 || *v > most {
			return &InvalidError{Field: field, Reason: fmt.Sprintf("%d, must be 0 to %d", *v, most)}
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
	if o.Dir == "" && o.Engine == nil {
		o.Compression = CompressOff
	}
	if o.MemoryLimit == 0 {
		o.MemoryLimit = admit.DefaultMemory
	}
	if o.MemoryLimit < admit.LeastMemory {
		return o, engine.Invalid("Options.MemoryLimit", "%d, must be at least %d, or 0", o.MemoryLimit, int64(admit.LeastMemory))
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

const (
	defaultPending      = 10_000
	maxPending          = 1_000_000
	defaultPendingBytes = 64 << 20
	maxPendingBytes     = 1 << 30
	maxPreallocate      = 64 << 30
)

// Compression says which bodies a broker stores compressed. It applies to what this broker writes to its log; every
// broker can read both kinds. Queue.MaxBytes, Options.MaxBodyBytes and Stats count bodies as they were published.
type Compression uint8

const (
	// CompressAuto compresses bodies of 2 KiB or more with S2, and stores the result if it is at least an eighth
	// smaller. Data that does not compress is detected early. This is the default. The log of text and JSON is a
	// quarter to a half as large, and publishers are faster on disks that write less than about 500 MB a second.
	CompressAuto Compression = iota
	// CompressOff stores bodies as they are. It is for disks that write faster than the processor compresses, if space
	// does not matter.
	CompressOff
)
