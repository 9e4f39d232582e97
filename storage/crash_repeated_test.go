package storage

import (
	"errors"
	"fmt"
	"math/rand"
	"testing"

	"github.com/stretchr/testify/require"
)

// Goal: recovery works even if the previous recovery was interrupted. Method: a chain of owners, each with its own segment size and some on
// a nearly full disk. Each crashes at a random call, possibly during recovery, and the next one continues with what is left.

const generations = 8

// crashChain runs the owners of one seed, and counts their opens and how often the disk was full.
func crashChain(seed int64, opens, full *int) error {
	rng, crash := rand.New(rand.NewSource(seed)), newSource(seed+1<<40)
	im := image{fs: &MemFS{}}
	for range generations {
		fs, a := im.fs, newApp()
		a.ignoresFull = true
		fs.SetCapacity(0)
		if rng.Intn(3) == 0 {
			fs.SetCapacity(fs.Used() + 1 + int64(rng.Intn(6000)))
		}
		at, next := rng.Intn(len(CrashModes)*(20+280*rng.Intn(2))), (*image)(nil)
		pick := func() bool { at--; return at == -1 }
		view := func() ([]op, int, int) {
			ops, synced, reported := a.view()
			return ops, max(synced, im.synced), max(reported, im.found)
		}
		fault := &FaultFS{FS: fs, Rule: atEveryCall(fs, im.what, crash, pick, view, map[string]int{}, func(i image) { next = &i })}
		*opens++
		err := a.open("d", Options{FS: fault, SegmentBytes: testSegment >> 1 << rng.Intn(3), CacheBytes: -1}, im.ops)
		if err != nil {
			err = a.room(err)
		} else if int(a.last) < im.found {
			err = errors.Join(fmt.Errorf("%d records recovered, not %d", a.last, im.found), a.log.Close())
		} else {
			err = errors.Join(a.work(rng, 60), a.check(), a.room(a.log.Close()))
		}
		*full += a.refused
		if err != nil {
			return fmt.Errorf("%s: %w", im.what, err)
		}
		if next == nil {
			ops, _, found := view()
			next = &image{fs.Crash(CrashKept, nil), ops, found, found, im.what + ", closed"}
		}
		im = *next
	}
	return nil
}

func TestCrashGenerations(t *testing.T) {
	opens, full := 0, 0
	for seed := range int64(20 * *crashSeeds) {
		require.NoError(t, crashChain(seed, &opens, &full), "seed %d", seed)
	}
	require.Positive(t, full)
	fmt.Printf("crash: %d chains of %d owners, %d opens, %d times full, 0 bad\n", 20**crashSeeds, generations, opens, full)
}
