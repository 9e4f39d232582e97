package suites_test

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"sync"
	"syscall"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/internal/test/brokertest"
	"github.com/boursemq/bourse/internal/test/testenv"
	"github.com/boursemq/bourse/storage"
)

// Each call of the file system fails in turn, once or from then on, and no confirmed message is lost.
func TestCompactFails(t *testing.T) {
	noLeaks(t)
	points, step := 0, testenv.Size(testenv.Quick(97, 29), 7) // `.ci/check storage/faults` fails every call
	if *faultPoints >= 1000 {
		step = 1
	}
	rng := rand.New(rand.NewPCG(uint64(testenv.Seed()), 0))
	for _, fault := range []error{syscall.EIO, syscall.ENOSPC, syscall.EMFILE} {
		for _, forever := range []bool{false, true} {
			for n, reached := 1+rng.IntN(step), true; reached; n += step {
				what := fmt.Sprintf("%v at call %d of Compact, for ever: %t", fault, n, forever)
				fs := new(storage.MemFS)
				armed, calls := false, 0
				var mu sync.Mutex
				ffs := &storage.FaultFS{FS: fs, Rule: func(op, name string, _ int) error {
					mu.Lock()
					defer mu.Unlock()
					if armed {
						calls++
						if calls == n || calls > n && forever {
							return fault
						}
					}
					return nil
				}}
				arm := func(on bool) {
					mu.Lock()
					defer mu.Unlock()
					armed = on
				}
				b, err := openFault(ffs, "data")
				require.NoError(t, err, what)
				require.NoError(t, b.Declare(ctx, bourse.Queue{Name: "q"}), what)
				stay := brokertest.Leave(t, b, 160, 2)
				arm(true)
				err = b.Compact(ctx)
				if err == nil {
					err = b.Close()
				} else {
					_ = b.Close() // fails with the same error
				}
				if err != nil {
					require.True(t, errors.Is(err, bourse.ErrStorage) || errors.Is(err, bourse.ErrDiskFull), "%s: %v", what, err)
				}
				arm(false)
				reached = calls >= n
				if reached {
					points++
				}
				for _, fs := range []*storage.MemFS{fs, fs.Crash(storage.CrashLost, nil)} {
					b, err = openFault(fs, "data")
					require.NoError(t, err, what)
					require.Equal(t, stay, brokertest.IDs(t, b, "q"), what)
					require.NoError(t, b.Close(), what)
				}
			}
		}
	}
	fmt.Printf("compact: %d calls failed under it, 0 lost\n", points)
}
