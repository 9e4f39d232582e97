package api_test

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"math/rand/v2"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/klauspost/compress/s2"
	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/internal/embedded/commandlog"
	"github.com/boursemq/bourse/internal/model"
	"github.com/boursemq/bourse/internal/payload"
	"github.com/boursemq/bourse/internal/test/inspect"
	"github.com/boursemq/bourse/internal/test/sample"
	"github.com/boursemq/bourse/internal/test/testenv"
	"github.com/boursemq/bourse/storage"
)

// Goal: a body survives every path through a broker unchanged, is stored compressed only where that pays, and counts with its uncompressed
// size. A compressed block that contradicts its message is an error that costs no memory. Method: a broker with compression and one without
// do the same work, and must look the same. Other tests forge messages with false sizes.

// openCompressing opens a broker on fs.
func openCompressing(t *testing.T, fs *storage.MemFS, how bourse.Compression) *bourse.Broker {
	t.Helper()
	e, err := bourse.NewLocalEngine("data", bourse.LocalOptions{FS: fs, SegmentBytes: 8 << 20})
	require.NoError(t, err)
	b, err := bourse.NewBroker(context.Background(), bourse.Options{Engine: e, Compression: how})
	require.NoError(t, err)
	return b
}

// keptCompressed reports for each message of a queue, in order of arrival, whether its body is stored compressed.
func keptCompressed(t *testing.T, b *bourse.Broker, queue string) (all []bool) {
	t.Helper()
	for m, err := range b.Browse(context.Background(), queue, bourse.BrowseOptions{}) {
		require.NoError(t, err)
		id, position := locationOf(m)
		s := nodeOf(b).Replicas.OfMessage(id, m.Seq)
		now, err := s.Browser.Locate(t.Context(), id, position)
		require.NoError(t, err)
		block, _, err := s.Log.Reader().ReadCompressed(now.Entry.Ref, now.Entry.Part, now.Entry.Size, new(model.Message))
		require.NoError(t, err)
		all = append(all, block != nil)
	}
	return all
}

// Every path into, through and out of a broker yields the published body, and counts the same size for it.
func TestCompressEveryWay(t *testing.T) { synctest.Test(t, testCompressEveryWay) }

func testCompressEveryWay(t *testing.T) {
	ctx := context.Background()
	var seen [2]string
	for i, how := range []bourse.Compression{bourse.CompressAuto, bourse.CompressOff} {
		fs := new(storage.MemFS)
		b := openCompressing(t, fs, how)
		require.NoError(t, b.Declare(ctx,
			bourse.Exchange{Name: "dead", Kind: bourse.Fanout}, bourse.Queue{Name: "dlq"},
			bourse.Binding{Exchange: "dead", Queue: "dlq"},
			bourse.Exchange{Name: "all", Kind: bourse.Fanout}, bourse.Binding{Exchange: "all", Queue: "q"},
			bourse.Binding{Exchange: "all", Queue: "other"},
			bourse.Binding{Exchange: "all", Queue: "memory"},
			bourse.Queue{Name: "q", DeadLetter: bourse.DeadLetter{Exchange: "dead"}}, bourse.Queue{Name: "other", MaxBytes: 100_000},
			bourse.Queue{Name: "memory", Transient: true},
			bourse.Queue{Name: "block", MaxBytes: 60_000, Overflow: bourse.Block}, bourse.Queue{Name: "parts"},
		))
		bodies := [][]byte{sample.Text(2500), sample.Noise(2500), sample.Text(40_000), sample.Text(100)}
		message := func(exchange, key string, k int) bourse.Message {
			id := fmt.Sprintf("%s%s%d", exchange, key, k)
			return bourse.Message{Exchange: exchange, RoutingKey: key, ID: id, Body: bodies[k%len(bodies)]}
		}
		for k := range bodies {
			require.NoError(t, b.Publish(ctx, message("all", "", k)))
		}
		require.NoError(t, b.PublishBatch(ctx, []bourse.Message{message("", "q", 4), message("", "q", 5)}))
		require.NoError(t, b.PublishAsync(ctx, message("", "q", 6)).Wait(ctx))
		require.NoError(t, b.PublishAtomic(ctx, []bourse.Message{message("", "parts", 0), message("", "parts", 1),
			message("", "parts", 2)}))
		require.Equal(t, []bool{i == 0, false, i == 0, false, i == 0, false, i == 0}, keptCompressed(t, b, "q"))
		require.Equal(t, []bool{i == 0, false, i == 0}, keptCompressed(t, b, "parts"))
		require.Equal(t, []bool{false, false, false, false}, keptCompressed(t, b, "memory"), "a transient queue")

		// A publisher that waits for room.
		require.NoError(t, b.Publish(ctx, message("", "block", 2)))
		waiting := b.PublishAsync(ctx, message("", "block", 6))
		d, err := b.Get(ctx, "block")
		require.NoError(t, err)
		require.Equal(t, bodies[2], d.Body)
		require.NoError(t, d.AckSync(ctx))
		require.NoError(t, waiting.Wait(ctx))
		require.Equal(t, []bool{i == 0}, keptCompressed(t, b, "block"))
		require.ErrorIs(t, b.Publish(ctx, bourse.Message{RoutingKey: "other", Body: sample.Text(60_000)}), bourse.ErrQueueFull,
			"it counts as published")
		require.ErrorIs(t, b.Publish(ctx, bourse.Message{RoutingKey: "other", Body: sample.Text(100_000)}), bourse.ErrInvalid)

		for k := range 3 { // to the dead
			d, err := b.Get(ctx, "q")
			require.NoError(t, err)
			require.Equal(t, bodies[k], d.Body)
			require.NoError(t, d.Reject("for the test"))
		}
		testenv.Until(t, func() bool { return len(browseWhole(t, b, "dlq")) == 3 })
		dlq := browseWhole(t, b, "dlq")
		require.Equal(t, []bool{i == 0, false, i == 0}, keptCompressed(t, b, "dlq"))
		require.NoError(t, b.Edit(ctx, dlq[1].Locator, func(m *bourse.Message) error { m.Body = sample.Text(3000); return nil }))
		require.Equal(t, []bool{i == 0, i == 0, i == 0}, keptCompressed(t, b, "dlq"))

		done, err := b.Replay(ctx, "dlq", bourse.ReplayOptions{})
		require.NoError(t, err)
		require.Equal(t, 3, done.Moved)
		require.Equal(t, []bool{i == 0, i == 0, i == 0}, keptCompressed(t, b, "q")[4:])

		// The same after a restart of a broker with the other setting.
		require.NoError(t, b.Close())
		b = openCompressing(t, fs, 1-how)
		for _, q := range inspect.Stats(t, b).Queues {
			seen[i] += fmt.Sprintln(q.Name, q.Ready, q.Bytes)
			for _, m := range browseWhole(t, b, q.Name) {
				seen[i] += fmt.Sprintf("%s %x %v\n", m.ID, m.Body, len(m.Deaths))
			}
		}
		require.NoError(t, b.Close())
	}
	require.Equal(t, seen[1], seen[0])
}

func browseWhole(t *testing.T, b *bourse.Broker, queue string) (all []*bourse.Browsed) {
	t.Helper()
	for m, err := range b.Browse(context.Background(), queue, bourse.BrowseOptions{}) {
		require.NoError(t, err)
		all = append(all, m)
	}
	return all
}

// A dead letter is not compressed again, and is intact even if the broker that moves it has compression off.
func TestCompressedMovesAsItIs(t *testing.T) { synctest.Test(t, testCompressedMovesAsItIs) }

func testCompressedMovesAsItIs(t *testing.T) {
	ctx := context.Background()
	fs := new(storage.MemFS)
	b := openCompressing(t, fs, bourse.CompressAuto)
	require.NoError(t, b.Declare(ctx, bourse.Queue{Name: "q", MaxRetries: bourse.NoRetry}))
	require.NoError(t, b.Publish(ctx, bourse.Message{RoutingKey: "q", Body: sample.Text(5000)}))
	require.NoError(t, b.Close())
	b = openCompressing(t, fs, bourse.CompressOff)
	d, err := b.Get(ctx, "q")
	require.NoError(t, err)
	require.NoError(t, d.Nack())
	testenv.Until(t, func() bool { return len(browseWhole(t, b, bourse.ParkingQueue)) == 1 })
	require.Equal(t, []bool{true}, keptCompressed(t, b, bourse.ParkingQueue))
	d, err = b.Get(ctx, bourse.ParkingQueue)
	require.NoError(t, err)
	require.Equal(t, sample.Text(5000), d.Body)
	require.Len(t, d.Deaths, 1)
	require.NoError(t, b.Close())
}

// A message with a corrupt compressed block is unreadable, and the others are unaffected.
func TestCompressedCorrupt(t *testing.T) {
	ctx := context.Background()
	b := openCompressing(t, new(storage.MemFS), bourse.CompressAuto)
	require.NoError(t, b.Declare(ctx, bourse.Queue{Name: "q"}))
	def, _ := nodeOf(b).Routes.Load().Queue("q")
	block := s2.Encode(nil, sample.Text(5000))
	first := nodeOf(b).Replicas.First
	_, err := first.Log.Call(ctx, commandlog.Durably, func(dst []byte, at model.Instant) []byte { // a log never holds this
		dst = model.AppendTargets(model.AppendHeader(dst, model.CmdEnqueue, at), []model.QueueID{def.ID})
		body := &model.Compressed{Block: block, Saved: 100 << 20}
		return model.AppendCompressed(dst, &model.Message{ID: "lies"}, body, model.MessageID{}, nil)
	})
	require.NoError(t, err)
	require.NoError(t, b.Publish(ctx, bourse.Message{RoutingKey: "q", ID: "good", Body: sample.Text(5000)}))
	_, err = b.Get(ctx, "q")
	require.ErrorIs(t, err, bourse.ErrStorage)
	d, err := b.Get(ctx, "q")
	require.NoError(t, err)
	require.Equal(t, "good", d.ID)
	require.NoError(t, b.Close())
}

// An unreadable transient message does not block those behind it, even with a prefetch of one.
func TestTransientUnreadable(t *testing.T) {
	ctx, cancel := testenv.Context(context.Background())
	defer cancel()
	b := openCompressing(t, new(storage.MemFS), bourse.CompressAuto)
	require.NoError(t, b.Declare(ctx, bourse.Queue{Name: "q"}))
	s, err := b.Subscribe(ctx, "q", bourse.SubscribeOptions{Prefetch: 1})
	require.NoError(t, err)
	require.NoError(t, b.Publish(ctx, bourse.Message{RoutingKey: "q", ID: "first", Transient: true}))
	overlay := nodeOf(b).Replicas.Overlay(consumerOf(s).Info().Queue.ID)
	_, err = overlay.Log.Call(ctx, commandlog.Lazily, func(dst []byte, at model.Instant) []byte {
		dst = model.AppendTargets(model.AppendHeader(dst, model.CmdEnqueue, at), []model.QueueID{consumerOf(s).Info().Queue.ID})
		lies := &model.Compressed{Block: s2.Encode(nil, sample.Text(5000)), Saved: 1 << 20}
		return model.AppendCompressed(dst, &model.Message{ID: "lies"}, lies, model.MessageID{}, nil)
	})
	require.NoError(t, err)
	require.NoError(t, b.Publish(ctx, bourse.Message{RoutingKey: "q", ID: "last", Transient: true}))
	for _, id := range []string{"first", "", "last"} {
		d, err := s.Next(ctx)
		if id == "" {
			require.ErrorIs(t, err, bourse.ErrStorage)
			continue
		}
		require.NoError(t, err)
		require.Equal(t, id, d.ID)
		require.NoError(t, d.Ack())
	}
	require.NoError(t, b.Close())
}

// Goal: measure what compression saves and how it changes throughput, which depends on the disk. The threshold and the default of
// compression come from these figures. Method: a broker with compression and one without take turns at the same work of publishing and
// acking, on the real disk and on disks with a simulated bandwidth limit.

func testJSON(n int) []byte {
	r := rand.New(rand.NewPCG(3, uint64(n)))
	words := []string{"Berlin", "Lyon", "Porto", "blue", "large", "express", "gift", "invoice"}
	var b []byte
	for len(b) < n {
		line, _ := json.Marshal(map[string]any{
			"id": r.Uint64(), "city": words[r.IntN(8)], "item": words[r.IntN(8)] + " " + words[r.IntN(8)],
			"price": float64(r.IntN(1e5)) / 100, "paid": r.IntN(2) == 0,
			"at": fmt.Sprintf("2026-%02d-%02dT%02d:%02d:%02dZ", 1+r.IntN(12), 1+r.IntN(28), r.IntN(24), r.IntN(60), r.IntN(60)),
		})
		b = append(append(b, line...), '\n')
	}
	return b[:n]
}

func BenchmarkCompression(b *testing.B) {
	for _, kind := range []struct {
		name string
		body func(int) []byte
	}{{"text", sample.Text}, {"json", testJSON}, {"random", sample.Noise}} {
		for _, size := range []int{payload.LeastCompressed, 4 << 10, 16 << 10, 256 << 10, 1 << 20} {
			for _, disk := range []int64{0, 500, 125} {
				name := fmt.Sprintf("%s/%d/", kind.name, size)
				if disk == 0 {
					name += "disk as it is"
				} else {
					name += fmt.Sprintf("disk of %d MB a second", disk)
				}
				b.Run(name, func(b *testing.B) { benchCompression(b, kind.body(size), disk*1e6) })
			}
		}
	}
}

// benchCompression reports the speed-up by compression, and the relative size of the log.
func benchCompression(b *testing.B, body []byte, rate int64) {
	const rounds = 11
	total := 48 << 20 // bytes of a round, about a tenth of a second
	if rate > 0 {
		total = int(rate / 10)
	}
	with, without := newCompressionSide(b, bourse.CompressAuto, rate), newCompressionSide(b, bourse.CompressOff, rate)
	with.work(b, body, total)
	without.work(b, body, total)
	var ratios []float64
	for b.Loop() {
		for range rounds {
			slow := without.work(b, body, total)
			ratios = append(ratios, slow.Seconds()/with.work(b, body, total).Seconds())
		}
	}
	slices.Sort(ratios)
	b.ReportMetric(ratios[len(ratios)/2], "times")
	b.ReportMetric(100*float64(with.written())/float64(without.written()), "%log")
	b.ReportMetric(0, "ns/op")
}

type compressionSide struct {
	broker *bourse.Broker
	sub    *bourse.Subscription
}

func newCompressionSide(b *testing.B, how bourse.Compression, rate int64) compressionSide {
	ctx := context.Background()
	files := storage.OS
	if rate > 0 {
		files = &slowDisk{FS: files, rate: rate}
	}
	e, err := bourse.NewLocalEngine(b.TempDir(), bourse.LocalOptions{FS: files, Preallocate: 256 << 20})
	require.NoError(b, err)
	broker, err := bourse.NewBroker(ctx, bourse.Options{Engine: e, Compression: how})
	require.NoError(b, err)
	b.Cleanup(func() { _ = broker.Close() })
	require.NoError(b, broker.Declare(ctx, bourse.Queue{Name: "q"}))
	s, err := broker.Subscribe(ctx, "q", bourse.SubscribeOptions{Prefetch: 1000})
	require.NoError(b, err)
	return compressionSide{broker, s}
}

func (s compressionSide) written() uint64 {
	return inspect.Stats(inspect.OrPanic, s.broker).Storage.Written
}

// work publishes total bytes from four goroutines, in batches of 256 KiB or one message, and consumes them.
func (s compressionSide) work(b *testing.B, body []byte, total int) time.Duration {
	ctx := context.Background()
	batch := make([]bourse.Message, max(1, (256<<10)/len(body)))
	for i := range batch {
		batch[i] = bourse.Message{RoutingKey: "q", Body: body}
	}
	batches := max(4, total/len(body)/len(batch))
	var left atomic.Int64
	left.Store(int64(batches))
	var publishers sync.WaitGroup
	begin := time.Now()
	for range 4 {
		publishers.Go(func() {
			for left.Add(-1) >= 0 {
				if err := s.broker.PublishBatch(ctx, batch); err != nil {
					b.Error(err)
				}
			}
		})
	}
	for n := batches * len(batch); n > 0; n-- {
		d, err := s.sub.Next(ctx)
		if err == nil {
			err = d.Ack()
		}
		require.NoError(b, err)
	}
	publishers.Wait()
	return time.Since(begin)
}

// slowDisk is a disk that writes at most rate bytes a second. Like a real disk it accepts writes at once, and an fsync waits for them.
type slowDisk struct {
	storage.FS
	rate int64

	mu    sync.Mutex
	ready time.Time // when all that was to be synced is written
}

func (d *slowDisk) Create(name string) (storage.File, error) { return d.slow(d.FS.Create(name)) }

func (d *slowDisk) Open(name string) (storage.File, error) { return d.slow(d.FS.Open(name)) }

func (d *slowDisk) slow(f storage.File, err error) (storage.File, error) {
	if err != nil {
		return nil, err
	}
	return &slowFile{File: f, on: d}, nil
}

type slowFile struct {
	storage.File
	on    *slowDisk
	dirty atomic.Int64
}

func (f *slowFile) WriteAt(p []byte, off int64) (int, error) {
	f.dirty.Add(int64(len(p)))
	return f.File.WriteAt(p, off)
}

func (f *slowFile) Sync() error {
	takes := time.Duration(float64(f.dirty.Swap(0)) / float64(f.on.rate) * float64(time.Second))
	f.on.mu.Lock()
	if now := time.Now(); f.on.ready.Before(now) {
		f.on.ready = now
	}
	f.on.ready = f.on.ready.Add(takes)
	ready := f.on.ready
	f.on.mu.Unlock()
	err := f.File.Sync()
	<-time.After(time.Until(ready))
	return err
}

// Goal: the receiver owns a body, and its changes are invisible to a redelivery, to the consumers of other queues and to Browse. Method:
// every receiver overwrites all that it gets.
func TestBodyIsTheReceivers(t *testing.T) {
	ctx := context.Background()
	b, err := bourse.NewBroker(ctx, bourse.Options{Dir: t.TempDir()})
	require.NoError(t, err)
	defer func() { require.NoError(t, b.Close()) }()
	require.NoError(t, b.Declare(ctx, bourse.Exchange{Name: "all", Kind: bourse.Fanout}, bourse.Queue{Name: "one"},
		bourse.Queue{Name: "other"},
		bourse.Binding{Exchange: "all", Queue: "one"}, bourse.Binding{Exchange: "all", Queue: "other"}))
	const n = 300
	body := func(i int) []byte { return bytes.Repeat([]byte(fmt.Sprint(i, ".")), 1+i) }
	for i := range n {
		m := bourse.Message{RoutingKey: "one", Body: body(i)}
		if i%3 == 0 {
			m.Exchange = "all"
		}
		require.NoError(t, b.PublishAsync(ctx, m).Wait(ctx))
	}
	write := func(m *bourse.Message, i int) {
		require.True(t, bytes.Equal(body(i), m.Body), "message %d", i)
		require.Equal(t, "one", m.RoutingKey)
		key, id := m.RoutingKey, m.ID
		for at := range m.Body {
			m.Body[at] = 'x'
		}
		_ = append(m.Body, "and more"...)
		require.Equal(t, "one", key)
		require.Len(t, id, 2*model.GeneratedIDBytes)
	}
	look := func(queue string, step int) {
		i := 0
		for m, err := range b.Browse(ctx, queue, bourse.BrowseOptions{}) {
			require.NoError(t, err)
			write(&m.Message, i)
			i += step
		}
		require.Equal(t, n, i)
	}
	one, err := b.Subscribe(ctx, "one", bourse.SubscribeOptions{Prefetch: n})
	require.NoError(t, err)
	for try := range 3 {
		ds := make([]*bourse.Delivery, n)
		for i := range ds {
			ds[i], err = one.Next(ctx)
			require.NoError(t, err)
			require.Equal(t, try+1, ds[i].Deliveries)
		}
		for i, d := range ds {
			write(&d.Message, i)
		}
		look("one", 1)
		look("other", 3)
		for _, d := range ds { // each comes again at once
			require.NoError(t, d.Nack())
		}
	}
	other, err := b.Subscribe(ctx, "other", bourse.SubscribeOptions{})
	require.NoError(t, err)
	for i := 0; i < n; i += 3 {
		d, err := other.Next(ctx)
		require.NoError(t, err)
		write(&d.Message, i)
	}
}
