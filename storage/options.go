package storage

import (
	"cmp"
	"log/slog"

	"github.com/boursemq/bourse/internal/diskhealth"
	"github.com/boursemq/bourse/internal/logging"
)

// Options configures a Log. The zero value is ready for use.
type Options struct {
	// FS is the file system that holds the directory. Default: OS.
	FS FS
	// SegmentBytes is the size of a segment file, at least 512. Default 16 MiB. It may change from one Open to the next. If
	// MinFree is set, and neither this nor Spare is, segments have 2 MiB until the log has filled one and the disk has room for larger ones.
	SegmentBytes int
	// CacheBytes is the size of the cache of recently written records. Default: 32 MiB; negative: as small as possible. The cache
	// shrinks to about 3 MiB while nothing reads the last CacheBytes of the log, and grows again with the next such read.
	CacheBytes int
	// AheadBytes limits the memory for read-ahead, which starts when records are read in log order. Default: 4 MiB; negative: no
	// read-ahead.
	AheadBytes int
	// Spare is the number of preallocated segments. Default and minimum: 2. The last one is reserved for when the disk is full.
	Spare int
	// OpenSegments is the maximum number of segment files that are open at a time, at least 8. Others are opened on demand. The
	// log has up to 8 more descriptors for its directory, lock, checkpoint and reserve. Default: an eighth of the process's limit
	// on open files (RLIMIT_NOFILE), and at most 128.
	OpenSegments int
	// MinFree is the watermark: the number of bytes that must stay free on the disk. Below it, records that add data are rejected with a
	// *LowDiskError. Default: no minimum. It has no effect if FS cannot report free space.
	MinFree int64
	// Logger receives operational events. Default: slog.Default(). The log does not wait for the handler, except that Open, Replay and
	// Close flush pending log records before they return. They give up on a handler that hangs.
	Logger *slog.Logger
	// Soon schedules a retry: it must call again after a short delay, on another goroutine. The log uses it while it lacks disk space or
	// file descriptors. By default the log retries only when it rejects another record.
	Soon func(again func())
	// Yield lets other goroutines run, like runtime.Gosched. The writer calls it after a large batch and during an fsync, so that batches
	// grow and their fsyncs start earlier. Default: the writer does not yield.
	Yield func()
	// Gather is called in place of Yield before the writer takes a batch. It may yield several times. It has no effect without Yield.
	Gather func()
	// Commit is called with each batch, in log order, on a single goroutine of the log. The batch has been written, and fsynced if any of
	// its records was appended with sync, other than by AppendEarly. The slice and each Data are valid only during the call. After Poke the
	// batch may be empty.
	//
	// A non-nil err matches ErrFailed: the batch could not be made durable, and its outcome is unknown. All later batches get the same
	// error.
	//
	// Commit must not call Close, or Append, which may wait for Commit.
	Commit func(batch []Committed, err error)

	// Fsynced is called on the goroutine of Commit when the log has become durable up to the record with that sequence number, which may
	// not have been committed yet. It is how the owner learns the outcome of AppendEarly. A non-nil err matches ErrFailed: the outcome of
	// all later records is unknown, and there is no further call. The rules of Commit apply.
	Fsynced func(sequence uint64, err error)
	// WaitForCallers lets an fsync wait briefly for the callers that the last one has released. It does so only if fsyncs take half a
	// millisecond or more, and callers append again as soon as their records are durable. A record then takes one fsync instead of two.
	WaitForCallers bool

	// firstSegmentBytes is the size of segments until the log grows; 0: SegmentBytes. A test may set it.
	firstSegmentBytes int
	// clock is nil without WaitForCallers. A test may set it.
	clock fsyncClock
	// meter gets the calls on segments, and their errors. It may be nil; see meter.go.
	meter *diskhealth.Meter

	// salvage is set by Salvage. Without it, corruption is an error.
	salvage *Salvaging
	// locked is the directory, if it is locked already; see lockeddir.go.
	locked *lockedDir
}

// DefaultSegmentBytes is the default of Options.SegmentBytes.
const DefaultSegmentBytes = 16 << 20

// withDefaults returns o with its defaults filled in and its sizes within their limits.
func (o Options) withDefaults() Options {
	if o.FS == nil {
		o.FS = OS
	}
	if o.SegmentBytes == 0 && o.Spare == 0 && o.MinFree > 0 {
		o.firstSegmentBytes = smallSegmentBytes
	}
	o.SegmentBytes = min(max(cmp.Or(o.SegmentBytes, DefaultSegmentBytes), 512), maxPayload) &^ (chunkAlign - 1)
	o.CacheBytes = cmp.Or(o.CacheBytes, 32<<20)
	o.AheadBytes = cmp.Or(o.AheadBytes, defaultAheadBytes)
	o.Spare = max(o.Spare, minSpares)
	if o.OpenSegments == 0 {
		o.OpenSegments = openSegmentsFor(descriptorLimit())
	}
	if o.WaitForCallers && o.clock == nil {
		o.clock = newSystemClock()
	}
	if o.Gather == nil {
		o.Gather = o.Yield
	}
	o.Logger = logging.Detach(o.Logger)
	return o
}
