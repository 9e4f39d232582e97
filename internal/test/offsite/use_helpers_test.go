package offsite_test

import (
	"context"
	"errors"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/internal/offsite"
	"github.com/boursemq/bourse/internal/test/buckettest"
	"github.com/boursemq/bourse/storage"
)

const queue = "jobs"

// inMemory returns the options of a broker with small segments on a simulated disk.
func inMemory(disk *storage.MemFS, bucket bourse.Bucket, wait bool) bourse.Options {
	tuned := offsite.Tuned{Bucket: bucket, FS: disk, SegmentBytes: 16 << 10, CheckpointBytes: 32 << 10, PartBytes: 1 << 10}
	return bourse.Options{Dir: "data", MinFreeDisk: -1, Offsite: bourse.Offsite{Bucket: tuned, Wait: wait}}
}

// onDisk returns the options of a broker that uploads at once, for tests in real time.
func onDisk(dir string, bucket bourse.Bucket, wait bool) bourse.Options {
	tuned := offsite.Tuned{Bucket: bucket, LeaseTick: 100 * time.Millisecond}
	return bourse.Options{Dir: dir, Offsite: bourse.Offsite{Bucket: tuned, Wait: wait, Interval: time.Nanosecond}}
}

// withoutLease makes a broker claim the bucket at once.
func withoutLease(opts bourse.Options) bourse.Options {
	tuned, _ := opts.Offsite.Bucket.(offsite.Tuned)
	tuned.NoLease = true
	opts.Offsite.Bucket = tuned
	return opts
}

func open(t *testing.T, opts bourse.Options) *bourse.Broker {
	t.Helper()
	b, err := bourse.NewBroker(t.Context(), opts)
	require.NoError(t, err)
	t.Cleanup(func() { _ = b.Close() })
	require.NoError(t, b.Declare(t.Context(), bourse.Queue{Name: queue}))
	return b
}

func body(id string) []byte { return []byte(strings.Repeat("<"+id+">", 40)) }

func enqueue(t *testing.T, b *bourse.Broker, ids ...string) {
	t.Helper()
	for _, id := range ids {
		_, err := b.Enqueue(t.Context(), queue, bourse.Message{ID: id, Body: body(id)})
		require.NoError(t, err)
	}
}

func browse(t *testing.T, b *bourse.Broker) (all []*bourse.Browsed) {
	t.Helper()
	for m, err := range b.Browse(t.Context(), queue, bourse.BrowseOptions{}) {
		require.NoError(t, err)
		require.Equal(t, body(m.ID), m.Body)
		all = append(all, m)
	}
	return all
}

func contents(t *testing.T, b *bourse.Broker) (ids []string) {
	t.Helper()
	for _, m := range browse(t, b) {
		ids = append(ids, m.ID)
	}
	return ids
}

// jobsAtANewStart returns the jobs that a start on an empty disk would find, and leaves the bucket as it is.
func jobsAtANewStart(t *testing.T, bucket *buckettest.Bucket) []string {
	t.Helper()
	b := open(t, withoutLease(inMemory(&storage.MemFS{}, bucket.Copy(), true)))
	defer func() { require.NoError(t, b.Close()) }()
	return contents(t, b)
}

func isLate(err error) bool { return errors.Is(err, context.DeadlineExceeded) }
