package bench

// Goal: measure what Options.Offsite costs. Method: the job API with default options, on a bucket in files whose requests can take time.
// All bodies differ and are random, so that compression flatters nothing.

import (
	"context"
	"encoding/hex"
	"errors"
	"flag"
	"io/fs"
	"iter"
	"math/rand/v2"
	"net/url"
	"os"
	"path/filepath"
	"runtime/debug"
	"runtime/metrics"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/internal/test/inspect"
	"github.com/boursemq/bourse/internal/test/testenv"
)

var (
	offsiteBounds  = flag.Bool("offsite.bounds", false, "fail if a benchmark of Options.Offsite misses its threshold")
	offsiteJobs    = flag.Int("offsite.jobs", 200_000, "jobs in a round of BenchmarkOffsiteThroughput")
	offsiteBacklog = flag.Int("offsite.backlog", 2_000_000, "messages of 1 KB in BenchmarkOffsiteBacklog")
)

// fileBucket has a file for each object. It does not fsync them, since a real bucket does not share the broker's disk.
type fileBucket struct {
	dir     string
	latency time.Duration // of each request
}

func (f fileBucket) path(name string) string { return filepath.Join(f.dir, url.QueryEscape(name)) }

func (f fileBucket) Create(_ context.Context, name string, data []byte) error {
	time.Sleep(f.latency)
	part, err := os.CreateTemp(f.dir, ".part")
	if err != nil {
		return err
	}
	defer os.Remove(part.Name())
	_, err = part.Write(data)
	if err := errors.Join(err, part.Close()); err != nil {
		return err
	}
	return os.Link(part.Name(), f.path(name))
}

func (f fileBucket) Read(_ context.Context, name string) ([]byte, error) {
	time.Sleep(f.latency)
	return os.ReadFile(f.path(name))
}

func (f fileBucket) Delete(_ context.Context, name string) error {
	time.Sleep(f.latency)
	if err := os.Remove(f.path(name)); !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	return nil
}

func (f fileBucket) List(_ context.Context, prefix string) iter.Seq2[string, error] {
	return func(yield func(string, error) bool) {
		time.Sleep(f.latency)
		files, err := os.ReadDir(f.dir)
		if err != nil {
			yield("", err)
			return
		}
		var names []string
		for _, file := range files {
			name, _ := url.QueryUnescape(file.Name()) // path has escaped it
			if strings.HasPrefix(name, prefix) && !strings.HasPrefix(name, ".part") {
				names = append(names, name)
			}
		}
		slices.Sort(names)
		for _, name := range names {
			if !yield(name, nil) {
				return
			}
		}
	}
}

type signUp struct{ Token string }

var signUps = bourse.Kind[signUp]{Name: "sign-up", Queue: "mail"}

// runJobs passes jobs with 200 bytes of arguments through a new broker, and returns their rate and the times of their confirms. The rate
// includes Close, so that it pays for all uploads.
func runJobs(b *testing.B, offsite bourse.Offsite, callers, each int) (rate float64, confirms []time.Duration) {
	ctx := b.Context()
	dir := tempDir(b)
	defer os.RemoveAll(dir)
	broker, err := bourse.NewBroker(ctx, bourse.Options{Dir: dir, Offsite: offsite})
	check(b, err)
	check(b, broker.Declare(ctx, bourse.JobQueue(signUps.Queue)))
	confirms = make([]time.Duration, callers*each)
	working, stop := context.WithCancel(ctx)
	defer stop()
	begin := time.Now()
	var all sync.WaitGroup
	for caller := range callers {
		all.Go(func() {
			if err := enqueueSignUps(ctx, broker, uint64(caller), confirms[caller*each:][:each]); err != nil {
				b.Error(err)
				stop()
			}
		})
	}
	var done atomic.Int64
	handler := signUps.Handle(func(context.Context, signUp, *bourse.Delivery) error {
		if done.Add(1) == int64(len(confirms)) {
			stop()
		}
		return nil
	})
	check(b, broker.Work(working, signUps.Queue, bourse.Mux(handler), bourse.WorkOptions{Concurrency: 64}))
	all.Wait()
	check(b, broker.Close())
	return float64(len(confirms)) / time.Since(begin).Seconds(), confirms
}

// enqueueSignUps enqueues a job for each element of took, and sets that to the time of its confirm.
func enqueueSignUps(ctx context.Context, broker *bourse.Broker, seed uint64, took []time.Duration) error {
	random := rand.NewChaCha8([32]byte{byte(seed), byte(seed >> 8)})
	var token [94]byte
	for i := range took {
		_, _ = random.Read(token[:]) // it cannot fail
		begin := time.Now()
		if _, err := signUps.Enqueue(ctx, broker, signUp{hex.EncodeToString(token[:])}); err != nil {
			return err
		}
		took[i] = time.Since(begin)
	}
	return nil
}

// BenchmarkOffsiteThroughput compares the job API with and without a bucket, in alternating order. Confirms do not wait.
func BenchmarkOffsiteThroughput(b *testing.B) {
	const callers = 64
	var plain, shares []float64
	for i := 0; b.Loop(); i++ {
		bucket := fileBucket{dir: tempDir(b)}
		sides := [2]bourse.Offsite{{}, {Bucket: bucket}}
		var rates [2]float64
		for _, side := range []int{i % 2, 1 - i%2} {
			rates[side], _ = runJobs(b, sides[side], callers, *offsiteJobs/callers)
		}
		check(b, os.RemoveAll(bucket.dir))
		plain = append(plain, rates[0])
		shares = append(shares, rates[1]/rates[0])
	}
	b.ReportMetric(quantile(plain, 0.5), "jobs/s-without")
	reportWithin(b, *offsiteBounds, "of-rate", shares, 0.85, 0)
}

// BenchmarkOffsiteWait measures Offsite.Wait on a bucket whose requests take 50 ms.
func BenchmarkOffsiteWait(b *testing.B) {
	const request = 50 * time.Millisecond
	run := func(callers, each int) (rate, requests float64) {
		offsite := bourse.Offsite{Bucket: fileBucket{dir: tempDir(b), latency: request}, Wait: true}
		rate, confirms := runJobs(b, offsite, callers, each)
		return rate, float64(quantile(confirms, 0.5)) / float64(request)
	}
	var alone, together, rates []float64
	for b.Loop() {
		_, requests := run(1, 20)
		alone = append(alone, requests)
		rate, requests := run(1024, 50)
		together = append(together, requests)
		rates = append(rates, rate)
	}
	reportWithin(b, *offsiteBounds, "requests/confirm-1", alone, 0, 3)
	reportWithin(b, *offsiteBounds, "requests/confirm-1024", together, 0, 3)
	reportWithin(b, *offsiteBounds, "jobs/s-1024", rates, 5000, 0)
}

// BenchmarkOffsiteBacklog measures the peak memory of the process while a backlog is uploaded and restored. Half of the backlog is in the
// directory before its first start with a bucket, and so travels in a base. The other half follows while that base is written.
func BenchmarkOffsiteBacklog(b *testing.B) {
	const limitMiB = 512
	ctx := b.Context()
	open := func(dir string, bucket bourse.Bucket) *bourse.Broker {
		broker, err := bourse.NewBroker(ctx, bourse.Options{Dir: dir, MemoryLimit: limitMiB << 20, Offsite: bourse.Offsite{Bucket: bucket}})
		check(b, err)
		check(b, broker.Declare(ctx, bourse.Queue{Name: "q"}))
		return broker
	}
	half := *offsiteBacklog / 2
	for b.Loop() {
		dir := tempDir(b)
		bucket := fileBucket{dir: tempDir(b)}
		measure := func(phase string, f func()) {
			begin := time.Now()
			reportWithin(b, *offsiteBounds, "MiB-"+phase, []float64{peakMiB(f)}, 0, limitMiB)
			b.ReportMetric(time.Since(begin).Seconds(), "s-"+phase)
		}
		measure("without", func() {
			broker := open(dir, nil)
			publishNoise(b, broker, 0, half)
			check(b, broker.Close())
		})
		measure("upload", func() {
			broker := open(dir, bucket)
			publishNoise(b, broker, 1, half)
			testenv.Until(b, func() bool { return inspect.Stats(b, broker).Offsite.Lag == 0 }, "the upload")
			check(b, broker.Close())
		})
		check(b, os.RemoveAll(dir))
		measure("restore", func() {
			broker := open(dir, bucket)
			if q, _ := inspect.QueueStats(b, broker, "q"); q.Ready != 2*half {
				b.Errorf("%d of %d messages were restored", q.Ready, 2*half)
			}
			check(b, broker.Close())
		})
		check(b, errors.Join(os.RemoveAll(dir), os.RemoveAll(bucket.dir)))
	}
}

// publishNoise publishes n messages of 1 KB to the queue "q".
func publishNoise(b *testing.B, broker *bourse.Broker, seed byte, n int) {
	random := rand.NewChaCha8([32]byte{seed})
	for n > 0 {
		batch := make([]bourse.Message, min(n, 1000))
		for i := range batch {
			batch[i] = bourse.Message{RoutingKey: "q", Body: make([]byte, 1024)}
			_, _ = random.Read(batch[i].Body) // it cannot fail
		}
		check(b, broker.PublishBatch(b.Context(), batch))
		n -= len(batch)
	}
}

// peakMiB calls f, and returns the most memory that the runtime had from the system meanwhile, garbage included.
func peakMiB(f func()) float64 {
	debug.FreeOSMemory()
	samples := []metrics.Sample{{Name: "/memory/classes/total:bytes"}, {Name: "/memory/classes/heap/released:bytes"}}
	var peak uint64
	var ended atomic.Bool
	var sampler sync.WaitGroup
	sampler.Go(func() { // ends with f
		for ; !ended.Load(); time.Sleep(5 * time.Millisecond) {
			metrics.Read(samples)
			peak = max(peak, samples[0].Value.Uint64()-samples[1].Value.Uint64())
		}
	})
	defer ended.Store(true) // f may end its goroutine
	f()
	ended.Store(true)
	sampler.Wait()
	return float64(peak) / (1 << 20)
}
