package suites_test

// Goal: no power cut during an fsync loses a message that was confirmed or delivered, or brings back what AckSync has settled.
//
// Method: publishers and handlers run at once on a slow disk, in virtual time, so that commands are applied while their fsync is under way.
// Every message also goes to a queue without consumers, which proves that it was stored. At drawn moments the test takes what its users
// know, and an image of the disk. With the flag -planted, bugs are planted that this test must find.

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"math/rand"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/internal/test/brokertest"
	"github.com/boursemq/bourse/internal/test/planted"
	"github.com/boursemq/bourse/storage"
)

// knowledge is what users have been told about each message.
type knowledge struct {
	mu    sync.Mutex
	facts map[fact]bool
}

type fact struct{ what, id string }

const (
	wasConfirmed = "confirmed"
	wasDelivered = "delivered"
	wasSettled   = "settled by AckSync"
)

func (k *knowledge) add(what, id string) {
	k.mu.Lock()
	defer k.mu.Unlock()
	k.facts[fact{what, id}] = true
}

func (k *knowledge) copy() map[fact]bool {
	k.mu.Lock()
	defer k.mu.Unlock()
	return maps.Clone(k.facts)
}

// crashesPerRun keeps a run within one segment; see openOnDisk.
const crashesPerRun = 10

func TestCrashDuringFsync(t *testing.T) {
	for run := range max(*crashImages/(5*crashesPerRun), 1) {
		onSlowDisk(t, func(r *slowRig) { r.crashUnderLoad(*crashSeed + int64(run)) })
	}
}

func (r *slowRig) crashUnderLoad(seed int64) {
	require.NoError(r.t, r.Declare(r.ctx, bourse.Exchange{Name: "both", Kind: bourse.Fanout}, bourse.Queue{Name: "witness"},
		bourse.Binding{Exchange: "both", Queue: "jobs"}, bourse.Binding{Exchange: "both", Queue: "witness"}))
	r.disk.SetLatency(slowFsync)
	rng := rand.New(rand.NewSource(seed))
	known := &knowledge{facts: map[fact]bool{}}
	ctx, stop := context.WithCancel(r.ctx)
	var users sync.WaitGroup
	defer users.Wait()
	defer stop()
	for i := range 3 + rng.Intn(4) {
		own := rand.New(rand.NewSource(rng.Int63()))
		users.Go(func() { r.publishUntil(ctx, fmt.Sprint("p", i), own, known) })
	}
	options := bourse.WorkOptions{Concurrency: 2 + rng.Intn(6)}
	users.Go(func() {
		_ = r.Work(ctx, "jobs", func(ctx context.Context, d *bourse.Delivery) error { return handleAndTell(ctx, d, known) }, options)
	})
	for range crashesPerRun {
		brokertest.Elapse(time.Duration(1 + rng.Int63n(int64(3*slowFsync))))
		facts := known.copy()
		mode := []storage.CrashMode{storage.CrashLost, storage.CrashRandom}[rng.Intn(2)]
		r.checkImage(r.disk.Crash(mode, rng.Intn), facts, fmt.Sprintf("seed %d, %s", seed, mode))
	}
	kinds := map[string]bool{}
	for f := range known.copy() {
		kinds[f.what] = true
	}
	require.Len(r.t, kinds, 3, "the workload must produce each kind of fact")
}

func (r *slowRig) publishUntil(ctx context.Context, name string, rng *rand.Rand, known *knowledge) {
	for n := 0; brokertest.Takes(ctx, time.Duration(1+rng.Int63n(int64(slowFsync)))) == nil; n++ {
		m := bourse.Message{Exchange: "both", ID: fmt.Sprint(name, "-", n), Priority: uint8(rng.Intn(2))}
		if assert.NoError(r.t, r.Publish(r.ctx, m)) {
			known.add(wasConfirmed, m.ID)
		}
	}
}

// handleAndTell settles a fifth of the jobs with AckSync, and leaves the others to Work.
func handleAndTell(ctx context.Context, d *bourse.Delivery, known *knowledge) error {
	known.add(wasDelivered, d.ID)
	if !strings.HasSuffix(d.ID, "1") && !strings.HasSuffix(d.ID, "6") {
		return nil
	}
	err := d.AckSync(ctx)
	if err == nil {
		known.add(wasSettled, d.ID)
	}
	return err
}

func (r *slowRig) checkImage(image storage.FS, facts map[fact]bool, what string) {
	b := openOnDisk(r.t, image, nil)
	stored, errStored := idsIn(b, "witness")
	waiting, errWaiting := idsIn(b, "jobs")
	require.NoError(r.t, errors.Join(errStored, errWaiting, b.Close()), what)
	for f := range facts {
		require.True(r.t, stored[f.id], "%s: %s was %s, and is lost", what, f.id, f.what)
		require.False(r.t, f.what == wasSettled && waiting[f.id], "%s: %s was %s, and is back", what, f.id, f.what)
	}
	for id := range stored {
		require.True(r.t, waiting[id] || facts[fact{wasDelivered, id}], "%s: %s has left its queue without a delivery", what, id)
	}
}

func idsIn(b *bourse.Broker, queue string) (map[string]bool, error) {
	held, err := brokertest.Browse(b, queue)
	ids := map[string]bool{}
	for _, m := range held {
		ids[m.Message.ID] = true
	}
	return ids, err
}

const anyLoss = "was (confirmed|delivered|settled by AckSync), and is"

var earlyConfirms = []struct{ name, file, right, wrong, found string }{
	{
		"a confirm before the fsync", "internal/localengine/unsynced.go",
		"n < len(u.held) && u.held[n].awaited <= sequence", "n < len(u.held)", anyLoss,
	},
	{
		"a delivery before the fsync", "internal/embedded/consumer/unsynced.go",
		"Ref >= unsynced ||", "Ref >= unsynced && false ||", "was delivered, and is lost",
	},
	{
		"an fsync that claims the writes during it", "storage/syncer.go",
		"s.fsynced.Store(covered)", "s.fsynced.Store(max(covered, s.written.Load()))", anyLoss,
	},
}

func TestPlanted(t *testing.T) {
	args := []string{"-test.run=^TestCrashDuringFsync$"}
	var all []planted.Bug
	for _, m := range earlyConfirms {
		edit := planted.Edit{File: m.file, Right: m.right, Wrong: m.wrong}
		all = append(all, planted.Bug{Name: m.name, Edits: []planted.Edit{edit}, Find: planted.Fails(m.found, args)})
	}
	planted.Run(t, all)
}
