package bourse

// Goal: the budget counts what there is, and the in-flight limit keeps to it whoever comes and goes at once. Method: publishers and a
// consumer at the in-flight limit alone, with a look at the sums at every step; a memory log whose figures are compared with what it has.

import (
	"bytes"
	"context"
	"errors"
	"io"
	"math/rand"
	"runtime"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse/internal/machine"
	"github.com/boursemq/bourse/internal/patience"
	"github.com/boursemq/bourse/storage"
)

func TestBudgetShares(t *testing.T) {
	for _, limit := range []int64{leastMemory, 100_000_000, defaultMemory, 1 << 50} {
		var b memoryLimit
		b.open(limit)
		require.Positive(t, b.low)
		require.Less(t, b.low, b.high)
		require.LessOrEqual(t, b.high+int64(cacheOf(limit))+limit/aheadShare+limit/slackShare, limit)
		require.Positive(t, cacheOf(limit))
	}
	var b memoryLimit
	b.open(defaultMemory)
	require.Greater(t, b.high, int64(9_000_000*(machine.EntryBytes+machine.RecordBytes)),
		"the default is for nine million messages")
	require.Greater(t, b.high, 7_000_000*(machine.ReturnedBytes+machine.RecordBytes), "and for seven million that have come back")
}

// A broker full of ids, which no consumer frees, lets one message in at a time.
func TestBudgetOfIDs(t *testing.T) {
	g := &inFlight{maxCount: 100, maxBytes: 1 << 30}
	g.memory.open(leastMemory)
	g.weighs(machine.Weight{IDs: leastMemory})
	require.NoError(t, g.acquire(context.Background(), 1, false))
	require.False(t, g.enter(1, false))
	g.weighs(machine.Weight{Messages: 50})
	g.release(1)
	require.False(t, g.enter(1, false))
	require.True(t, g.enter(1, true), "it frees")
	g.release(1)
	ended, cancel := context.WithCancel(context.Background())
	cancel()
	require.ErrorIs(t, g.acquire(ended, 1, false), ErrMemoryFull)
	g.weighs(machine.Weight{Messages: -50})
	require.True(t, g.enter(1, false))
	g.release(1)
	g.weighs(machine.Weight{IDs: -leastMemory})
	require.True(t, g.enter(1, false))
	require.True(t, g.enter(1, false))
}

// What frees memory waits for its turn among those that do, and for nobody else.
func TestGateFreesFirst(t *testing.T) {
	g := &inFlight{maxCount: 1, maxBytes: 1 << 30}
	g.memory.open(leastMemory)
	ctx := context.Background()
	require.NoError(t, g.acquire(ctx, 1, false))
	var order []string
	var mu sync.Mutex
	var all sync.WaitGroup
	for i, name := range []string{"a", "b", "frees 1", "frees 2"} {
		all.Go(func() {
			if err := g.acquire(ctx, 1, i > 1); err != nil {
				t.Error(err)
			}
			mu.Lock()
			order = append(order, name)
			mu.Unlock()
			g.release(1)
		})
		for g.waiting() <= i {
			runtime.Gosched()
		}
	}
	g.release(1)
	all.Wait()
	require.Equal(t, []string{"frees 1", "frees 2", "a", "b"}, order)
}

// Publishers come, wait, give up and get in, while consumers free what they brought: what is stored and on its way is never more than
// high, and nobody is left at the end.
func TestGateWithinBudget(t *testing.T) {
	const publishers, each = 8, 1500
	g := &inFlight{maxCount: 6, maxBytes: 1 << 30}
	g.memory.open(leastMemory)
	var all, consumers sync.WaitGroup
	var gaveUp, inside atomic.Int64
	stored := make(chan int64, publishers*each)
	for p := range publishers {
		all.Go(func() {
			rng := rand.New(rand.NewSource(int64(p)))
			for range each {
				ctx, cancel := context.WithCancel(context.Background())
				if rng.Intn(8) == 0 {
					cancel()
				}
				n := int64(rng.Intn(leastMemory / 8))
				err := g.acquire(ctx, n, false)
				cancel()
				if err != nil {
					if !errors.Is(err, context.Canceled) {
						t.Error(err)
					}
					gaveUp.Add(1)
					continue
				}
				if now := inside.Add(1); now > g.maxCount {
					t.Errorf("%d on their way, more than %d", now, g.maxCount)
				}
				// In this order, as a shard does: what is stored is counted, then no more as being on its way.
				if total := g.memory.messages.Load() + n; total > g.memory.high {
					t.Errorf("%d in memory with one of %d on its way, more than %d", total, n, g.memory.high)
				}
				g.weighs(machine.Weight{Messages: n})
				inside.Add(-1)
				g.release(n)
				stored <- n
			}
		})
	}
	for range 2 {
		consumers.Go(func() {
			for n := range stored {
				g.weighs(machine.Weight{Messages: -n})
			}
		})
	}
	all.Wait()
	close(stored)
	consumers.Wait()
	require.Zero(t, g.memory.messages.Load())
	require.Zero(t, g.loaded().count())
	require.Zero(t, g.loaded().bytes())
	require.Zero(t, g.waiting())
	require.True(t, g.enter(1, false))
	require.Positive(t, gaveUp.Load())
}

// keepsSome is a machine that keeps each command that brings a message until it is told to free it.
type keepsSome struct {
	Machine
	kept []Ref
	rng  *rand.Rand
}

func (k *keepsSome) Apply(bodies Bodies, entries []Entry) {
	for i := range entries {
		if k.rng.Intn(4) > 0 {
			bodies.Keep(entries[i].Ref, 1)
			k.kept = append(k.kept, entries[i].Ref)
		}
		for len(k.kept) > 0 && k.rng.Intn(2) == 0 {
			j := k.rng.Intn(len(k.kept))
			bodies.Free(k.kept[j])
			k.kept[j] = k.kept[len(k.kept)-1]
			k.kept = k.kept[:len(k.kept)-1]
		}
		if len(k.kept) > 500 || k.rng.Intn(5000) == 0 {
			for _, ref := range k.kept {
				bodies.Free(ref)
			}
			k.kept = nil
		}
	}
}

// sized is a proposal of that many bytes.
type sized int

func (n sized) AppendTo(dst []byte) []byte {
	return append(append(dst, byte(machine.CmdEnqueue)), make([]byte, n)...)
}

func (sized) Durable() bool { return false }

func (sized) Done(Answer, error) {}

func TestMemoryLogHolds(t *testing.T) {
	rng := rand.New(rand.NewSource(1))
	k := &keepsSome{rng: rng}
	l := newMemoryLog(k)
	l.inFlight = &inFlight{}
	empty := 0
	for range 20_000 {
		size := sized(rng.Intn(3000))
		if rng.Intn(20) == 0 {
			size = sized(rng.Intn(100_000))
		}
		require.NoError(t, l.Propose(size))
		slabs, bytes, n := map[*memorySlab]bool{}, int64(0), int64(0)
		for i := range l.kept {
			c := &l.kept[i]
			if c.cmd == nil {
				continue
			}
			n++
			if c.slab == nil {
				bytes += int64(len(c.cmd))
			} else if !slabs[c.slab] {
				slabs[c.slab] = true
				if c.slab == l.open {
					bytes += int64(len(c.slab.all) - len(c.slab.rest))
				} else {
					bytes += memorySlabBytes
				}
			}
		}
		if held := l.inFlight.memory.bodies.Load(); held != bytes+keptBytes*n || n == 0 && held != 0 {
			t.Fatalf("%d held, %d in %d commands", held, bytes, n)
		}
		if n == 0 {
			empty++
		}
	}
	require.Positive(t, empty)
	require.NoError(t, l.Close())
	require.Zero(t, l.inFlight.memory.bodies.Load())
}

// keepsLast is a machine that keeps as many commands as most says, and frees the older ones.
type keepsLast struct {
	Machine
	kept []Ref
	most int
}

func (k *keepsLast) Apply(bodies Bodies, entries []Entry) {
	for i := range entries {
		bodies.Keep(entries[i].Ref, 1)
		k.kept = append(k.kept, entries[i].Ref)
	}
	for len(k.kept) > k.most {
		bodies.Free(k.kept[0])
		k.kept = k.kept[1:]
	}
}

// After a long queue in memory was emptied, nothing is left of it, and who has an old reference finds no new message.
func TestMemoryLogGivesPlacesBack(t *testing.T) {
	k := &keepsLast{most: 2 * mostPlaces}
	l := newMemoryLog(k)
	propose := func(most, size int) Ref {
		k.most = most
		require.NoError(t, l.Propose(sized(size)))
		return k.kept[len(k.kept)-1]
	}
	reads := func(ref Ref, size int) {
		cmd, err := l.Read(ref, 0, nil)
		require.NoError(t, err)
		require.Len(t, cmd, 1+size)
	}
	old := propose(2*mostPlaces, 10)
	for range mostPlaces {
		propose(2*mostPlaces, 10)
	}
	reads(propose(1, 15), 15)
	require.NotEmpty(t, l.kept, "one is still there")
	k.most = 0
	require.NoError(t, l.Propose(sized(10)))
	require.Zero(t, cap(l.kept))
	require.Zero(t, cap(l.free))
	ref := propose(1, 20)
	require.Equal(t, uint32(old), uint32(ref), "the place is another")
	reads(ref, 20)
	_, err := l.Read(old, 0, nil)
	require.ErrorIs(t, err, ErrStorage)
}

// What the budget counts is what the queues weigh, also once loans came back at a start, and when queues are gone.
func TestBudgetFollowsQueues(t *testing.T) {
	ctx := context.Background()
	fs := &storage.MemFS{}
	open := func() *Broker {
		e, err := NewLocalEngine("data", LocalOptions{FS: fs})
		require.NoError(t, err)
		b, err := NewBroker(ctx, Options{Engine: e})
		require.NoError(t, err)
		return b
	}
	weighs := func(b *Broker, least int64) {
		t.Helper()
		s := b.placement.all()[0]       // there is one
		patience.Until(t, func() bool { // the session that gives loans back is opened beside
			s.mu.Lock()
			defer s.mu.Unlock()
			sum := int64(0)
			for _, q := range s.m.Queues {
				sum += q.Weight().Messages
			}
			return sum >= least && sum == b.inFlight.memory.messages.Load() && sum == s.weight.Messages
		})
	}
	b := open()
	for _, name := range []string{"a", "b"} {
		require.NoError(t, b.Declare(ctx, Queue{Name: name}))
		for range 3 {
			require.NoError(t, b.PublishBatch(ctx, make100(name)))
		}
	}
	weighs(b, 600*machine.EntryBytes)
	s, err := b.Subscribe(ctx, "a", SubscribeOptions{Prefetch: 200})
	require.NoError(t, err)
	_, err = s.Next(ctx)
	require.NoError(t, err)
	weighs(b, 400*machine.EntryBytes+200*machine.LoanBytes)
	image := fs.Crash(storage.CrashModes[0], func(int) int { return 0 })
	require.NoError(t, b.Close())
	fs = image
	b = open()
	patience.Until(t, func() bool { return mustStats(t, b, "a").Ready == 300 })
	weighs(b, 600*machine.EntryBytes)
	require.NoError(t, b.Delete(ctx, Queue{Name: "b"}))
	weighs(b, 300*machine.EntryBytes)
	require.NoError(t, b.Delete(ctx, Queue{Name: "a"}))
	weighs(b, 0)
	require.Zero(t, b.Stats().Memory.Waiting)
	require.NoError(t, b.Close())
}

// Goal: what it costs to take a deep backlog, which is no longer in memory, with acks. Method: so many messages of 1 KiB are published
// to a broker on disk, and then drained in two ways, without a publisher beside them. Compare with bench/floor.go on the same disk.

func BenchmarkDrain(b *testing.B) {
	for _, how := range []struct {
		name  string
		drain func(ctx context.Context, b *testing.B, s *Subscription, n int)
	}{
		{"NextBatch", func(ctx context.Context, b *testing.B, s *Subscription, n int) {
			for n > 0 {
				batch, err := s.NextBatch(ctx, 256)
				require.NoError(b, err)
				n -= len(batch)
				require.NoError(b, s.AckUpTo(batch[len(batch)-1].Tag))
			}
		}},
		{"Next", func(ctx context.Context, b *testing.B, s *Subscription, n int) {
			for range n {
				d, err := s.Next(ctx)
				require.NoError(b, err)
				require.NoError(b, d.Ack())
			}
		}},
	} {
		b.Run(how.name, func(b *testing.B) {
			ctx := context.Background()
			broker, err := NewBroker(ctx, Options{Dir: b.TempDir()})
			require.NoError(b, err)
			require.NoError(b, broker.Declare(ctx, Queue{Name: "deep"}))
			batch := make([]Message, 1000)
			for i := range batch {
				batch[i] = Message{RoutingKey: "deep", Body: make([]byte, 1024)}
			}
			for left := b.N; left > 0; left -= len(batch) {
				require.NoError(b, broker.PublishBatch(ctx, batch[:min(left, len(batch))]))
			}
			s, err := broker.Subscribe(ctx, "deep", SubscribeOptions{Prefetch: 1024})
			require.NoError(b, err)
			runtime.GC()
			b.SetBytes(1024)
			b.ReportAllocs()
			b.ResetTimer()
			how.drain(ctx, b, s, b.N)
			b.StopTimer()
			b.ReportMetric(float64(b.N)/b.Elapsed().Seconds(), "messages/s")
			require.NoError(b, broker.Close())
		})
	}
}

// Goal: a checkpoint of several shards comes back as it was, and nothing that a directory may hold in its place makes the decoder
// panic. Method: a round trip with states in many pieces, a writer that fails, and a fuzz target.

// inPieces writes a state a few bytes at a time.
type inPieces []byte

func (s inPieces) WriteTo(w io.Writer) (n int64, err error) {
	for piece := range bytesChunks(s, 3) {
		k, err := w.Write(piece)
		n += int64(k)
		if err != nil {
			return n, err
		}
	}
	return n, nil
}

func bytesChunks(b []byte, n int) func(func([]byte) bool) {
	return func(yield func([]byte) bool) {
		for len(b) > 0 {
			k := min(n, len(b))
			if !yield(b[:k]) {
				return
			}
			b = b[k:]
		}
	}
}

type failingWriter struct{ left int }

func (w *failingWriter) Write(b []byte) (int, error) {
	if len(b) > w.left {
		return 0, errors.New("no more")
	}
	w.left -= len(b)
	return len(b), nil
}

// decodeCheckpoint returns the snapshots in a checkpoint by shard.
func decodeCheckpoint(b []byte) (map[uint64][]byte, error) {
	shards := make(map[uint64][]byte)
	err := scanCheckpoint(bytes.NewReader(b), func(shard uint64, state io.Reader) error {
		all, err := io.ReadAll(state)
		shards[shard] = all
		return err
	})
	return shards, err
}

func TestCheckpointRoundTrip(t *testing.T) {
	c := &checkpoint{shards: []savedShard{{1, inPieces("the state of shard one")}, {7, inPieces("seven")}, {9, inPieces(nil)}}}
	var out bytes.Buffer
	n, err := c.WriteTo(&out)
	require.NoError(t, err)
	require.EqualValues(t, out.Len(), n)
	require.EqualValues(t, out.Len(), c.bytes)
	got, err := decodeCheckpoint(out.Bytes())
	require.NoError(t, err)
	require.Equal(t, map[uint64][]byte{1: []byte("the state of shard one"), 7: []byte("seven"), 9: {}}, got)
	for i := range out.Len() {
		_, err := decodeCheckpoint(out.Bytes()[:i])
		require.Error(t, err, "cut at %d", i)
		_, err = c.WriteTo(&failingWriter{left: i})
		require.Error(t, err, "a disk with room for %d", i)
	}
	// What is not read is passed over, and what is behind it is still looked at.
	for _, more := range []string{"", "x"} {
		ids := []uint64{}
		err = scanCheckpoint(strings.NewReader(out.String()+more), func(id uint64, state io.Reader) error {
			ids = append(ids, id)
			_, err := state.Read(make([]byte, 2))
			if id == 9 {
				require.ErrorIs(t, err, io.EOF)
				err = nil
			}
			return err
		})
		require.Equal(t, []uint64{1, 7, 9}, ids)
		require.Equal(t, more == "", err == nil)
	}
	failed := errors.New("failed")
	require.ErrorIs(t, scanCheckpoint(&out, func(uint64, io.Reader) error { return failed }), failed)
	_, err = decodeCheckpoint([]byte{checkpointVersion, 2, 1, 0, 1, 0})
	require.ErrorIs(t, err, ErrStorage, "a shard twice")
	_, err = decodeCheckpoint([]byte{checkpointVersion + 1})
	require.ErrorIs(t, err, ErrForeignDir)
}

func FuzzLocalCheckpoint(f *testing.F) {
	var out bytes.Buffer
	_, _ = (&checkpoint{shards: []savedShard{{1, inPieces("state")}, {2, inPieces("x")}}}).WriteTo(&out)
	f.Add(out.Bytes())
	f.Fuzz(func(t *testing.T, b []byte) {
		shards, err := decodeCheckpoint(b)
		if err != nil {
			return
		}
		total := 0
		for _, state := range shards {
			total += len(state)
		}
		if total > len(b) {
			t.Fatalf("%d bytes of states out of %d", total, len(b))
		}
	})
}

// Goal: a memory log writes to no memory that somebody reads, and a Ref stands for one command for ever. Method: a reader that is
// stopped in the middle of a Read, while what it reads is freed and much else is written.

// keeper is a Machine that keeps each command with a message, and frees the one that it kept before.
type keeper struct {
	Machine
	last Ref
}

func (k *keeper) Apply(bodies Bodies, entries []Entry) {
	for i := range entries {
		bodies.Keep(entries[i].Ref, 1)
		if k.last != 0 {
			bodies.Free(k.last)
		}
		k.last = entries[i].Ref
	}
}

// rawProposal is a command as it is.
type rawProposal []byte

func (p rawProposal) AppendTo(dst []byte) []byte { return append(dst, p...) }

func (p rawProposal) Durable() bool { return false }

func (p rawProposal) Done(Answer, error) {}

func TestMemoryLogWaitsForReaders(t *testing.T) {
	k := new(keeper)
	l := newMemoryLog(k)
	cmd := func(b byte) rawProposal {
		return append(rawProposal{byte(machine.CmdEnqueue)}, bytes.Repeat([]byte{b}, 1000)...)
	}
	require.NoError(t, l.Propose(cmd('a')))
	first := k.last
	l.readers.Add(1)
	found := l.find(first)
	require.Equal(t, []byte(cmd('a')), found)
	for range 500 {
		require.NoError(t, l.Propose(cmd('b')))
		require.NotEqual(t, first, k.last)
	}
	require.Equal(t, []byte(cmd('a')), found, "it was written to while it was read")
	require.NotEmpty(t, l.left)
	_, err := l.Read(first, 0, nil)
	require.ErrorIs(t, err, ErrStorage)
	l.readers.Add(-1)
	require.NoError(t, l.Propose(cmd('c')))
	require.Empty(t, l.left)
	got, err := l.Read(k.last, 0, nil)
	require.NoError(t, err)
	require.Equal(t, []byte(cmd('c')), got)
}

// Callers of Publish whose context is watched for them get their own outcomes, and give up with the context, whatever the watch does.
func TestPublishersShareAContext(t *testing.T) {
	for name, meanwhile := range map[string]func(*contextWatch){
		"it goes on":   func(*contextWatch) {},
		"it is closed": (*contextWatch).close,
		"another context has its turn": func(c *contextWatch) {
			for other := make(chan struct{}); c.done != other; {
				c.add(&waiting{outcome: make(chan error, 2)}, other)
			}
		},
	} {
		synctest.Test(t, func(t *testing.T) {
			b, err := NewBroker(context.Background(), Options{})
			require.NoError(t, err)
			defer func() { require.NoError(t, b.Close()) }()
			b.convoys.log = nil // as in a cluster
			const publishers, room = 4 * watchFrom, 5000
			require.NoError(t, b.Declare(context.Background(), Queue{Name: "q", MaxMessages: room, Overflow: Block}))
			for range watchFrom { // so that it is crowded however the goroutines run
				require.True(t, b.inFlight.enter(0, false))
				defer b.inFlight.release(0)
			}
			ctx, cancel := context.WithCancel(context.Background())
			defer cancel()
			var confirmed atomic.Int64
			ends := make(chan error, publishers)
			for range publishers {
				go func() { // ends with ctx
					for ; ; confirmed.Add(1) {
						if err := b.Publish(ctx, Message{RoutingKey: "q"}); err != nil {
							ends <- err
							return
						}
					}
				}()
			}
			synctest.Wait()
			require.NotEmpty(t, b.watch.all, name)
			meanwhile(&b.watch)
			synctest.Wait()
			require.Empty(t, ends, name)
			cancel()
			for range publishers {
				require.ErrorIs(t, <-ends, context.Canceled, name)
			}
			require.EqualValues(t, room, confirmed.Load(), name)
		})
	}
}

// The commit goroutine gives publishers every turn while these are short, and spends little time on long ones.
func TestPublishersTurn(t *testing.T) {
	for takes, want := range map[time.Duration]float64{time.Millisecond: 0.5, 10 * time.Millisecond: 0.05} {
		clock := NewTestClock(time.Date(2030, 1, 1, 0, 0, 0, 0, time.UTC))
		turn := publishersTurn{clock: newTimekeeper(clock)}
		var away time.Duration
		for clock.Elapsed() < 20*time.Second {
			turn.give(func() { clock.Advance(takes); away += takes })
			clock.Advance(time.Millisecond)
		}
		require.InDelta(t, want, away.Seconds()/20, 0.005)
	}
}
