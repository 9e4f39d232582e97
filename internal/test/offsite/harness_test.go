package offsite_test

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"hash/crc32"
	"log/slog"
	"math/rand/v2"
	"os"
	"runtime/debug"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/internal/localengine"
	"github.com/boursemq/bourse/internal/offsite"
	"github.com/boursemq/bourse/internal/test/brokertest"
	"github.com/boursemq/bourse/internal/test/buckettest"
	"github.com/boursemq/bourse/internal/test/inspect"
	"github.com/boursemq/bourse/storage"
)

const (
	dataDir = "data"
	links   = "log/"
	bases   = "base/"
	day     = 24 * time.Hour

	segmentBytes = 4 << 10
)

var (
	ctx    = context.Background()
	elapse = brokertest.Elapse
	latest time.Time

	down    = buckettest.Always(buckettest.Fate{Fault: buckettest.Fails})
	hanging = buckettest.Always(buckettest.Fate{Fault: buckettest.Hangs})
)

func TestMain(m *testing.M) {
	debug.SetGCPercent(400) // The heap is small, and thousands of brokers allocate their buffers.
	os.Exit(m.Run())
}

// small has sizes with which a few dozen jobs cause rotations, checkpoints, compaction and bases.
var small = offsite.Tuned{
	SegmentBytes: segmentBytes, CheckpointBytes: 6 << 10, LinkBytes: 16 << 10, PartBytes: 4 << 10, BaseBytes: 16 << 10, LinkWeight: 512,
	HeldBytes: 32 << 10,
}

// on returns a bucket that makes a broker or a restore use disk, and the sizes of tuning.
func on(tuning offsite.Tuned, bucket bourse.Bucket, disk storage.FS) offsite.Tuned {
	tuning.Bucket = bucket
	tuning.FS = disk
	return tuning
}

// host is a machine with a disk, on which one broker runs at a time. Its jobs stay in the queue "kept", and pass through "hot".
type host struct {
	*bourse.Broker // nil while none runs

	t      *testing.T
	disk   *storage.MemFS
	files  storage.FS                             // disk as a broker with a bucket sees it; nil: disk itself
	bucket *buckettest.Bucket                     // nil: the broker runs without Offsite
	wrap   func(*buckettest.Bucket) bourse.Bucket // may be nil
	tuning offsite.Tuned
	opts   bourse.Options
	log    *logText
}

func newHost(t *testing.T, wait bool) *host {
	h := &host{t: t, bucket: buckettest.New(), tuning: small}
	h.opts.Offsite.Wait = wait
	return h.another()
}

// another returns a host with an empty disk, and with the settings and the store of h.
func (h *host) another() *host {
	other := &host{t: h.t, disk: new(storage.MemFS), bucket: h.bucket.Connect(), tuning: h.tuning, opts: h.opts, log: new(logText)}
	h.t.Cleanup(func() {
		if other.Broker != nil {
			_ = other.Close() // Many tests leave a broker that is replaced or cut off.
		}
	})
	return other
}

// inBubble runs f in virtual time, with a host whose bucket is empty.
func inBubble(t *testing.T, wait bool, f func(t *testing.T, h *host)) {
	synctest.Test(t, func(t *testing.T) { f(t, newHost(t, wait)) })
}

// inBothModes runs inBubble with and without Wait.
func inBothModes(t *testing.T, f func(t *testing.T, h *host)) {
	for _, wait := range []bool{false, true} {
		t.Run(fmt.Sprint("wait=", wait), func(t *testing.T) { inBubble(t, wait, f) })
	}
}

// skipLease is for tests that count the requests of the chain, or that would spend their time on days of renewals or heartbeats.
func (h *host) skipLease() { h.tuning.NoLease = true }

func (h *host) waits() bool { return h.opts.Offsite.Wait }

func (h *host) open() (err error) {
	opts := h.opts
	opts.Logger = slog.New(slog.NewTextHandler(h.log, nil))
	if h.bucket == nil {
		opts.Offsite = bourse.Offsite{}
		opts.Engine, err = localengine.Open(ctx, dataDir, localengine.Options{
			FS: h.disk, SegmentBytes: small.SegmentBytes, CheckpointBytes: small.CheckpointBytes, CacheBytes: -1, Scratch: true,
		})
	} else {
		opts.Dir = dataDir
		opts.Offsite.Bucket = on(h.tuning, h.wrapped(), cmp.Or[storage.FS](h.files, h.disk))
	}
	if err == nil {
		h.Broker, err = bourse.NewBroker(ctx, opts)
	}
	return err
}

func (h *host) wrapped() bourse.Bucket {
	if h.wrap == nil {
		return h.bucket
	}
	return h.wrap(h.bucket)
}

func localOptions(disk storage.FS) bourse.LocalOptions {
	return bourse.LocalOptions{FS: disk, SegmentBytes: small.SegmentBytes, CheckpointBytes: small.CheckpointBytes, CacheBytes: -1}
}

// start opens the broker, and enqueues jobs.
func (h *host) start(ids ...string) *host {
	h.t.Helper()
	require.NoError(h.t, h.open())
	require.NoError(h.t, h.Declare(ctx, bourse.Queue{Name: "kept"}, bourse.Queue{Name: "hot"}))
	h.send(ids...)
	return h
}

func (h *host) stop() {
	h.t.Helper()
	require.NoError(h.t, h.Close())
	h.Broker = nil
}

// cutPower ends the broker without another write to the disk or the bucket.
func (h *host) cutPower() {
	h.bucket.SetRule(down)
	h.disk = h.copyOfDisk()
	_ = h.Close() // It fails for lack of its bucket.
	h.Broker = nil
	h.bucket = h.bucket.Connect()
}

func (h *host) copyOfDisk() *storage.MemFS { return h.disk.Crash(storage.CrashLost, nil) }

// loseDisk cuts the power, and starts with an empty disk. Without Wait it takes the remedy of the refusal.
func (h *host) loseDisk() {
	h.t.Helper()
	h.cutPower()
	h.disk = new(storage.MemFS)
	if !h.waits() {
		require.ErrorIs(h.t, h.open(), bourse.ErrForeignDir)
		require.NoError(h.t, h.restore(latest))
	}
	h.start()
}

// withoutBucket runs f on a broker that has the directory of h, but no Offsite. It opens one that has uploaded too, as a4fbc666 does.
func (h *host) withoutBucket(f func()) {
	h.t.Helper()
	bucket := h.bucket
	h.bucket = nil
	h.start()
	f()
	h.stop()
	h.bucket = bucket
}

func (h *host) restore(at time.Time) error {
	return bourse.RestoreBucket(ctx, dataDir, on(h.tuning, h.bucket, h.disk), at)
}

// jobBody returns a body that does not compress, and that a reader can verify. One in 32 is larger than a segment.
func jobBody(id string) []byte {
	sum := crc32.ChecksumIEEE([]byte(id))
	body := make([]byte, sum>>8%400)
	if sum%32 == 0 {
		body = make([]byte, segmentBytes+100)
	}
	var seed [32]byte
	copy(seed[:], id)
	_, _ = rand.NewChaCha8(seed).Read(body)
	return body
}

func job(queue, id string) bourse.Message {
	return bourse.Message{RoutingKey: queue, ID: id, Body: jobBody(id), Mandatory: true}
}

func numbered(prefix string, n int) (ids []string) {
	for i := range n {
		ids = append(ids, fmt.Sprint(prefix, i))
	}
	return ids
}

func (h *host) send(ids ...string) {
	h.t.Helper()
	for _, id := range ids {
		require.NoError(h.t, h.Publish(ctx, job("kept", id)))
	}
}

// churn passes about that many bytes through the log, and leaves no job behind.
func (h *host) churn(total int) {
	h.t.Helper()
	const each = 2 << 10
	for i := 0; i < total; i += each {
		require.NoError(h.t, h.Publish(ctx, bourse.Message{RoutingKey: "hot", Body: brokertest.Noise(byte(i/each), each-100)}))
		require.Len(h.t, brokertest.Drain(h.t, h.Broker, "hot"), 1)
		elapse(10 * time.Millisecond)
	}
}

func (h *host) stats() bourse.OffsiteStats { return inspect.Stats(h.t, h.Broker).Offsite }

// catchUp waits until the broker says that the bucket has everything.
func (h *host) catchUp() {
	h.t.Helper()
	awaitNoLag(h.t, h.stats)
}

func awaitNoLag(t *testing.T, stats func() bourse.OffsiteStats) {
	t.Helper()
	elapse(time.Millisecond)
	for began := time.Now(); stats().Lag > 0; elapse(100 * time.Millisecond) {
		require.Less(t, time.Since(began), 5*time.Minute, "the bucket does not catch up: %+v", stats())
	}
}

func (h *host) jobs() []string {
	h.t.Helper()
	ids, err := jobsIn(h.Broker, "kept")
	require.NoError(h.t, err)
	return ids
}

// jobsIn returns the IDs in a queue, which need not exist, and verifies the bodies.
func jobsIn(b *bourse.Broker, queue string) (ids []string, _ error) {
	held, err := brokertest.Browse(b, queue)
	if err != nil && !errors.Is(err, bourse.ErrNotFound) {
		return nil, err
	}
	for _, m := range held {
		if !bytes.Equal(m.Body, jobBody(m.ID)) {
			return nil, fmt.Errorf("%s in %s has another body", m.ID, queue)
		}
		ids = append(ids, m.ID)
	}
	return ids, nil
}

// readDisk calls f with a broker that has the directory on disk, and no Offsite.
func readDisk(disk storage.FS, f func(*bourse.Broker) error) error {
	e, err := bourse.NewLocalEngine(dataDir, localOptions(disk))
	if err != nil {
		return err
	}
	b, err := bourse.NewBroker(ctx, bourse.Options{Engine: e})
	if err != nil {
		return err
	}
	return errors.Join(f(b), b.Close())
}

// restoredJobs restores a bucket on a disk of its own, and returns the jobs in "kept".
func restoredJobs(bucket bourse.Bucket, at time.Time) (ids []string, _ error) {
	disk := new(storage.MemFS)
	if err := bourse.RestoreBucket(ctx, dataDir, on(small, bucket, disk), at); err != nil {
		return nil, err
	}
	err := readDisk(disk, func(b *bourse.Broker) (err error) {
		ids, err = jobsIn(b, "kept")
		return err
	})
	return ids, err
}

// backedUp returns the jobs that a restore of the latest state has.
func (h *host) backedUp() []string {
	h.t.Helper()
	ids, err := restoredJobs(h.bucket.Connect(), latest)
	require.NoError(h.t, err)
	return ids
}

// newestLink describes the object with the highest number.
func newestLink(t *testing.T, store *buckettest.Store) offsite.Info {
	info, err := offsite.Inspect(store.Object(store.Names(links)[0]))
	require.NoError(t, err)
	return info
}

func count(requests []buckettest.Request, op buckettest.Op, prefix string) (n int) {
	for _, r := range requests {
		if r.Is(op, prefix) {
			n++
		}
	}
	return n
}

// only returns the Rule that gives some requests a fate, and lets the others succeed.
func only(op buckettest.Op, prefix string, f buckettest.Fate) buckettest.Rule {
	return func(r buckettest.Request) buckettest.Fate {
		if r.Is(op, prefix) {
			return f
		}
		return buckettest.Fate{}
	}
}

// gate holds the first request of a kind until it is opened, whatever becomes of its context. So does a process that is paused.
type gate struct{ reached, opened chan struct{} }

func newGate(bucket *buckettest.Bucket, op buckettest.Op, prefix string) gate {
	g := gate{reached: make(chan struct{}), opened: make(chan struct{})}
	reach := sync.OnceFunc(func() { close(g.reached) })
	bucket.SetRule(func(r buckettest.Request) buckettest.Fate {
		if r.Is(op, prefix) {
			reach()
			<-g.opened
		}
		return buckettest.Fate{}
	})
	return g
}

func (g gate) open() { close(g.opened) }

// begin runs call in the background. The channel gets its result.
func begin(call func() error) <-chan error {
	result := make(chan error, 1)
	go func() { result <- call() }() // The test receives the result.
	return result
}

// load is publishers that enqueue jobs in "kept" until they are stopped, or get an error.
type load struct {
	stop    context.CancelFunc
	callers sync.WaitGroup

	mu        sync.Mutex // guards confirmed
	confirmed []string
}

func (h *host) startLoad(prefix string, callers int, pause time.Duration) *load {
	running, stop := context.WithCancel(h.t.Context())
	l, b := &load{stop: stop}, h.Broker
	for caller := range callers {
		l.callers.Go(func() {
			for i := 0; brokertest.Takes(running, pause+time.Duration(caller)*time.Millisecond) == nil; i++ {
				id := fmt.Sprint(prefix, caller, "-", i)
				if b.Publish(running, job("kept", id)) != nil {
					return
				}
				l.mu.Lock()
				l.confirmed = append(l.confirmed, id)
				l.mu.Unlock()
			}
		})
	}
	return l
}

// end stops the publishers, and returns the confirmed jobs.
func (l *load) end() []string {
	l.stop()
	l.callers.Wait()
	return l.confirmed
}

// logText is the log of a host.
type logText struct {
	mu   sync.Mutex
	text strings.Builder
}

func (l *logText) Write(p []byte) (int, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.text.Write(p)
}

func (l *logText) String() string {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.text.String()
}

// filesIn returns the contents of the files in a directory, which need not exist, without the lock.
func filesIn(t *testing.T, disk storage.FS, dir string) brokertest.Files {
	names, _ := disk.ReadDir(dir)
	files := brokertest.Files{}
	for _, name := range slices.DeleteFunc(names, func(name string) bool { return name == "LOCK" }) {
		f, err := disk.Open(dir + "/" + name)
		if err != nil {
			continue // It is a directory.
		}
		size, err := f.Size()
		require.NoError(t, err)
		files[name] = make([]byte, size)
		if size > 0 {
			_, err = f.ReadAt(files[name], 0)
		}
		require.NoError(t, errors.Join(err, f.Close()))
	}
	return files
}
