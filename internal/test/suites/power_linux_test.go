package suites_test

// Goal: after a power cut at any moment, also while a broker opens, recovers or writes a checkpoint, confirmed messages are there, what
// AckSync has confirmed does not come back, and messages are in order, with possible counters. Method: that of kill_test.go, on disks that
// lose what was not fsynced. The parent kills the child, cuts the disk's power, remounts the disk, cuts the power some more times while it
// opens the directory, and compares. Acks and deliveries that were not fsynced may be lost here, so the model has a range for each counter
// where that of TestKill has a number.
//
// The process is killed an instant before the power is cut. If an fsync is in progress while Linux shuts a file system down, ext4 and XFS
// may report success and then drop its transaction. After a real power cut, no process would be left to see that success.

import (
	"errors"
	"flag"
	"fmt"
	"math/rand"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/internal/test/testenv"
	"github.com/boursemq/bourse/storage"
)

var (
	powerCuts = flag.Int("power.cuts", 0, "cuts of TestPower, which then must run; 0: a few, if it can")
	powerFS   = flag.String("power.fs", "ext4", "file system of TestPower: ext4 or xfs")
	powerSeed = flag.Int64("power.seed", 0, "seed of TestPower; 0: that of testenv.Seed")
)

// powerLanes is the number of disks that are tested in parallel, since a cycle is mostly waiting.
const powerLanes = 4

// powerRun is one disk and its model.
type powerRun struct {
	*killRun
	disk        *disk
	cuts        int // in all
	recovering  int // cuts while a broker was opening
	checkpoints int // processes that have written a new checkpoint
	newest      string
}

func (r *powerRun) again() {
	require.Empty(r.t, r.disk.files(), "left open; %s", r.replay)
	require.NoError(r.t, r.disk.again(), r.replay)
}

// recover opens the directory and cuts the power meanwhile. Whether it opens does not matter, since nothing was confirmed.
func (r *powerRun) recover(gen int) {
	done := make(chan struct{}) // closed by the timer
	timer := time.AfterFunc(time.Duration(r.rng.Int63n(int64(10*time.Millisecond))), func() {
		defer close(done)
		r.cut()
	})
	b, err := killOpen("power", r.dir, gen)
	if timer.Stop() { // opening was faster
		r.cut()
	} else {
		<-done
	}
	r.cuts++
	if err == nil {
		_ = b.Close()
	} else {
		require.True(r.t, errors.Is(err, bourse.ErrStorage) || errors.Is(err, bourse.ErrClosed), "%v; %s", err, r.replay)
	}
	r.recovering++
	r.again()
}

// newestCheckpoint returns the name of the newest checkpoint in dir.
func newestCheckpoint(dir string) (newest string) {
	names, _ := filepath.Glob(filepath.Join(dir, "*.ckpt"))
	for _, n := range names {
		newest = max(newest, n)
	}
	return newest
}

func (r *powerRun) cycle(gen int) {
	r.once(gen)
	r.cuts++
	r.again()
	if c := newestCheckpoint(r.dir); c != r.newest {
		r.checkpoints++
	}
	for r.rng.Intn(10) < 3 {
		r.recover(gen)
	}
	r.check(gen)
	r.newest = newestCheckpoint(r.dir)
}

func TestPower(t *testing.T) {
	seed, cuts, must := *powerSeed, *powerCuts, *powerCuts > 0
	if seed == 0 {
		seed = testenv.Seed()
	}
	if !must {
		if testing.Short() {
			t.Skip("it mounts")
		}
		cuts = 12
	}
	size := int64(128 << 20)
	if *powerFS == "xfs" {
		size = 320 << 20 // the least that mkfs.xfs makes
	}
	var mu sync.Mutex
	var all powerRun
	total := newKillModel()
	t.Run(*powerFS, func(t *testing.T) {
		for lane := range powerLanes {
			d := newDisk(t, *powerFS, size, must)
			t.Run(fmt.Sprint(lane), func(t *testing.T) {
				t.Parallel()
				r := &powerRun{disk: d, killRun: &killRun{
					t: t, dir: filepath.Join(d.dir, "data"), rng: rand.New(rand.NewSource(seed + int64(lane))), model: newKillModel(),
					mode: "power", most: 600,
					replay: fmt.Sprintf("the same delays: go test -run '^TestPower$' ./internal/test/suites "+
						"-power.cuts %d -power.fs %s -power.seed %d",
						cuts, *powerFS, seed),
				}}
				r.model.power = true
				r.cut = func() {
					if err := d.cut(); err != nil {
						t.Error(err)
					}
				}
				for gen := 0; r.cuts < (cuts+powerLanes-1)/powerLanes; gen++ {
					r.cycle(gen)
				}
				mu.Lock()
				defer mu.Unlock()
				m := r.model
				all.cuts = all.cuts + r.cuts
				all.recovering = all.recovering + r.recovering
				all.checkpoints = all.checkpoints + r.checkpoints
				total.confirmed = total.confirmed + m.confirmed
				total.got = total.got + m.got
				total.acked = total.acked + m.acked
				total.dead = total.dead + m.dead
				total.lost = total.lost + m.lost
				total.found = total.found + m.found
			})
		}
	})
	if t.Failed() || all.cuts == 0 {
		return
	}
	fmt.Printf("power: %d cuts of %s, %d of them while recovering, %d checkpoints between, %d confirmed, %d delivered, "+
		"%d acked for certain, %d dead, %d found, 0 lost; seed %d\n",
		all.cuts, *powerFS, all.recovering, all.checkpoints, total.confirmed, total.got, total.acked, total.dead, total.found, seed)
	if !must || cuts < 100 {
		return
	}
	require.GreaterOrEqual(t, all.cuts, cuts)
	require.Greater(t, all.recovering, cuts/10)
	require.Greater(t, all.checkpoints, cuts/10)
	require.Greater(t, total.confirmed, 20*cuts, "too few messages to mean anything")
	require.Greater(t, total.acked, cuts/4)
}

// TestPowerBehindNames cuts the power right after the fsync of a directory: the one that makes a new directory durable, and the one for a
// new checkpoint, before anything is freed for it. File systems make names durable by themselves a little later, so random cuts would not
// detect an fsync that does nothing.
func TestPowerBehindNames(t *testing.T) {
	rounds := max(*powerCuts/10, 3)
	if *powerCuts == 0 && testing.Short() {
		t.Skip("it mounts")
	}
	size := int64(128 << 20)
	if *powerFS == "xfs" {
		size = 320 << 20
	}
	d := newDisk(t, *powerFS, size, *powerCuts > 0)
	dir := filepath.Join(d.dir, "data")
	var last string // the newest checkpoint when the power was cut
	// open opens a broker whose power is cut after the first directory fsync that follows a given call.
	open := func(behind string) (b *bourse.Broker, arm func(), err error) {
		var armed, named atomic.Bool
		var syncing sync.Mutex // held during each fsync of a directory; guards later
		later := false         // the fsync began after the call; one already in progress may have missed the name
		fs := &killFS{storage.OS, func(where string) {
			switch {
			case where == "before syncdir":
				syncing.Lock()
				later = named.Load()
			case where == "behind syncdir":
				if armed.Load() && later {
					armed.Store(false)
					last = newestCheckpoint(dir)
					if err := d.cut(); err != nil {
						t.Error(err)
					}
				}
				syncing.Unlock()
			case where == "behind "+behind && armed.Load():
				named.Store(true)
			}
		}}
		armed.Store(behind == "mkdir")
		e, err := bourse.NewLocalEngine(dir, bourse.LocalOptions{FS: fs, SegmentBytes: 16 << 10, MinFreeDisk: -1})
		if err == nil {
			b, err = bourse.NewBroker(ctx, bourse.Options{Engine: e})
		}
		return b, func() { armed.Store(true) }, err
	}

	_, _, err := open("mkdir")
	require.ErrorIs(t, err, bourse.ErrStorage)
	require.NoError(t, d.again())
	require.DirExists(t, dir)

	var want []string
	for round := range rounds {
		b, arm, err := open("name a checkpoint")
		require.NoError(t, err)
		require.NoError(t, b.Declare(ctx, bourse.Queue{Name: "q"}))
		for i := range 40 {
			body := fmt.Sprint(round, ".", i, strings.Repeat(" ", 1000))
			send(t, b, "q", body)
			want = append(want, body)
		}
		for range 30 {
			got, err := b.Get(ctx, "q")
			require.NoError(t, err)
			require.Equal(t, want[0], string(got.Body))
			require.NoError(t, got.AckSync(ctx))
			want = want[1:]
		}
		last = ""
		arm()
		_ = b.Compact(ctx) // it may not notice
		_ = b.Close()
		require.Empty(t, d.files())
		require.NoError(t, d.again())
		require.NotEmpty(t, last, "the power was not cut")
		require.Equal(t, last, newestCheckpoint(dir), "it has lost its name")
	}
	b, _, err := open("")
	require.NoError(t, err)
	require.Equal(t, want, drain(t, b, "q"))
	require.NoError(t, b.Close())
	fmt.Printf("power: %d cuts of %s right behind a new name, 0 lost\n", rounds+1, *powerFS)
}

// TestPowerAmongManyCallers cuts the power while so many goroutines call Publish that their publishes are batched, and the writeback of a
// batch starts before its fsync. Only confirms from before the cut count.
func TestPowerAmongManyCallers(t *testing.T) {
	const callers, each = 400, 20
	rounds := max(*powerCuts/10, 3)
	if *powerCuts == 0 && testing.Short() {
		t.Skip("it mounts")
	}
	d := newDisk(t, *powerFS, 320<<20, *powerCuts > 0)
	opts := bourse.Options{Dir: filepath.Join(d.dir, "data"), MinFreeDisk: -1}
	for round := range rounds {
		b, err := bourse.NewBroker(ctx, opts)
		require.NoError(t, err)
		require.NoError(t, b.Declare(ctx, bourse.Queue{Name: "q"}))
		var mu sync.Mutex // guards confirmed
		var confirmed []string
		var all sync.WaitGroup
		enough := 2000 + 100*(round%20)
		for caller := range callers {
			all.Go(func() {
				for i := range each {
					body := fmt.Sprint(round, ".", caller, ".", i, strings.Repeat(" ", 1000))
					if b.Publish(ctx, bourse.Message{RoutingKey: "q", Body: []byte(body)}) != nil {
						return
					}
					mu.Lock()
					last := len(confirmed) == enough-1
					if len(confirmed) < enough {
						confirmed = append(confirmed, body)
					}
					mu.Unlock()
					if last {
						if err := d.cut(); err != nil {
							t.Error(err)
						}
					}
				}
			})
		}
		all.Wait()
		_ = b.Close() // it may not have noticed
		require.Len(t, confirmed, enough)
		require.NoError(t, d.again())

		b, err = bourse.NewBroker(ctx, opts)
		require.NoError(t, err)
		copies := map[string]int{}
		for m, err := range b.Browse(ctx, "q", bourse.BrowseOptions{}) {
			require.NoError(t, err)
			copies[string(m.Body)]++
		}
		for _, body := range confirmed {
			require.Equal(t, 1, copies[body], strings.TrimSpace(body))
		}
		require.NoError(t, b.Delete(ctx, bourse.Queue{Name: "q"}))
		require.NoError(t, b.Close())
	}
	fmt.Printf("power: %d cuts of %s among %d callers, 0 lost\n", rounds, *powerFS, callers)
}
