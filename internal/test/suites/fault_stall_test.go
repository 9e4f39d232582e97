package suites_test

// Goal: a call of the file system that hangs loses no confirmed message, no caller gets a wrong outcome, and a waiting caller can give up
// through its context. When the call returns the broker continues, and Close is clean. Method: a broker runs repeatedly on an in-memory
// file system, each time with a different call hanging. Once all progress has stopped, a crash image is compared with what was answered.
// Then the publisher gives up, the call is released, and the directory is compared once more.

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"runtime"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/internal/test/brokertest"
	"github.com/boursemq/bourse/internal/test/inspect"
	"github.com/boursemq/bourse/internal/test/testenv"
	"github.com/boursemq/bourse/storage"
)

func TestFaultEveryCallStalls(t *testing.T) {
	noLeaks(t)
	points, ops := 0, map[string]int{}
	step := testenv.Size(7, 1) // one call in this many hangs
	if *faultPoints >= 1000 {
		step = 1
	}
	for seed := uint64(0); points < *faultPoints/4; seed++ {
		for n := 1 + int(seed)%step; ; n += step {
			s := stallRun{what: fmt.Sprintf("seed %d, call %d hangs", seed, n), outcomes: map[string]error{}}
			op := s.run(t, seed, n)
			if op == "" {
				break
			}
			points++
			ops[op]++
		}
	}
	fmt.Printf("stalls: %d points in a broker, 0 lost %v\n", points, ops)
}

// stallRun is a broker for which one call of the file system hangs.
type stallRun struct {
	what     string
	mu       sync.Mutex       // guards the fields below
	outcomes map[string]error // of publishes, by id
	acked    []string         // for certain
	unsure   []string         // about to be acked
}

// run returns the operation that hung, or "" if the broker made fewer than n calls.
func (s *stallRun) run(t *testing.T, seed uint64, n int) string {
	rng := rand.New(rand.NewPCG(seed, uint64(n)))
	cuts := rand.New(rand.NewPCG(uint64(n), seed)) // another goroutine uses rng
	fs := &storage.MemFS{}
	if seed%2 > 0 { // a directory that a killed process has left
		b, err := openFault(fs, "data")
		require.NoError(t, err, s.what)
		consumed, err := s.work(ctx, b, rng, "before")
		require.NoError(t, errors.Join(err, <-consumed), s.what)
		killed := fs.Crash(storage.CrashKilled, rng.IntN)
		require.NoError(t, b.Close(), s.what)
		fs = killed
	}
	stall := storage.NewStall(n)
	ffs := &storage.FaultFS{FS: fs, Rule: stall.Rule}
	waitCtx, giveUp := context.WithCancel(ctx)
	defer giveUp()
	opened, worked, closed := make(chan *bourse.Broker, 1), make(chan error, 1), make(chan error, 1)
	goOn := make(chan struct{}) // closed when the call has been released, or none hangs
	go func() {                 // ends when the call is released
		b, err := openFault(ffs, "data")
		if err == nil {
			opened <- b
			consumed, published := s.work(waitCtx, b, rng, "m")
			worked <- published
			<-goOn
			<-consumed // an error means that the consumer gave up
			err = b.Close()
		}
		closed <- err
	}()
	hangs := false
	select {
	case <-stall.Begun():
		hangs = true
	case err := <-worked:
		require.NoError(t, err, s.what)
	}
	if !hangs { // a call may still hang while the broker closes
		close(goOn)
		select {
		case <-stall.Begun():
			s.compare(t, func() *storage.MemFS { return fs.Crash(storage.CrashLost, cuts.IntN) }, "while it closes")
			stall.Release()
			require.NoError(t, <-closed, s.what)
			s.compare(t, func() *storage.MemFS { return fs }, "closed")
			return stall.Op()
		case err := <-closed:
			require.NoError(t, err, s.what)
			return ""
		}
	}
	settled(ffs.Calls)
	s.compare(t, func() *storage.MemFS { return fs.Crash(storage.CrashLost, cuts.IntN) }, "a power cut")
	select {
	case b := <-opened:
		giveUp()
		select {
		case err := <-worked:
			if err != nil {
				require.ErrorIs(t, err, context.Canceled, s.what)
			}
		case <-time.After(testenv.Limit):
			buf := make([]byte, 1<<20)
			t.Fatalf("%s (%s): the publisher cannot give up\n%s", s.what, stall.Op(), buf[:runtime.Stack(buf, true)])
		}
		s.compare(t, func() *storage.MemFS { return fs.Crash(storage.CrashLost, cuts.IntN) }, "a power cut after the publisher gave up")
		stall.Release()
		require.NoError(t, b.Publish(ctx, bourse.Message{RoutingKey: bourse.ParkingQueue, ID: "after"}), s.what)
	default:
		stall.Release()
		require.NoError(t, <-worked, s.what)
	}
	close(goOn)
	require.NoError(t, <-closed, s.what)
	s.compare(t, func() *storage.MemFS { return fs }, "closed")
	return stall.Op()
}

// compare takes an image and opens it. It checks that earlier confirmed messages are there, and that messages known not to be stored are
// not. Work may continue meanwhile: later confirms and acks need not show in the image, and pending acks may.
func (s *stallRun) compare(t *testing.T, image func() *storage.MemFS, when string) {
	t.Helper()
	s.mu.Lock()
	outcomes, acked := maps.Clone(s.outcomes), slices.Clone(s.acked)
	s.mu.Unlock()
	fs := image()
	s.mu.Lock()
	unsure := slices.Clone(s.unsure)
	s.mu.Unlock()
	b, err := openFault(fs, "data")
	require.NoError(t, err, "%s, %s", s.what, when)
	var found []string
	if _, ok := inspect.QueueStats(t, b, "q"); ok {
		held, err := brokertest.Browse(b, "q")
		require.NoError(t, err, "%s, %s", s.what, when)
		for _, h := range held {
			require.NotContains(t, found, h.Message.ID, "%s, %s", s.what, when)
			found = append(found, h.Message.ID)
		}
	}
	for id, err := range outcomes {
		here := slices.Contains(found, id)
		switch {
		case slices.Contains(acked, id):
			require.False(t, here, "%s, %s: %s has come back", s.what, when, id)
		case err == nil && !slices.Contains(unsure, id):
			require.True(t, here, "%s, %s: %s is lost, found %v", s.what, when, id, found)
		case err != nil && !errors.Is(err, bourse.ErrUnknownOutcome):
			require.False(t, here, "%s, %s: %s is there, but its publisher heard %v", s.what, when, id, err)
		}
	}
	require.NoError(t, b.Close(), "%s, %s", s.what, when)
	_, err = brokertest.Recover("data", bourse.LocalOptions{FS: fs, SegmentBytes: 64 << 10})
	require.NoError(t, err, "%s, %s", s.what, when)
}

// publish publishes until something fails.
func (s *stallRun) publish(ctx context.Context, b *bourse.Broker, rng *rand.Rand, name string) error {
	for i := range 12 {
		id := fmt.Sprint(name, i)
		err := b.Publish(ctx, bourse.Message{RoutingKey: "q", ID: id, Body: make([]byte, 20_000+rng.IntN(20_000))})
		s.mu.Lock()
		s.outcomes[id] = err
		s.mu.Unlock()
		if err != nil {
			return err
		}
	}
	return nil
}

// consume acks some messages. It runs beside the publisher, because a consumer that reads a body from a hanging disk cannot give up.
func (s *stallRun) consume(ctx context.Context, b *bourse.Broker) error {
	sub, err := b.Subscribe(ctx, "q", bourse.SubscribeOptions{Prefetch: 1})
	if err != nil {
		return err
	}
	for range 5 {
		d, err := sub.Next(ctx)
		if err != nil {
			return err
		}
		s.mu.Lock()
		s.unsure = append(s.unsure, d.ID)
		s.mu.Unlock()
		if err := d.AckSync(ctx); err != nil {
			return err
		}
		s.mu.Lock()
		s.acked = append(s.acked, d.ID)
		s.mu.Unlock()
	}
	return nil
}

// work runs the publisher and the consumer. consumed receives the consumer's result.
func (s *stallRun) work(ctx context.Context, b *bourse.Broker, rng *rand.Rand, name string) (consumed chan error, published error) {
	consumed = make(chan error, 1)
	if err := b.Declare(ctx, bourse.Queue{Name: "q"}); err != nil {
		consumed <- nil
		return consumed, err
	}
	go func() { consumed <- s.consume(ctx, b) }() // ends when it has consumed enough, or ctx ends
	return consumed, s.publish(ctx, b, rng, name)
}
