package offsite

import (
	"cmp"
	"context"
	"iter"
	"time"

	"github.com/boursemq/bourse/storage"
)

// Bucket is bourse.Bucket.
type Bucket interface {
	Create(ctx context.Context, name string, data []byte) error
	Read(ctx context.Context, name string) ([]byte, error)
	List(ctx context.Context, prefix string) iter.Seq2[string, error]
	Delete(ctx context.Context, name string) error
}

// Options are those of bourse.Offsite.
type Options struct {
	Bucket         Bucket
	Wait           bool
	Interval, Keep time.Duration
}

// Tuned is a Bucket that brings along the settings which only tests change. A zero field keeps its default.
type Tuned struct {
	Bucket

	FS              storage.FS
	SegmentBytes    int
	CheckpointBytes int64

	LinkBytes  int   // a link ends with the record that takes it to this size
	PartBytes  int   // the size of the objects of a base
	BaseBytes  int64 // a base is due when the links since the last one weigh more than this, and more than that base
	LinkWeight int64 // the most that a link weighs in addition to its records, since a restore pays for each request
	HeldBytes  int64 // the most that an outage keeps on disk

	LeaseTick time.Duration // the unit of the times in lease.go
	NoLease   bool          // the broker neither reads nor writes a lease or a heartbeat
}

// TuningOf returns the settings that b brings along, with the defaults of this package filled in.
func TuningOf(b Bucket) Tuned {
	t, _ := b.(Tuned)
	t.LinkBytes = cmp.Or(t.LinkBytes, 4<<20)
	t.PartBytes = cmp.Or(t.PartBytes, 8<<20)
	t.BaseBytes = cmp.Or(t.BaseBytes, 64<<20)
	t.LinkWeight = cmp.Or(t.LinkWeight, 64<<10)
	t.HeldBytes = cmp.Or(t.HeldBytes, 256<<20)
	t.LeaseTick = cmp.Or(t.LeaseTick, 2*time.Second)
	return t
}

const (
	defaultInterval = time.Second
	awaitedInterval = 100 * time.Millisecond // the default while a confirm waits
	defaultKeep     = 24 * time.Hour
	baseEvery       = 24 * time.Hour
	maxClockSkew    = time.Hour

	startRetryTime    = 5 * time.Second  // how long a failing request is retried before a broker runs
	transferRetryTime = 30 * time.Second // the same in a restore, in a base that a start waits for, and in retention
	contactTimeout    = 10 * time.Second // a broker that does not depend on its bucket starts without it after this time
	closeTimeout      = 10 * time.Second
	notReadyLag       = 5 * time.Second
	problemLag        = 30 * time.Second
)
